// Capacity: Auto Scaling groups, their machines and activities, and the machine drivers.

import { html } from './view.js';
import { call, denials } from './api.js';
import { clusters } from './cluster.js';
import { CAPACITY, CreateGroup, Resize } from './groups.js';
import { Age, Commands, Facts, Loaded, OFTEN_MS, Status, amount, brief, count, quoted, to, useData } from './ui.js';
import { Table } from './table.js';

/** The statuses of activities and refreshes, as `Status` knows them. */
const status = text => text.replace(/(?<=.)[A-Z]/g, '_$&').toUpperCase();
const state = group => group.problem ? 'degraded' : group.status;
const size = group => `${group.inServiceCount ?? 0} of ${group.desiredCapacity ?? 0}`;
const sentence = (...parts) => html`<span class="text">${parts.filter(Boolean).join(' ') || '–'}</span>`;

/** The groups of the region, or those of the clusters that the user may see. */
export async function groupsOf(known) {
  const operation = `${CAPACITY}/ListCapacityGroups`;
  const requests = [{}, ...known.map(one => ({ cluster: one.clusterName }))];
  const denied = await denials(operation, requests);
  const allowed = denied[0] ? requests.filter((_, at) => !denied[at]) : [requests[0]];
  return (await Promise.all(allowed.map(request => call(operation, request)))).flatMap(response => response.groups ?? []);
}

async function everything() {
  const [known, { drivers = [] }] = await Promise.all([clusters(), call(`${CAPACITY}/DescribeMachineDrivers`)]);
  return { clusters: known, drivers, groups: await groupsOf(known) };
}

export function Capacity() {
  const found = useData(everything, [], change => ['group', 'driver', 'cluster', 'task'].includes(change.kind), OFTEN_MS);
  return html`<${Loaded} from=${found}>${data => html`
    <div class="head"><h1>Capacity</h1><span class="buttons"><${CreateGroup} ...${data} /></span></div>
    <${Table} label="Groups" rows=${data.groups} id=${row => row.name}
      empty="No groups. A group starts a machine when a task fits nowhere, and removes machines that are idle." columns=${[
        { name: 'Group', by: row => row.name, cell: row => html`<a href=${to('group', row.name)}>${row.name}</a>` },
        { name: 'State', by: state, cell: row => html`<${Status} of=${state(row)} title=${row.problem} />` },
        { name: 'Cluster', by: row => row.cluster, cell: row => row.cluster || '–' },
        { name: 'Driver', by: row => row.driver, cell: row => row.driver },
        { name: 'In service', number: true, by: row => row.inServiceCount ?? 0, cell: size },
        { name: 'Minimum', number: true, cell: row => row.minSize ?? 0 },
        { name: 'Maximum', number: true, cell: row => row.maxSize ?? 0 },
        { name: 'Waiting tasks', number: true, by: row => row.waitingTasks ?? 0, cell: row => row.waitingTasks ?? 0 },
        { name: 'Actions', cell: row => html`<${Resize} group=${row} />` },
      ]} />
    <h2>Drivers</h2>
    <${Drivers} drivers=${data.drivers} />
    <${Commands} commands=${['berth capacity list --all-clusters', 'berth capacity drivers']} />`}<//>`;
}

const Drivers = ({ drivers }) => html`<${Table} label="Drivers" rows=${drivers} id=${row => row.name} called=${row => `driver ${row.name}`}
  empty=${html`No machine driver is configured. Start the controllers with <code>--drivers FILE</code>.`}
  detail=${row => html`<${Driver} driver=${row} />`} columns=${[
    { name: 'Driver', cell: row => html`${row.name} ${row.isDefault && html`<span class="quiet">default</span>`}` },
    { name: 'State', cell: row => html`<${Status} of=${row.problem ? 'degraded' : 'OK'} />` },
    { name: 'Kind', cell: row => row.kind },
    { name: 'Shapes', number: true, cell: row => row.shapes?.length ?? 0 },
    { name: 'Images', cell: row => sentence(row.images?.map(image => image.name).join(', ')) },
    { name: 'Problem', cell: row => sentence(row.problem, row.orphans?.length && `${count(row.orphans.length, 'machine belongs', 'machines belong')} to no group.`) },
  ]} />`;

const Driver = ({ driver }) => html`
  <${Table} label=${`Shapes of ${driver.name}`} rows=${driver.shapes ?? []} id=${row => row.name} empty="It has not reported any shapes." columns=${[
    { name: 'Shape', by: row => row.name, cell: row => row.name },
    { name: 'CPU', number: true, by: row => row.cpuUnits, cell: row => amount(row.cpuUnits, 'cpu') },
    { name: 'Memory', number: true, by: row => row.memoryMib, cell: row => amount(row.memoryMib) },
    { name: 'GPUs', number: true, cell: row => row.gpus ?? 0 },
    { name: 'Architecture', cell: row => row.architecture },
    { name: 'Zones', cell: row => row.zones?.join(', ') || 'any' },
    { name: 'Maximum', number: true, cell: row => row.max ?? '–' },
    { name: 'Price', number: true, by: row => row.price ?? 0, cell: row => row.price ?? '–' },
  ]} />
  ${driver.orphans?.map(orphan => html`<p><code>${orphan.id}</code> belongs to no group. It was first seen <${Age} of=${orphan.firstSeenAt} /> ago.</p>`)}`;

