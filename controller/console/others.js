// Pages that are a list: clusters, controllers, volumes, events, secrets and parameters, load balancers, alarms.

import { html, useEffect, useState } from './view.js';
import { all, call, listen, parts } from './api.js';
import { clusters } from './cluster.js';
import { Age, Commands, Fault, Loaded, OFTEN_MS, Status, brief, short, to, useData } from './ui.js';
import { Chart } from './metrics.js';
import { Table } from './table.js';

/** A page with one table. */
function List({ title, load, concerns, commands, ...table }) {
  const found = useData(load, [], concerns, OFTEN_MS);
  return html`<h1>${title}</h1><${Loaded} from=${found}>${rows => html`
    <${Table} label=${title} rows=${rows} ...${table} /><${Commands} commands=${commands} />`}<//>`;
}

export const Clusters = () => html`<${List} title="Clusters" load=${clusters} id=${row => row.clusterArn} commands=${['berth cluster list', 'aws ecs list-clusters']} columns=${[
  { name: 'Cluster', by: row => row.clusterName, cell: row => row.clusterName },
  { name: 'State', cell: row => html`<${Status} of=${row.status} />` },
  { name: 'Services', number: true, by: row => row.activeServicesCount || 0, cell: row => row.activeServicesCount || 0 },
  { name: 'Running tasks', number: true, by: row => row.runningTasksCount || 0, cell: row => row.runningTasksCount || 0 },
  { name: 'Pending tasks', number: true, by: row => row.pendingTasksCount || 0, cell: row => row.pendingTasksCount || 0 },
  { name: 'Instances', number: true, by: row => row.registeredContainerInstancesCount || 0, cell: row => row.registeredContainerInstancesCount || 0 },
]} />`;

export const Controllers = () => html`<${List} title="Controllers" load=${async () => (await call('admin.v1.Admin/ListControllers')).controllers}
  id=${row => row.controllerId} commands=${['berth controller list']} columns=${[
    { name: 'Address', by: row => row.address, cell: row => row.address },
    { name: 'State', cell: row => html`<${Status} of=${!row.reachable ? 'unreachable' : row.leader ? 'leader' : 'follower'} />` },
    { name: 'Voter', cell: row => row.voter ? 'yes' : 'not yet' },
    { name: 'Log entry', number: true, by: row => row.logIndex || 0, cell: row => row.logIndex?.toLocaleString('en') ?? '–' },
  ]} />`;

async function volumes() {
  const of = async ({ clusterName: cluster }) =>
    ((await call('volume.v1.Volumes/DescribeVolumes', { cluster })).volumes ?? []).map(volume => ({ ...volume, cluster }));
  return (await Promise.all((await clusters()).map(of))).flat();
}

export const Volumes = () => html`<${List} title="Volumes" load=${volumes} id=${row => `${row.cluster}/${row.name}`} commands=${['berth volume list']} columns=${[
  { name: 'Volume', by: row => row.name, cell: row => row.name },
  { name: 'State', cell: row => html`<${Status} of=${row.status} />` },
  { name: 'Cluster', by: row => row.cluster, cell: row => row.cluster },
  { name: 'Host', by: row => row.hostName ?? '', cell: row => row.hostName || '–' },
  { name: 'Services', cell: row => row.services?.join(', ') || '–' },
  { name: 'Last operation', cell: ({ operation: last }) => last ? `${last.type} ${last.status} ${last.message ?? ''}` : '–' },
]} />`;

const whose = event => {
  if (event.service) return to('service', event.cluster, event.service);
  if (event.resourceKind === 'task') return to('task', event.cluster, short(event.resourceId));
  return event.resourceKind === 'container-instance' ? to('instances', { open: brief(event.resourceId) }) : undefined;
};

export function Events() {
  const [state, setState] = useState({ events: [] });
  useEffect(() => {
    const abort = new AbortController();
    const read = async () => {
      const events = [];
      for await (const event of parts('admin.v1.Admin/WatchEvents', { sinceSeconds: 86400 }, abort.signal)) events.push(event);
      setState({ events: events.reverse(), isRead: true });
    };
    const look = () => read().catch(fault => abort.signal.aborted || setState(before => ({ ...before, fault })));
    look();
    const stop = listen(changes => (!changes || changes.some(change => change.kind === 'history')) && look());
    return () => { abort.abort(); stop(); };
  }, []);
  return html`<h1>Events</h1>${state.fault && html`<${Fault} fault=${state.fault} />`}
    ${!state.isRead && !state.fault && html`<p class="quiet" role="status">Loading…</p>`}
    ${state.isRead && html`<${Table} label="Events" rows=${state.events} id=${row => `${row.revision} ${row.resourceId} ${row.message}`} columns=${[
      { name: 'Time', cell: row => html`<${Age} of=${row.time} /> ago` },
      { name: 'Cluster', by: row => row.cluster, cell: row => row.cluster },
      { name: 'Resource', by: row => row.service || row.resourceId, cell: row => html`<a href=${whose(row)}>${row.service || brief(row.resourceId)}</a>` },
      { name: 'Message', cell: row => html`<span class="text">${row.message}</span>` },
    ]} />`}<${Commands} commands=${['berth events -f']} />`;
}

