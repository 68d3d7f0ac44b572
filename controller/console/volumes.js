// Persistent volumes, their backups, and restores.

import { html } from './view.js';
import { call, unlessDenied } from './api.js';
import { clusters, volumes } from './cluster.js';
import { Fields, Text, option, useForm } from './forms.js';
import { List } from './others.js';
import { Action, Age, Commands, Facts, Loaded, OFTEN_MS, Status, amount, berth, to, useData } from './ui.js';
import { Table } from './table.js';

const BACK_UP = 'backup.v1.Backups/StartBackupJobs';
const RESTORE = 'backup.v1.Backups/StartRestoreJob';

/** @typedef {Record<string, any>} Resource A resource as the API describes it. */

/** @type {(cluster: string) => Promise<Resource[]>} */
const volumesOf = async cluster => (await volumes(cluster)).map(volume => ({ ...volume, cluster }));

/** @type {() => Promise<Resource[]>} */
const allVolumes = async () => (await Promise.all((await clusters()).map(one => volumesOf(one.clusterName)))).flat();

/** @type {(props: { of?: Resource }) => unknown} */
const Backup = ({ of }) => !of ? '–' : html`${of.latest ? html`<${Age} of=${of.latest.createdAt} /> ago` : 'none'}${' '}
  ${!['OK', 'NONE'].includes(of.status) && html`<${Status} of=${of.status} title=${of.error || of.verifyError} />`}`;

/** @type {(volume: Resource) => unknown} */
const link = ({ cluster, name }) => html`<a href=${to('volume', cluster, name)}>${name}</a>`;

/** @type {(volume: Resource) => unknown} */
const users = ({ cluster, services }) => services?.length
  ? services.map((name, at) => html`${at > 0 && ', '}<a href=${to('service', cluster, name)}>${name}</a>`) : '–';

/** @type {(volume: Resource) => string} */
const lastOperation = ({ operation: last }) => last ? `${last.type} ${last.status} ${last.message ?? ''}` : '–';

/** @type {(point: Resource) => string} */
const timeOf = point => new Date(point.createdAt * 1000).toLocaleString('en', { dateStyle: 'medium', timeStyle: 'long' });

/** @type {(props: { volume: Resource, done: () => void }) => unknown} */
function BackUp({ volume: { cluster, name, backup }, done }) {
  const request = { cluster, volumes: [name] };
  return html`<${Action} name="Back up" to=${name} act=${() => call(BACK_UP, request)} done=${done} needs=${[BACK_UP, request]}
    unavailable=${!backup && 'Backups are not enabled.'} commands=${[berth(cluster, 'backup', 'run', name)]}>
    <p>Its writers may be paused for a moment.</p><//>`;
}

/** @type {(props: { volume: Resource, point: Resource, done: () => void }) => unknown} */
function Restore({ volume: { cluster, name, services }, point, done }) {
  const [form, bind, reset] = useForm({ target: '' });
  const [id, targetVolume, isDump] = [point.id.slice(0, 8), form.target.trim(), point.method === 'dump'];
  const restore = () => call(RESTORE, { cluster, volume: name, recoveryPointId: point.id, targetVolume, together: true });
  const started = ({ volume, otherVolumes = [] }) => html`<p>Restoring ${[volume, ...otherVolumes].join(', ')}. The volume's last operation shows the result.</p>`;
  return html`<${Action} name="Restore" to=${`backup ${id}`} danger=${!targetVolume} act=${restore} result=${started} done=${done} closed=${reset}
    needs=${[RESTORE, { cluster, volume: name }]} commands=${[berth(cluster, 'backup', 'restore', name, id, ...option('--as', targetVolume))]}>
    <${Fields}><${Text} label="New volume" required=${isDump} autofocus
      hint=${isDump ? 'A dump cannot replace files' : 'Leave it empty to replace the data'} ...${bind('target')} /><//>
    <p>${targetVolume || isDump ? `The new volume gets the data of ${timeOf(point)}, and ${name} stays as it is.`
      : `${name} and the volumes that were saved with it go back to ${timeOf(point)}. The replaced data is kept in further volumes.
        ${services?.length ? `Meanwhile these services stop: ${services.join(', ')}.` : ''}`}</p><//>`;
}

