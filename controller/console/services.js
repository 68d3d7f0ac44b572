// Services: all of them, and one with its deployments, tasks, log and events.

import { html } from './view.js';
import { all, call, described } from './api.js';
import { moment } from './chart.js';
import { clusters, isFailure, load, projectOf, reworded, services, stateOf, tasks } from './cluster.js';
import { Continue, CreateService, DeleteService, Deploy, RollBack, Scale } from './actions.js';
import { Obstacle } from './diagnosis.js';
import { Maintenance, ServiceDomains, visibleDomains } from './domains.js';
import { Environment } from './environment.js';
import { Explain } from './explain.js';
import { ServiceLog } from './logs.js';
import { ServiceMetrics } from './metrics.js';
import { ProjectLink, projectLink } from './projects.js';
import { READINESS_MS, deploymentOf, isReady, tasksOf } from './readiness.js';
import { routesOf } from './routes.js';
import { ServiceTable, Stopped } from './start.js';
import { TaskTable } from './tasks.js';
import { Address, Age, Commands, Facts, Loaded, OFTEN_MS, Status, Tabs, Unread, Usage, berth, clusterOf, duration, short, to, useData } from './ui.js';
import { Table } from './table.js';
import { ServiceVolumes } from './volumes.js';

export function Services() {
  const found = useData(async () => {
    const there = await clusters();
    return { clusters: there, services: (await Promise.all(there.map(cluster => services(cluster.clusterName)))).flat() };
  }, [], change => ['service', 'task', 'cluster'].includes(change.kind));
  return html`<div class="head"><h1>Services</h1><span class="buttons">${found.data && html`<${CreateService} clusters=${found.data.clusters} />`}</span></div>
    <${Loaded} from=${found}>${data => html`<${ServiceTable} ...${data} />`}<//>`;
}

const TABS = { '': 'Tasks', environment: 'Environment', domains: 'Domains', deployments: 'Deployments', logs: 'Logs', events: 'Events', metrics: 'Metrics', place: 'Placement' };

export function Service({ path: [cluster, name], query }) {
  const concerned = change => (change.kind === 'service' && change.id === name) || (change.kind === 'task' && change.service === name);
  const found = useData(async () => {
    const [service] = await described('ecs.v1.Services/DescribeServices', { cluster, include: ['TAGS'] }, [name], 'services', 'services');
    if (!service) throw new Error(`There is no service ${name} in cluster ${cluster}.`);
    return service;
  }, [cluster, name], concerned);
  const domains = useData(() => visibleDomains([{ cluster, service: name }]), [cluster, name], () => false, 3 * OFTEN_MS);
  const tab = query.tab || '';
  return html`<${Loaded} from=${found}>${service => html`
    <p class="way"><a href="#/services">Services</a> / <a href=${to('cluster', cluster)}>${cluster}</a>
      ${(projectLink(service) || projectOf(service)) && html`${' / '}<${ProjectLink} service=${service} />`}</p>
    <div class="head"><h1>${name}</h1> <${Status} of=${stateOf(service)} />
      <span>${service.runningCount || 0} of ${service.desiredCount || 0} running, ${short(service.taskDefinition)}</span>
      <span class="buttons"><${Scale} service=${service} /> <${RollBack} service=${service} /> <${Deploy} service=${service} /> <${DeleteService} service=${service} /></span></div>
    <${Availability} service=${service} /><${Obstacle} service=${service} />
    <${Addresses} services=${[service]} domains=${domains.data ?? []} /><${Maintenance} domains=${domains.data ?? []} />
    <${Progress} service=${service} />
    <${Use} cluster=${cluster} name=${name} /><${ServiceVolumes} cluster=${cluster} name=${name} />
    <${Tabs} label="About the service" tabs=${TABS} current=${tab} href=${path => to('service', cluster, name, { tab: path })} />
    ${tab === '' && html`<${OfService} service=${service} cluster=${cluster} name=${name} concerned=${concerned} />`}
    ${tab === 'environment' && html`<${Environment} service=${service} />`}
    ${tab === 'domains' && html`<${ServiceDomains} service=${service} changed=${domains.reload} />`}
    ${tab === 'deployments' && html`<${Deployments} service=${service} />`}
    ${tab === 'logs' && html`<${ServiceLog} cluster=${cluster} services=${[service]} />`}
    ${tab === 'events' && html`<${Events} service=${service} />`}
    ${tab === 'metrics' && html`<${ServiceMetrics} service=${service} range=${query.range} />`}
    ${tab === 'place' && html`<${Explain} cluster=${cluster} subject=${{ service: name }} />`}`}<//>`;
}

function OfService({ service, cluster, name, concerned }) {
  const found = useData(async () => {
    const [running, stopped] = await Promise.all([tasksOf(service), tasks(cluster, { serviceName: name, desiredStatus: 'STOPPED' }, 3)]);
    return { running, failed: stopped.filter(isFailure) };
  }, [service], concerned, service.steady ? 0 : READINESS_MS);
  return html`<${Loaded} from=${found}>${({ running, failed }) => html`
    <${TaskTable} tasks=${running} empty="No running tasks." />
    ${service.runningCount > running.length && html`<p>Showing ${running.length} of ${service.runningCount}; see <a href="#/tasks">Tasks</a> for all.</p>`}
    <${Stopped} tasks=${failed} />`}<//>`;
}

