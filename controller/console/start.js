// The start: what is wrong now, before all else; then the applications and the hosts.

import { html } from './view.js';
import { call, denials, ifAllowed, unlessDenied } from './api.js';
import { alike, clusters, exitCodes, faultsOf, instances, isFailure, projectOf, serviceOf, services, stateOf, tasks, trouble, volumes, whyStopped, zoneOf } from './cluster.js';
import { Age, Loaded, OFTEN_MS, Status, brief, clusterOf, count, short, to, useData } from './ui.js';
import { Table } from './table.js';
import { Explain } from './explain.js';
import { groupsOf } from './capacity.js';
import { LastLines } from './logs.js';
import { domainProblem, visibleDomains } from './domains.js';
import { monitoringProblems } from './findings.js';
import { HostOverview, freeSpace, isFull, withStatus } from './host-status.js';
import { BACKUP_FAULTS, Projects, ServiceActions } from './projects.js';
import { lastError, visibleRules } from './rules.js';
import { jobsOf } from './schedules.js';
import { visibleStacks } from './stacks.js';
import { FirstSteps } from './steps.js';

/** What is not there in this deployment, or not for this key, is nothing that is wrong. */
const orNone = promise => promise.catch(() => []);

const DESCRIBE_BACKUPS = 'backup.v1.Backups/DescribeBackups';

/** @type {(clusters: Record<string, any>[]) => Promise<Map<string, Record<string, any>[]>>} */
async function volumesByCluster(clusters) {
  const names = clusters.map(one => one.clusterName);
  const denied = await denials('volume.v1.Volumes/DescribeVolumes', names.map(cluster => ({ cluster })));
  const lists = await Promise.all(names.map((name, at) => denied[at] ? undefined : volumes(name).catch(() => undefined)));
  return new Map(names.map((name, at) => [name, lists[at]]));
}

async function look() {
  const found = await clusters();
  const each = load => Promise.all(found.map(cluster => load(cluster.clusterName))).then(lists => lists.flat());
  const [allServices, stopped, hosts, controllers, alarms, groups, allStacks, jobs, allRules, allVolumes, backups, domains, monitoring] = await Promise.all([
    each(services),
    each(cluster => tasks(cluster, { desiredStatus: 'STOPPED' }, 3)),
    each(cluster => instances(cluster).catch(unlessDenied([]))).then(withStatus),
    orNone(call('admin.v1.Admin/ListControllers').then(answer => answer.controllers)),
    orNone(call('cloudwatch.v1.Alarms/DescribeAlarms', { StateValue: 'ALARM' }).then(answer => answer.MetricAlarms || [])),
    orNone(groupsOf(found)),
    orNone(visibleStacks()),
    orNone(jobsOf(found)),
    orNone(visibleRules()),
    volumesByCluster(found),
    orNone(ifAllowed(DESCRIBE_BACKUPS, async () => (await call(DESCRIBE_BACKUPS)).backups ?? [])),
    orNone(visibleDomains(found.map(one => ({ cluster: one.clusterName })))),
    orNone(monitoringProblems()),
  ]);
  const waiting = found.filter(cluster => cluster.pendingTasksCount > 0);
  const pending = (await Promise.all(waiting.map(cluster => tasks(cluster.clusterName, {}, 5)))).flat()
    .filter(task => !serviceOf(task) && ['PROVISIONING', 'PENDING'].includes(task.lastStatus));
  return { clusters: found, services: allServices, failed: stopped.filter(isFailure), hosts, controllers, alarms, groups, pending,
    stacks: allStacks, jobs, rules: allRules, volumes: allVolumes, backups, domains, monitoring };
}

