// Runtime Monitoring: findings, gaps in coverage and quarantined tasks. Names and paths come from containers, and are only ever text.

import { html } from './view.js';
import { all, call, ifAllowed } from './api.js';
import { Action, Age, Commands, Facts, Loaded, OFTEN_MS, Status, Tabs, brief, count, short, to, useData } from './ui.js';
import { Table } from './table.js';

const GUARD_DUTY = 'guardduty.v1.GuardDuty';
const QUARANTINES = 'admin.v1.Quarantines';
/** The most ids of one request, and the most requests for one list. */
const [BATCH, BATCHES] = [50, 4];

/** @typedef {Record<string, any>} Resource A resource as the API describes it. */

/** @type {(resource: Resource) => Resource} */
function coverageRow({ resourceId, coverageStatus, issue, resourceDetails: { ecsClusterDetails: cluster, ec2InstanceDetails: host } }) {
  const state = cluster?.fargateDetails?.managementType === 'DISABLED' ? 'DISABLED' : coverageStatus;
  return { id: resourceId, kind: host ? 'Host' : 'Cluster', name: host?.instanceId ?? resourceId, state, issue, hosts: cluster?.containerInstanceDetails };
}

/** @type {(isArchived: boolean, filterCriteria?: Resource) => Promise<Resource>} */
async function summary(isArchived, filterCriteria) {
  const [detectorId] = (await call(`${GUARD_DUTY}/ListDetectors`)).detectorIds ?? [];
  if (!detectorId) return { isEnabled: false, coverage: [], ids: [] };
  const findingCriteria = { criterion: { 'service.archived': { equals: [String(isArchived)] } } };
  const [{ status, features = [] }, resources, ids] = await Promise.all([
    call(`${GUARD_DUTY}/GetDetector`, { detectorId }),
    all(`${GUARD_DUTY}/ListCoverage`, { detectorId, filterCriteria }, 'resources'),
    all(`${GUARD_DUTY}/ListFindings`, { detectorId, findingCriteria }, 'findingIds', BATCHES),
  ]);
  const isEnabled = status === 'ENABLED' && features.some(one => one.name === 'RUNTIME_MONITORING' && one.status === 'ENABLED');
  return { detectorId, isEnabled, coverage: resources.map(coverageRow), ids: [...new Set(ids)] };
}

/** @type {(isArchived: boolean) => Promise<Resource>} */
async function load(isArchived) {
  const found = await summary(isArchived);
  const findings = [];
  for (let at = 0; at < found.ids.length; at += BATCH) {
    findings.push(...(await call(`${GUARD_DUTY}/GetFindings`, { detectorId: found.detectorId, findingIds: found.ids.slice(at, at + BATCH) })).findings ?? []);
  }
  const [quarantine] = await ifAllowed(`${QUARANTINES}/DescribeQuarantine`, async () => [await call(`${QUARANTINES}/DescribeQuarantine`)]);
  return { ...found, findings, quarantine };
}

/**
 * The rows of the start page for findings and gaps.
 * @type {() => Promise<Resource[]>}
 */
export const monitoringProblems = () => ifAllowed(`${GUARD_DUTY}/ListDetectors`, async () => {
  const { coverage, ids } = await summary(false, { filterCriterion: [{ criterionKey: 'RESOURCE_TYPE', filterCondition: { equals: ['ECS'] } }] });
  const href = to('findings');
  const gaps = coverage.filter(row => row.state === 'UNHEALTHY')
    .map(({ name, issue }) => ({ id: `coverage ${name}`, state: 'degraded', kind: 'Monitoring of', name, href, what: 'has a gap', why: issue }));
  const what = `has ${ids.length === BATCH * BATCHES ? 'at least ' : ''}${count(ids.length, 'finding')}`;
  return ids.length ? [{ id: 'findings', state: 'ALARM', kind: '', name: 'Runtime Monitoring', href, what }, ...gaps] : gaps;
});

