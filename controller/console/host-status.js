// Hosts by name, with their address and the load that their agents measure.

import { html } from './view.js';
import { all, denials } from './api.js';
import { zoneOf } from './cluster.js';
import { Level, Status, amount, brief, clusterOf, count, short, to } from './ui.js';
import { Table } from './table.js';

const LIST = 'host.v1.Hosts/ListHostStatus';
/** The start page shows this many hosts. */
const SHOWN = 10;

/** @typedef {{ usedPercent?: number, availableBytes?: number }} Disk */
/** @typedef {Record<string, any> & { name: string, address?: string, cpuPercent?: number, memoryPercent?: number, load?: number, disk?: Disk }} Host */

/**
 * Adds the name, address and load to container instances. The figures stay absent if they cannot be read, as during an election.
 * @type {(instances: Record<string, any>[]) => Promise<Host[]>}
 */
export async function withStatus(instances) {
  const list = async () => {
    const filters = [...new Set(instances.map(instance => clusterOf(instance.containerInstanceArn)))].map(cluster => ({ cluster }));
    const denied = await denials(LIST, filters);
    return (await Promise.all(filters.filter((_, at) => !denied[at]).map(filter => all(LIST, filter, 'hosts')))).flat();
  };
  const listed = await list().catch(() => []);
  const byId = new Map(listed.map(host => [host.containerInstanceId, host]));
  return instances.map(instance => {
    const { address, cpuPercent, memoryPercent, load, dockerDisk, agentDisk } = byId.get(short(instance.containerInstanceArn)) ?? {};
    const disk = agentDisk?.usedPercent > dockerDisk?.usedPercent ? agentDisk : dockerDisk;
    const measured = instance.agentConnected ? { cpuPercent, memoryPercent, load, disk } : {};
    return { ...instance, name: instance.ec2InstanceId || brief(instance.containerInstanceArn), address, ...measured };
  });
}

/** @type {(host: Host) => string} */
export const hostState = host => !host.agentConnected ? 'disconnected' : host.healthStatus?.overallStatus === 'IMPAIRED' ? 'IMPAIRED' : host.status;

/** @type {(props: { id?: string, name?: string }) => unknown} */
export const HostLink = ({ id, name }) => id ? html`<a href=${to('instances', { open: brief(id) })} title=${short(id)}>${name || brief(id)}</a>` : '–';

/** @type {(props: { of?: number }) => unknown} */
const Percent = ({ of }) => of === undefined ? '–' : html`<${Level} percent=${of} isHigh=${of >= 90} />${Math.round(of)} %`;

/** @type {(disk: Disk) => string} */
const freeSpace = disk => disk.availableBytes === undefined ? '' : `${amount(disk.availableBytes / 2 ** 20)} free`;

/** @type {(props: { of?: Disk }) => unknown} */
export const DiskUse = ({ of }) => of ? html`<${Percent} of=${of.usedPercent ?? 0} /><small>${freeSpace(of)}</small>` : '–';

/** @type {(host: Host) => number} */
const urgency = host => hostState(host) === 'ACTIVE' ? Math.max(host.cpuPercent ?? 0, host.memoryPercent ?? 0, host.disk?.usedPercent ?? 0) : 101;

/**
 * The hosts of the start page. They are chosen by load but listed by name, so that rows do not move with every sample.
 * @type {(props: { hosts: Host[] }) => unknown}
 */
export const HostOverview = ({ hosts }) => hosts.length > 0 && html`<h2>Hosts</h2>
  <${Table} label="Hosts" rows=${hosts.toSorted((left, right) => urgency(right) - urgency(left)).slice(0, SHOWN)} id=${row => row.containerInstanceArn}
    sorted=${{ column: 0 }} columns=${[
      { name: 'Host', by: row => row.name, cell: row => html`<${HostLink} id=${row.containerInstanceArn} name=${row.name} /><small>${row.address}</small>` },
      { name: 'State', by: hostState, cell: row => html`<${Status} of=${hostState(row)} />` },
      { name: 'Zone', by: zoneOf, cell: zoneOf },
      { name: 'Tasks', number: true, by: row => row.runningTasksCount ?? 0, cell: row => row.runningTasksCount ?? 0 },
      { name: 'Load', number: true, by: row => row.load ?? 0, cell: row => row.load?.toFixed(2) ?? '–' },
      { name: 'CPU', bar: true, by: row => row.cpuPercent ?? 0, cell: row => html`<${Percent} of=${row.cpuPercent} />` },
      { name: 'Memory', bar: true, by: row => row.memoryPercent ?? 0, cell: row => html`<${Percent} of=${row.memoryPercent} />` },
      { name: 'Disk', bar: true, by: row => row.disk?.usedPercent ?? 0, cell: row => html`<${DiskUse} of=${row.disk} />` },
    ]} />
  ${hosts.length > SHOWN && html`<p>These ${SHOWN} are not active or have the most load. <a href=${to('instances')}>Show all ${count(hosts.length, 'host')}</a></p>`}`;