/** One line for each thing that somebody should look at. */
function problems({ services, hosts, controllers, alarms, groups, pending, stacks, jobs, rules, backups, domains, monitoring }) {
  const ofServices = services.filter(trouble).map(service => {
    const [cluster, primary] = [clusterOf(service.serviceArn), service.deployments?.find(one => one.status === 'PRIMARY') || {}];
    return {
      id: service.serviceArn, state: trouble(service), href: to('service', cluster, service.serviceName), name: service.serviceName,
      kind: 'Service', cluster, explain: { service: service.serviceName },
      what: service.outage?.cause === 'RESTARTS_EXHAUSTED' ? 'is no longer restarted' : `${service.runningCount || 0} of ${count(service.desiredCount || 0, 'task')} running`,
      why: service.outage?.reason || primary.lastFailureReason || (primary.rolloutState === 'FAILED' ? primary.rolloutStateReason : '') || service.events?.[0]?.message,
    };
  });
  const ofTasks = pending.map(task => ({
    id: task.taskArn, state: task.lastStatus, href: to('task', clusterOf(task.taskArn), short(task.taskArn)), name: brief(task.taskArn),
    kind: 'Task', cluster: clusterOf(task.taskArn), explain: { task: short(task.taskArn) }, what: 'is waiting for capacity or its image', why: task.group,
  }));
  const ofHosts = hosts.filter(host => !host.agentConnected || host.healthStatus?.overallStatus === 'IMPAIRED').map(host => ({
    id: host.containerInstanceArn, state: host.agentConnected ? 'IMPAIRED' : 'disconnected', kind: 'Host', name: host.name,
    cluster: clusterOf(host.containerInstanceArn), href: to('instances', { open: brief(host.containerInstanceArn) }),
    what: `${count(host.runningTasksCount || 0, 'task')} on it`, why: faultsOf(host) || `zone ${zoneOf(host)}`,
  }));
  const ofDisks = hosts.filter(host => isFull(host.disk)).map(host => ({
    id: `disk ${host.containerInstanceArn}`, state: 'low disk', kind: 'Host', name: host.name, href: to('instances', { open: brief(host.containerInstanceArn) }),
    what: `its disk is ${Math.round(host.disk.usedPercent)} % full`, why: freeSpace(host.disk),
  }));
  const ofBackups = backups.filter(backup => BACKUP_FAULTS.includes(backup.status)).map(backup => ({
    id: `backup ${backup.repository}`, state: backup.status, kind: 'Backup of', name: backup.volume || 'the installation', href: backup.volume ? to('volumes') : undefined,
    what: backup.latest ? html`the latest is from <${Age} of=${backup.latest.createdAt} /> ago` : 'there is none', why: backup.error || backup.verifyError,
  }));
  const ofDomains = domains.map(domainProblem).filter(Boolean);
  const ofControllers = controllers.filter(one => !one.reachable).map(one => ({
    id: one.controllerId, state: 'unreachable', kind: 'Controller', name: one.address, href: to('controllers'), what: 'is not responding',
  }));
  // Target tracking has an alarm that fires whenever a service is idle.
  const ofAlarms = alarms.filter(alarm => !/^TargetTracking-.*-AlarmLow-/.test(alarm.AlarmName)).map(alarm => ({
    id: alarm.AlarmArn, state: 'ALARM', kind: 'Alarm', name: alarm.AlarmName, href: to('alarms'), what: alarm.StateReason,
  }));
  const ofGroups = groups.filter(group => group.problem).map(group => ({
    id: group.arn, state: 'degraded', kind: 'Group', name: group.name, href: to('group', group.name),
    what: 'cannot start or remove machines', why: group.problem,
  }));
  const ofStacks = stacks.filter(stack => !stack.ParentId && /FAILED$|^ROLLBACK_COMPLETE$/.test(stack.StackStatus)).map(stack => ({
    id: stack.StackId, state: stack.StackStatus, kind: 'Stack', name: stack.StackName, href: to('stack', stack.StackName),
    what: 'its last operation failed', why: stack.StackStatusReason,
  }));
  const ofJobs = jobs.filter(job => job.state === 'ENABLED' && /FAILED|TIMED_OUT|NO_CAPACITY|DENIED/.test(job.lastRun?.status)).map(job => ({
    id: job.arn, state: job.lastRun.status, kind: 'Schedule', name: job.name, href: to('schedule', job.name), what: 'its last run failed', why: job.lastRun.reason,
  }));
  const ofRules = rules.filter(rule => rule.Deliveries?.IsFailing).map(rule => ({
    id: `deliveries ${rule.Arn}`, state: 'FAILING', kind: 'Rule', name: rule.Name, href: to('schedules', { 'event-rules.open': rule.Arn }),
    what: 'cannot deliver its events', why: lastError(rule),
  }));
  return [...ofServices, ...ofControllers, ...ofHosts, ...ofDisks, ...monitoring, ...ofDomains, ...ofBackups, ...ofGroups, ...ofStacks, ...ofJobs, ...ofRules, ...ofAlarms, ...ofTasks];
}