/** @type {(props: { of: number }) => unknown} */
function Severity({ of }) {
  const [name, kind, sign] = of >= 7 ? ['high', 'bad', '▲'] : of >= 4 ? ['medium', 'busy', '◐'] : ['low', 'over', '○'];
  return html`<span class=${`status ${kind}`}><i aria-hidden="true">${sign}</i> ${name}</span>`;
}

/** @type {(props: { finding: Resource }) => unknown} */
function FindingDetail({ finding: { id, type, title, description, service, resource: { ecsClusterDetails: cluster, containerDetails: container = {} } } }) {
  const more = JSON.parse(service.additionalInfo?.value ?? '{}');
  const { process = {}, context = {} } = service.runtimeDetails ?? {};
  const { remoteIpDetails: remote = {}, remotePortDetails: { port = '' } = {} } = service.action?.networkConnectionAction ?? {};
  const task = short(cluster.taskDetails?.arn);
  const code = value => value && html`<code class="text">${value}</code>`;
  const paths = Object.entries(context).filter(([, value]) => typeof value === 'string').map(([name, value]) => [name, code(value)]);
  return html`<p class="text"><b>${title}</b> ${description}</p>
    <${Facts} of=${{ Type: code(type), 'Latest task': task && html`<a href=${to('task', cluster.name, task)}>${brief(task)}</a>`, 'Affected tasks': more.affectedTasks,
      'Task definition': more.taskDefinition, Container: container.name, Image: container.image, Host: more.host, Principal: more.principal, Filter: more.filter,
      'Remote address': remote.ipAddressV4 ?? remote.ipAddressV6, 'Remote port': port, 'Target PID': context.targetProcess?.namespacePid,
      'First seen': html`<${Age} of=${Date.parse(service.eventFirstSeen) / 1000} /> ago`, 'SHA-256': code(process.executableSha256), ...Object.fromEntries(paths) }} />
    <${Table} label="Process and parents" rows=${[process, ...process.lineage ?? []].map((one, at) => ({ ...one, at }))} id=${row => String(row.at)} columns=${[
      { name: 'Process and parents', cell: row => code(row.executablePath) },
      { name: 'Name', cell: row => code(row.name) },
      { name: 'PID', cell: row => row.namespacePid },
      { name: 'User', cell: row => row.euid },
    ]} /><${Commands} commands=${[`berth finding describe ${id}`]} />`;
}

/** @type {(props: { finding: Resource, done: () => void }) => unknown} */
function Archive({ finding: { id, service: { archived, detectorId } }, done }) {
  const name = archived ? 'Unarchive' : 'Archive';
  const [operation, request] = [`${GUARD_DUTY}/${name}Findings`, { detectorId, findingIds: [id] }];
  return html`<${Action} name=${name} to=${`finding ${brief(id)}`} act=${() => call(operation, request)} done=${done} needs=${[operation, { detectorId }]}
    commands=${[`berth finding archive ${archived ? '--undo ' : ''}${id}`]}><p>Archiving only hides a finding. Its repeats are still counted and sent.</p><//>`;
}

/** @type {(props: { findings: Resource[], done: () => void }) => unknown} */
const FindingTable = ({ findings, done }) => html`<${Table} label="Findings" rows=${findings} id=${row => row.id} empty="No findings."
  detail=${row => html`<${FindingDetail} finding=${row} />`} columns=${[
    { name: 'Severity', by: row => row.severity, cell: row => html`<${Severity} of=${row.severity} />` },
    { name: 'Type', by: row => short(row.type), cell: row => short(row.type) },
    { name: 'Group', cell: ({ resource: { ecsClusterDetails: cluster } }) => html`${cluster.taskDetails?.group}<small>${cluster.name}</small>` },
    { name: 'Program', cell: row => html`<code class="text">${row.service.runtimeDetails?.process?.executablePath}</code>` },
    { name: 'Count', number: true, by: row => row.service.count, cell: row => row.service.count },
    { name: 'Last seen', by: row => row.service.eventLastSeen, cell: row => html`<${Age} of=${Date.parse(row.service.eventLastSeen) / 1000} />` },
    { name: 'Actions', cell: row => html`<${Archive} finding=${row} done=${done} />` },
  ]} />${findings.length === BATCH * BATCHES && html`<p class="quiet">These are the latest ${findings.length}. The CLI lists all.</p>`}`;