/**
 * Why the service is down, and when it sleeps and expires.
 * @type {(props: { service: Record<string, any> }) => unknown}
 */
function Availability({ service: { outage, sleeping, idleSeconds, sleepObstacle, expiresAt } }) {
  const [unit, unitName] = idleSeconds % 60 ? [1, 's'] : idleSeconds % 3600 ? [60, 'min'] : [3600, 'h'];
  const notes = [
    sleeping && 'The next request wakes it.',
    idleSeconds > 0 && `It sleeps after ${idleSeconds / unit} ${unitName} without requests.`,
    sleepObstacle && `For now it stays awake: ${sleepObstacle.replace(/\.?$/, '.')}`,
    expiresAt && `It expires on ${moment(expiresAt)}, and is then deleted.`,
  ].filter(Boolean);
  return html`${outage && html`<p class="notice fault"><b>Down for <${Age} of=${outage.since} />.</b> ${reworded(outage.reason)}</p>`}
    ${notes.length > 0 && html`<p class="notice">${notes.join(' ')}</p>`}`;
}

/** Where clients reach services, through a gateway or their load balancers. */
export function Addresses({ services, domains }) {
  const arns = services.flatMap(service => service.currentServiceRevisions ?? []).map(revision => revision.arn);
  const found = useData(async () => (await routesOf(services, domains)).addresses,
    [arns.join(), domains.map(domain => domain.url).join()], () => false, 6 * OFTEN_MS);
  const isLocal = name => /(^|[./])localhost\b|^127\.|^\[::1]/.test(name);
  if (!found.data) return html`<${Unread} part="addresses" from=${found} />`;
  return found.data.length > 0 && html`<p class="addresses">${found.data.map(address => html`<${Address} of=${address} />`)}
    ${found.data.every(isLocal) && !isLocal(location.hostname) && html`<span class="quiet">Names under .localhost work only on a proxy host. From
      elsewhere, use that host’s address, or give the controllers a <code>--traffic-domain</code>.</span>`}</p>`;
}

/** What its tasks use, beside what they reserve. */
function Use({ cluster, name }) {
  const found = useData(() => load(cluster), [cluster], change => change.kind === 'task' && change.service === name, OFTEN_MS);
  const tasks = (found.data?.tasks || []).filter(task => task.service === name);
  if (!tasks.length) return null;
  const sum = member => tasks.reduce((sum, task) => sum + (task[member] || 0), 0);
  return html`<${Facts} of=${{
    CPU: html`<${Usage} unit="cpu" used=${sum('usedCpuUnits')} reserved=${sum('reservedCpuUnits')} />`,
    Memory: html`<${Usage} used=${sum('usedMemoryMib')} reserved=${sum('reservedMemoryMib')} />`,
  }} />`;
}

// --- deployments ---

const STAGES = ['RECONCILE_SERVICE', 'PRE_SCALE_UP', 'SCALE_UP', 'POST_SCALE_UP', 'TEST_TRAFFIC_SHIFT', 'POST_TEST_TRAFFIC_SHIFT',
  'PRODUCTION_TRAFFIC_SHIFT', 'POST_PRODUCTION_TRAFFIC_SHIFT', 'BAKE_TIME', 'CLEAN_UP'];
const said = word => (word || '').replaceAll('_', ' ').toLowerCase();

/** How far a deployment is, while there is one. */
function Progress({ service }) {
  const arn = service.currentServiceDeployment;
  const found = useData(async () => arn
    ? (await call('ecs.v1.ServiceDeployments/DescribeServiceDeployments', { serviceDeploymentArns: [arn] })).serviceDeployments[0] : null,
  [arn], change => change.service === service.serviceName || change.id === service.serviceName);
  const deployment = found.data;
  if (!deployment || deployment.finishedAt) return null;
  return html`<section class="progress" aria-label="Deployment in progress"><${Deployment} deployment=${deployment} service=${service} /></section>`;
}

/**
 * How many tasks of an unfinished deployment are ready. Finishing is the bar's last step, so one that waits is never full.
 * @type {(props: { service: Record<string, any>, revision: Record<string, any> }) => unknown}
 */
function NewTasks({ service, revision }) {
  const found = useData(() => tasksOf(service), [service], change => change.service === service.serviceName, READINESS_MS);
  const wanted = revision.requestedTaskCount || service.desiredCount || 0;
  const ready = found.data?.filter(task => deploymentOf(task) === short(revision.arn) && isReady(task)).length;
  return ready !== undefined && html`<span>${ready} of ${wanted} new tasks ready</span>
    <progress max=${wanted + 1} value=${Math.min(ready, wanted)} aria-label="Progress of the deployment"></progress>`;
}

