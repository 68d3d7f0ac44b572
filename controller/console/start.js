// The start: what is wrong now, before all else; then the applications and the hosts.

import { html } from './view.js';
import { denials, unlessDenied } from './api.js';
import { alike, clusters, exitCodes, instances, isFailure, projectOf, serviceOf, services, stateOf, tasks, volumes, whyStopped } from './cluster.js';
import { Age, Loaded, OFTEN_MS, Status, brief, clusterOf, count, short, to, useData } from './ui.js';
import { Table } from './table.js';
import { Explain } from './explain.js';
import { groupsOf } from './capacity.js';
import { conditions } from './conditions.js';
import { LastLines } from './logs.js';
import { visibleDomains } from './domains.js';
import { monitoringProblems } from './findings.js';
import { HostOverview, withStatus } from './host-status.js';
import { ProjectLink, Projects, ServiceActions, projectLink } from './projects.js';
import { FirstSteps } from './steps.js';

/** What is not there in this deployment, or not for this key, is nothing that is wrong. */
const orNone = promise => promise.catch(() => []);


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
  const [listed, allServices, stopped, hosts, groups, allVolumes, domains, monitoring] = await Promise.all([
    conditions(),
    each(services),
    each(cluster => tasks(cluster, { desiredStatus: 'STOPPED' }, 3)),
    each(cluster => instances(cluster).catch(unlessDenied([]))).then(withStatus),
    orNone(groupsOf(found)),
    volumesByCluster(found),
    orNone(visibleDomains(found.map(one => ({ cluster: one.clusterName })))),
    orNone(monitoringProblems()),
  ]);
  return { clusters: found, services: allServices, failed: stopped.filter(isFailure), hosts, groups, volumes: allVolumes, domains, problems: [...listed, ...monitoring] };
}

/** @type {(problem: Record<string, any>, service: Record<string, any>) => boolean} */
const isAbout = (problem, service) => problem.href === to('service', clusterOf(service.serviceArn), service.serviceName);

export function Start() {
  const seen = useData(look, [], undefined, OFTEN_MS);
  return html`<${Loaded} from=${seen}>${data => {
    const wrong = data.problems;
    const first = data.clusters.find(one => one.registeredContainerInstancesCount) ?? data.clusters.find(one => one.clusterName === 'default') ?? data.clusters[0];
    return html`
      <div role="status"><h1>${wrong.length ? count(wrong.length, 'problem needs', 'problems need') + ' attention' : 'No problems'}</h1></div>
      ${wrong.length > 0 && html`<${Table} label="Problems" rows=${wrong} id=${row => row.id} called=${row => row.name}
        detail=${row => row.explain ? html`<${Explain} cluster=${row.cluster} subject=${row.explain} />` : html`<p>${row.what} ${row.why}</p>`}
        columns=${[
          { name: 'State', cell: row => html`<${Status} of=${row.state} />` },
          { name: 'Resource', cell: row => html`<span class="quiet">${row.kind}</span> <a href=${row.href}>${row.name}</a>
            ${data.services.filter(service => isAbout(row, service) && projectLink(service)).map(service => html`<small>of <${ProjectLink} service=${service} /></small>`)}` },
          { name: 'Problem', cell: row => html`<span class="text">${row.what}</span>` },
          { name: 'Details', cell: row => html`<span class="text">${row.why}</span>` },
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
export const Stopped = ({ tasks, title = 'Tasks that failed' }) => tasks.length > 0 && html`<h2>${title}</h2>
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

/** @type {(service: Record<string, any>) => string | undefined} */
const ownerName = service => (projectLink(service) ?? projectOf(service))?.name;

export const ServiceTable = ({ services, clusters = [] }) => html`<${Table} label="Services" rows=${services} id=${row => row.serviceArn}
  empty=${html`No services. The <a href="#/">start page</a> has the first steps.`} columns=${[
    { name: 'Service', by: row => row.serviceName,
      cell: row => html`<a href=${to('service', clusterOf(row.serviceArn), row.serviceName)}>${row.serviceName}</a>` },
    clusters.length > 1 && { name: 'Cluster', by: row => row.clusterArn, cell: row => clusterOf(row.serviceArn) },
    { name: 'Running', number: true, by: row => row.runningCount || 0, cell: row => `${row.runningCount || 0} of ${row.desiredCount || 0}` },
    { name: 'State', by: stateOf, cell: row => html`<${Status} of=${stateOf(row)} />` },
    { name: 'Task definition', by: row => row.taskDefinition, cell: row => short(row.taskDefinition) },
    services.some(ownerName) && { name: 'Project', by: ownerName, cell: row => html`<${ProjectLink} service=${row} />` },
    { name: 'Actions', cell: row => html`<${ServiceActions} service=${row} />` },
  ].filter(Boolean)} />`;