/** @type {(props: { volume: Resource, done: () => void }) => unknown} */
function Backups({ volume, done }) {
  const { cluster, name, backup } = volume;
  // Listing reads the backup store, so it is repeated only after a new backup.
  const found = useData(() => call('backup.v1.Backups/ListRecoveryPoints', { cluster, volume: name }), [cluster, name, backup.latest?.id], () => false);
  const remarks = point => [point.incomplete, point.foreign && 'From another copy of the installation.', point.earlierVolume && 'From an earlier volume of this name.'];
  return html`<${Loaded} from=${found}>${({ recoveryPoints = [] }) => html`<${Table} label="Backups" id=${row => row.id} empty="No backups yet."
    rows=${recoveryPoints.toSorted((left, right) => right.createdAt - left.createdAt)} columns=${[
      { name: 'Time', by: row => -row.createdAt, cell: row => html`${timeOf(row)}<small class="text">${remarks(row).filter(Boolean).join(' ')}</small>` },
      { name: 'ID', cell: row => html`<code>${row.id.slice(0, 8)}</code>` },
      { name: 'Method', cell: row => row.method },
      { name: 'Size', number: true, by: row => row.sizeBytes ?? 0, cell: row => amount((row.sizeBytes ?? 0) / 2 ** 20) },
      { name: 'Actions', cell: row => html`<${Restore} volume=${volume} point=${row} done=${done} />` },
    ]} />`}<//>`;
}

/** @type {(props: { path: string[] }) => unknown} */
export function Volume({ path: [cluster, name] }) {
  const load = async () => {
    const volume = (await volumesOf(cluster)).find(one => one.name === name);
    if (!volume) throw new Error(`The cluster ${cluster} has no volume ${name}.`);
    return volume;
  };
  const found = useData(load, [cluster, name], change => change.id === name, OFTEN_MS / 2);
  return html`<div class="head"><h1>Volume ${name}</h1><span class="buttons">${found.data && html`<${BackUp} volume=${found.data} done=${found.reload} />`}</span></div>
    <${Loaded} from=${found}>${volume => html`<${Facts} of=${{
      State: html`<${Status} of=${volume.status} />`, Cluster: cluster, Host: volume.hostName, Services: users(volume),
      Backup: html`<${Backup} of=${volume.backup} />`, 'Backup error': volume.backup?.error || volume.backup?.verifyError, 'Last operation': lastOperation(volume),
    }} /><h2>Backups</h2>
    ${volume.backup ? html`<${Backups} volume=${volume} done=${found.reload} />` : html`<p class="quiet">Backups are not enabled. See <code>berth backup enable</code>.</p>`}`}<//>
    <${Commands} commands=${[berth(cluster, 'backup', 'list', name)]} />`;
}

/** @type {(props: { cluster: string, name: string }) => unknown} */
export function ServiceVolumes({ cluster, name }) {
  const found = useData(() => volumesOf(cluster).catch(unlessDenied([])), [cluster], change => change.id === name, 6 * OFTEN_MS);
  const own = (found.data ?? []).filter(volume => volume.services?.includes(name));
  return own.length > 0 && html`<${Facts} of=${{ Volumes: own.map((volume, at) => html`${at > 0 && ', '}${link(volume)}`) }} />`;
}

/** @type {() => unknown} */
export const Volumes = () => html`<${List} title="Volumes" load=${allVolumes} id=${row => `${row.cluster}/${row.name}`} commands=${['berth volume list']}
  empty="No persistent volumes. A volume is created when the first task that mounts it starts." columns=${[
  { name: 'Volume', by: row => row.name, cell: link },
  { name: 'State', cell: row => html`<${Status} of=${row.status} />` },
  { name: 'Cluster', by: row => row.cluster, cell: row => row.cluster },
  { name: 'Host', by: row => row.hostName ?? '', cell: row => row.hostName || '–' },
  { name: 'Services', cell: users },
  { name: 'Backup', cell: row => html`<${Backup} of=${row.backup} />` },
  { name: 'Last operation', cell: lastOperation },
]} />`;