function Deployment({ deployment, service }) {
  const target = deployment.targetServiceRevision || {};
  // A deployment that only replaces tasks moves no traffic.
  const isRolling = (deployment.deploymentConfiguration?.strategy || 'ROLLING') === 'ROLLING';
  const stages = STAGES.filter(stage => !isRolling || !stage.includes('TRAFFIC'));
  const at = stages.indexOf(deployment.lifecycleStage);
  const revision = (of, name) => of && html`<tr><th scope="row">${name} <span class="quiet">${short(of.arn)}</span></th>
    <td class="number">${of.runningTaskCount || 0} of ${of.requestedTaskCount || 0}</td>
    <td class="number">${of.requestedProductionTrafficWeight === undefined ? '–' : `${of.requestedProductionTrafficWeight} %`}</td>
    <td class="number">${of.requestedTestTrafficWeight === undefined ? '–' : `${of.requestedTestTrafficWeight} %`}</td></tr>`;
  return html`
    <div class="head"><${Status} of=${deployment.status} /> <span>started <${Age} of=${deployment.startedAt || deployment.createdAt} /> ago</span>
      ${!deployment.finishedAt && html`<${NewTasks} service=${service} revision=${target} />`}</div>
    ${deployment.statusReason && html`<p>${reworded(deployment.statusReason)}</p>`}
    ${at >= 0 && html`<ol class="stages">${stages.map((stage, index) => html`
      <li aria-current=${index === at ? 'step' : undefined} class=${index < at ? 'past' : ''}>${said(stage)}</li>`)}</ol>`}
    <table class="revisions"><thead><tr><th scope="col">Revision</th>${['Started tasks', 'Traffic', 'Test traffic'].map(name => html`<th scope="col" class="number">${name}</th>`)}</tr></thead>
      <tbody>${revision(target, 'New')}${(deployment.sourceServiceRevisions || []).map(one => revision(one, 'Old'))}</tbody></table>
    ${deployment.phases?.length > 0 && html`<p>${deployment.phases.map(phase => html`<span class="phase">${phase.name}
      <b>${phase.finishedAt ? duration(phase.finishedAt - phase.startedAt) : html`<${Age} of=${phase.startedAt} />`}</b></span> `)}</p>`}
    ${(deployment.lifecycleHookDetails || []).map(hook => html`<p>Hook at ${said(hook.lifecycleStage)}: <${Status} of=${hook.status} /> ${reworded(hook.reason)}
      ${hook.status === 'AWAITING_ACTION' && html`<${Continue} deployment=${deployment} hook=${hook} service=${service} />`}</p>`)}
    ${deployment.firstFailure && html`<p class="fault">First failure: ${reworded(deployment.firstFailure.reason)}</p>
      ${deployment.firstFailure.lastLogLines?.length > 0 && html`<pre class="log" tabindex="0" aria-label="Last log lines">${deployment.firstFailure.lastLogLines.join('\n')}</pre>`}`}`;
}

function Deployments({ service }) {
  const request = { cluster: clusterOf(service.serviceArn), service: service.serviceName };
  const found = useData(async () => {
    const brief = await all('ecs.v1.ServiceDeployments/ListServiceDeployments', request, 'serviceDeployments', 2);
    const arns = brief.map(one => one.serviceDeploymentArn);
    return described('ecs.v1.ServiceDeployments/DescribeServiceDeployments', {}, arns, 'serviceDeploymentArns', 'serviceDeployments', 20);
  }, [service.serviceArn], change => change.kind === 'service' && change.id === service.serviceName);
  const current = short(service.deployments?.find(one => one.status === 'PRIMARY')?.id);
  return html`<${Loaded} from=${found}>${deployments => html`<${Table} label="Deployments" rows=${deployments} id=${row => row.serviceDeploymentArn}
    detail=${row => html`<${Deployment} deployment=${row} service=${service} />`} columns=${[
      { name: 'Deployment', cell: row => short(row.serviceDeploymentArn) },
      { name: 'State', by: row => row.status, cell: row => html`<${Status} of=${row.status} />` },
      { name: 'Started', by: row => row.createdAt, cell: row => html`<${Age} of=${row.createdAt} /> ago` },
      { name: 'Duration', cell: row => row.finishedAt ? duration(row.finishedAt - (row.startedAt || row.createdAt)) : '' },
      { name: 'Reason', cell: row => html`<span class="text">${reworded(row.statusReason)}</span>` },
      { name: 'Actions', cell: row => row.status === 'SUCCESSFUL' && short(row.targetServiceRevision.arn) !== current && html`
        <${RollBack} service=${service} revision=${row.targetServiceRevision.arn} />` },
    ]} />
    <${Commands} commands=${[berth(request.cluster, 'service', 'deployments', service.serviceName)]} />`}<//>`;
}

const Events = ({ service }) => html`<${Table} label="Events" rows=${service.events || []} id=${row => row.id} columns=${[
  { name: 'Time', cell: row => html`<${Age} of=${row.createdAt} /> ago` },
  { name: 'Message', cell: row => html`<span class="text">${row.message}</span>` },
]} />`;