export function Start() {
  const seen = useData(look, [], undefined, OFTEN_MS);
  return html`<${Loaded} from=${seen}>${data => {
    const wrong = problems(data);
    const first = data.clusters.find(one => one.registeredContainerInstancesCount) ?? data.clusters.find(one => one.clusterName === 'default') ?? data.clusters[0];
    return html`
      <div role="status"><h1>${wrong.length ? count(wrong.length, 'problem needs', 'problems need') + ' attention' : 'No problems'}</h1></div>
      ${wrong.length > 0 && html`<${Table} label="Problems" rows=${wrong} id=${row => row.id} called=${row => row.name}
        detail=${row => row.explain ? html`<${Explain} cluster=${row.cluster} subject=${row.explain} />` : html`<p>${row.what} ${row.why}</p>`}
        columns=${[
          { name: 'State', cell: row => html`<${Status} of=${row.state} />` },
          { name: 'Resource', cell: row => html`<span class="quiet">${row.kind}</span> <a href=${row.href}>${row.name}</a>` },
          { name: 'Problem', cell: row => row.what },
          { name: 'Reason', cell: row => html`<span class="text">${row.why}</span>` },
        ]} />`}
      ${data.services.length > 0 ? html`<${Projects} services=${data.services} volumes=${data.volumes} domains=${data.domains} />`
        : first ? html`<${FirstSteps} key=${first.clusterName} cluster=${first} groups=${data.groups} />
          <p>To start with another cluster, open or create it under <a href=${to('clusters')}>Clusters</a>.</p>`
        : html`<p>There is no cluster yet. Begin by creating one under <a href=${to('clusters')}>Clusters</a>.</p>`}
      <${HostOverview} hosts=${data.hosts} />
      <${Stopped} tasks=${alike(data.failed)} />`;
  }}<//>`;
}

/** Tasks that ended other than they should, with why, and their last words. */
export const Stopped = ({ tasks, title = 'Tasks that failed in the last hour' }) => tasks.length > 0 && html`<h2>${title}</h2>
  <${Table} label=${title} rows=${tasks} id=${row => row.kind ?? row.taskArn} detail=${row => html`<${LastLines} key=${row.taskArn} task=${row} />`}
    called=${row => row.kind ? `failures of ${serviceOf(row) || short(row.taskDefinitionArn)}` : brief(row.taskArn)} columns=${[
    { name: 'Task', cell: row => html`<a href=${to('task', clusterOf(row.taskArn), short(row.taskArn))}>${brief(row.taskArn)}</a>` },
    { name: 'Group', by: row => row.group, cell: row => serviceOf(row)
      ? html`<a href=${to('service', clusterOf(row.taskArn), serviceOf(row))}>${serviceOf(row)}</a>` : short(row.taskDefinitionArn) },
    { name: 'Exit code', by: exitCodes, cell: exitCodes },
    { name: 'Reason', by: whyStopped, cell: row => html`<span class="text">${whyStopped(row)}</span>` },
    tasks[0].times && { name: 'Count', number: true, by: row => row.times, cell: row => row.times },
    { name: 'Stopped', by: row => -row.stoppedAt, cell: row => html`<${Age} of=${row.stoppedAt} /> ago` },
  ].filter(Boolean)} />`;

export const ServiceTable = ({ services, clusters = [] }) => html`<${Table} label="Services" rows=${services} id=${row => row.serviceArn}
  empty=${html`No services. The <a href="#/">start page</a> has the first steps.`} columns=${[
    { name: 'Service', by: row => row.serviceName,
      cell: row => html`<a href=${to('service', clusterOf(row.serviceArn), row.serviceName)}>${row.serviceName}</a>` },
    clusters.length > 1 && { name: 'Cluster', by: row => row.clusterArn, cell: row => clusterOf(row.serviceArn) },
    { name: 'Running', number: true, by: row => row.runningCount || 0, cell: row => `${row.runningCount || 0} of ${row.desiredCount || 0}` },
    { name: 'State', by: stateOf, cell: row => html`<${Status} of=${stateOf(row)} />` },
    { name: 'Task definition', by: row => row.taskDefinition, cell: row => short(row.taskDefinition) },
    services.some(projectOf) && { name: 'Project', by: row => projectOf(row)?.name, cell: row => projectOf(row)?.name },
    { name: 'Actions', cell: row => html`<${ServiceActions} service=${row} />` },
  ].filter(Boolean)} />`;