export function Group({ path: [name] }) {
  const concerns = change => change.kind === 'group' ? change.id === name : ['driver', 'cluster', 'instance', 'task'].includes(change.kind);
  const found = useData(() => call(`${CAPACITY}/DescribeCapacityGroup`, { name }), [name], concerns, OFTEN_MS);
  return html`<p class="way"><a href=${to('capacity')}>Capacity</a></p>
    <${Loaded} from=${found}>${({ group, machines = [], activities = [], refresh, explanation }) => !group
      ? html`<h1>${name}</h1><p>This group does not exist.</p>` : html`
      <div class="head"><h1>${name}</h1><${Status} of=${state(group)} /><span class="buttons"><${Resize} group=${group} /></span></div>
      ${group.problem && html`<p class="fault">${group.problem}</p>`}
      <${GroupFacts} group=${group} />
      ${refresh && html`<p>Instance refresh: <${Status} of=${status(refresh.status)} />${', '}
        ${(refresh.total ?? 0) - (refresh.remaining ?? 0)} of ${count(refresh.total ?? 0, 'machine')} replaced. ${refresh.reason}</p>`}
      <${Reasons} title="Why not larger" reasons=${explanation?.notLarger} />
      <${Reasons} title="Why not smaller" reasons=${explanation?.notSmaller} />
      <h2>Machines</h2><${Machines} machines=${machines} />
      <h2>Activities</h2><${Activities} activities=${activities} />
      <${Commands} commands=${['describe', 'activities', 'refresh', 'delete'].map(verb => `berth capacity ${verb} ${quoted(name)}`)} />`}<//>`;
}

function GroupFacts({ group }) {
  const { provider, launchTemplate: template } = group;
  const others = [group.startingCount && `${group.startingCount} starting`, group.removingCount && `${group.removingCount} being removed`];
  const uses = provider && [provider.name, !provider.cluster && 'not associated', provider.isDefault && 'default',
    provider.managedScaling ? `target ${provider.targetCapacity} %` : 'no managed scaling'];
  const facts = {
    Machines: [`${size(group)} in service`, ...others].filter(Boolean).join(', '),
    Limits: `${group.minSize ?? 0} to ${group.maxSize ?? 0}`,
    'Waiting tasks': String(group.waitingTasks ?? 0),
    Cluster: group.cluster,
    'Capacity provider': uses?.filter(Boolean).join(', ') ?? 'none',
    'Grows for Fargate': group.backsFargate ? 'yes' : 'no',
    Driver: group.driver,
    Shapes: group.instanceTypes?.join(', '),
    Image: group.image,
    Zones: group.zones?.join(', '),
    'Launch template': template && `${template.name}, version ${template.versionNumber}`,
    Suspended: group.suspendedProcesses?.join(', '),
  };
  return html`<${Facts} of=${facts} />`;
}

const Reasons = ({ title, reasons = [] }) => reasons.length > 0 && html`<h2>${title}</h2>
  <ul>${reasons.map(reason => html`<li>${reason}</li>`)}</ul>`;

const phase = machine => machine.phase === 'IN_SERVICE' && !machine.agentConnected ? 'disconnected' : machine.phase;

const Machines = ({ machines }) => html`<${Table} label="Machines" rows=${machines} id=${row => row.id} empty="No machines." columns=${[
  { name: 'Machine', cell: row => html`<code title=${[row.driverId, row.address].filter(Boolean).join(', ')}>${row.id}</code>` },
  { name: 'Phase', by: phase, cell: row => html`<${Status} of=${phase(row)} />` },
  { name: 'Instance', cell: ({ containerInstanceArn: arn }) => arn ? html`<a href=${to('instances', { open: brief(arn) })}>${brief(arn)}</a>` : '–' },
  { name: 'Shape', by: row => row.instanceType, cell: row => row.instanceType },
  { name: 'Zone', by: row => row.zone, cell: row => row.zone },
  { name: 'Tasks', number: true, by: row => row.taskCount ?? 0, cell: row => row.taskCount ?? 0 },
  { name: 'Age', by: row => -row.createdAt, cell: row => html`<${Age} of=${row.createdAt} />` },
  { name: 'Note', cell: row => sentence(row.removalReason, row.pinnedBy, row.protectedFromScaleIn && 'Protected from scale-in.') },
]} />`;

const Activities = ({ activities }) => html`<${Table} label="Activities" rows=${activities} id=${row => row.id} empty="No activities." columns=${[
  { name: 'Started', by: row => -row.startedAt, cell: row => html`<${Age} of=${row.startedAt} /> ago` },
  { name: 'Activity', by: row => row.type, cell: row => row.type.toLowerCase() },
  { name: 'Machine', by: row => row.machine, cell: row => html`<code>${row.machine}</code>` },
  { name: 'Status', by: row => row.status, cell: row => html`<${Status} of=${status(row.status)} />` },
  { name: 'Cause', cell: row => sentence(row.cause, row.message) },
]} />`;