/** Names only: what they hold is for tasks, and for `berth` when somebody asks. */
export const Names = () => html`<${List} title="Secrets and parameters" id=${row => row.arn} empty="No secrets or parameters."
  commands=${['berth secret list', 'berth parameter list']} load=${async () => {
    const [secrets, parameters] = await Promise.all([
      all('secretsmanager.v1.Secrets/ListSecrets', {}, 'SecretList'), all('ssm.v1.Parameters/DescribeParameters', {}, 'Parameters')]);
    return [...secrets.map(one => ({ kind: 'Secret', name: one.Name, arn: one.ARN, at: one.LastChangedDate, about: one.Description })),
      ...parameters.map(one => ({ kind: one.Type, name: one.Name, arn: one.ARN || one.Name, at: one.LastModifiedDate, about: one.Description }))];
  }} columns=${[
    { name: 'Name', by: row => row.name, cell: row => row.name },
    { name: 'Kind', by: row => row.kind, cell: row => row.kind },
    { name: 'Changed', by: row => -row.at, cell: row => row.at && html`<${Age} of=${row.at} /> ago` },
    { name: 'Description', cell: row => html`<span class="text">${row.about}</span>` },
  ]} />`;

async function balancers() {
  const [{ LoadBalancers = [] }, { TargetGroups = [] }] = await Promise.all([
    call('elb.v2.LoadBalancers/DescribeLoadBalancers'), call('elb.v2.TargetGroups/DescribeTargetGroups')]);
  const health = await Promise.all(TargetGroups.map(async group => ({ ...group,
    targets: (await call('elb.v2.TargetGroups/DescribeTargetHealth', { TargetGroupArn: group.TargetGroupArn })).TargetHealthDescriptions || [] })));
  return LoadBalancers.map(one => ({ ...one, groups: health.filter(group => group.LoadBalancerArns.includes(one.LoadBalancerArn)) }));
}
const isHealthy = target => target.TargetHealth?.State === 'healthy';

export const Balancers = () => html`<${List} title="Load balancers" load=${balancers} id=${row => row.LoadBalancerArn}
  empty=${html`No load balancers. Create one with <code>berth service create --expose</code>.`} commands=${['berth load-balancer list', 'aws elbv2 describe-load-balancers']}
  detail=${row => row.groups.map(group => html`<h2>${group.TargetGroupName}</h2><${Table} label=${group.TargetGroupName} rows=${group.targets}
    id=${one => `${one.Target.Id}:${one.Target.Port}`} empty="No target." columns=${[
      { name: 'Target', cell: one => `${one.Target.Id}:${one.Target.Port}` },
      { name: 'State', cell: one => html`<${Status} of=${one.TargetHealth.State} />` },
      { name: 'Reason', cell: one => one.TargetHealth.Description },
    ]} />`)} columns=${[
    { name: 'Name', by: row => row.LoadBalancerName, cell: row => row.LoadBalancerName },
    { name: 'Type', by: row => row.Type, cell: row => row.Type },
    { name: 'Address', cell: row => row.DNSName },
    { name: 'Healthy targets', cell: row => row.groups.map(group => `${group.targets.filter(isHealthy).length} of ${group.targets.length}`).join(', ') || '–' },
  ]} />`;

const alarms = async () => {
  const { MetricAlarms = [], CompositeAlarms = [] } = await call('cloudwatch.v1.Alarms/DescribeAlarms');
  return [...MetricAlarms, ...CompositeAlarms].sort((left, right) => (left.StateValue === 'ALARM' ? 0 : 1) - (right.StateValue === 'ALARM' ? 0 : 1));
};

export const Alarms = () => html`<${List} title="Alarms" load=${alarms} concerns=${change => change.kind === 'alarm'} id=${row => row.AlarmArn}
  empty=${html`No alarms. Create one with <code>berth alarm create</code>.`} commands=${['berth alarm list', 'aws cloudwatch describe-alarms']}
  detail=${row => row.MetricName ? html`<${Chart} title=${`${row.Namespace} ${row.MetricName}`} threshold=${row.Threshold} metric=${{
    Namespace: row.Namespace, MetricName: row.MetricName, Dimensions: row.Dimensions, Period: row.Period, Statistics: [row.Statistic || 'Average'] }} />`
    : html`<p>${row.AlarmRule || row.StateReason}</p>`} columns=${[
    { name: 'State', by: row => row.StateValue, cell: row => html`<${Status} of=${row.StateValue} />` },
    { name: 'Alarm', by: row => row.AlarmName, cell: row => row.AlarmName },
    { name: 'Since', cell: row => row.StateTransitionedTimestamp && html`<${Age} of=${row.StateTransitionedTimestamp} />` },
    { name: 'Reason', cell: row => html`<span class="text">${row.StateReason}</span>` },
  ]} />`;