/** @type {(props: { task: string, done: () => void }) => unknown} */
const Release = ({ task, done }) => html`<${Action} name="Release" to=${`task ${brief(task)}`} danger done=${done} commands=${[`berth monitor release ${task}`]}
  act=${() => call(`${QUARANTINES}/ReleaseQuarantinedTask`, { task })} needs=${[`${QUARANTINES}/ReleaseQuarantinedTask`, {}]}>
  <p>A quarantined task's containers are then removed like any stopped ones. A running task is left alone until its next finding.</p><//>`;

/** @type {(props: { of: Resource, done: () => void }) => unknown} */
const Quarantine = ({ of: { severity, tasks = [] }, done }) => html`<h2>Quarantine</h2>
  <p>${severity === 'OFF' ? 'Off: tasks with findings keep running.' : `Tasks with findings of at least ${severity.toLowerCase()} severity are killed, kept and replaced.`}</p>
  ${tasks.length > 0 && html`<${Table} label="Quarantine" rows=${tasks} id=${row => row.taskId} columns=${[
    { name: 'State', by: row => row.status, cell: row => html`<${Status} of=${row.status} /><small class="text">${row.reason}</small>` },
    { name: 'Task', by: row => row.group, cell: row => html`<a href=${to('task', row.cluster, row.taskId)}>${brief(row.taskId)}</a><small>${row.group}</small>` },
    { name: 'Host', by: row => row.host, cell: row => row.host },
    { name: 'Finding', cell: row => html`${short(row.findingType)}<small>${brief(row.findingId)}</small>` },
    { name: 'Since', by: row => row.updatedAt, cell: row => html`<${Age} of=${row.updatedAt} />` },
    { name: 'Actions', cell: row => html`<${Release} task=${row.taskId} done=${done} />` },
  ]} />`}`;

/** @type {(props: { rows: Resource[] }) => unknown} */
const Coverage = ({ rows }) => html`<h2>Coverage</h2><${Table} label="Coverage" empty="Nothing is monitored." id=${row => row.kind + row.id}
  rows=${rows.filter(row => row.kind === 'Cluster' || row.state !== 'HEALTHY')} columns=${[
    { name: 'State', by: row => row.state, cell: row => html`<${Status} of=${row.state} />` },
    { name: 'Resource', by: row => row.name, cell: row => `${row.kind} ${row.name}` },
    { name: 'Covered hosts', cell: ({ hosts }) => hosts && `${hosts.coveredContainerInstances} of ${hosts.compatibleContainerInstances}` },
    { name: 'Gap', cell: row => html`<span class="text">${row.issue}</span>` },
  ]} />`;

/** @type {(props: { query: Record<string, string> }) => unknown} */
export function Findings({ query: { tab = '' } }) {
  const found = useData(() => load(tab === 'archived'), [tab], change => change.kind === 'finding', OFTEN_MS);
  return html`<h1>Findings</h1><${Loaded} from=${found}>${({ isEnabled, coverage, findings, quarantine }) => html`
    ${!isEnabled && html`<p role="status">Runtime Monitoring is off, so nothing is detected. Start it with <code>berth monitor enable</code>.</p>`}
    ${coverage.some(row => row.state === 'UNHEALTHY') && html`<p class="fault" role="status">Monitoring has gaps, so findings may be missing. See the coverage below.</p>`}
    <${Tabs} label="Findings" tabs=${{ '': 'Current', archived: 'Archived' }} current=${tab} href=${next => to('findings', { tab: next })} />
    <${FindingTable} findings=${findings} done=${found.reload} /><${Coverage} rows=${coverage} />
    ${quarantine && html`<${Quarantine} of=${quarantine} done=${found.reload} />`}`}<//>
    <${Commands} commands=${['berth finding list', 'berth monitor status']} />`;
}
