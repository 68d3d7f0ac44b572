// The page of a project: its addresses, its newest release, its services, traffic, history and logs.

import { html } from './view.js';
import { callIfAllowed, now } from './api.js';
import { alike, isFailure, releasedAs, services, stateOf, tasksWithHooks, titleOf, trouble, worstState } from './cluster.js';
import { Obstacle } from './diagnosis.js';
import { Maintenance } from './domains.js';
import { ServiceLog } from './logs.js';
import { ProjectTraffic } from './metrics.js';
import { ServiceActions, kindOf } from './projects.js';
import { READINESS_MS, definitionOf, isReady, tasksOf } from './readiness.js';
import { History, NewestRelease, featured, shortImage, useReleases } from './releases.js';
import { Addresses } from './services.js';
import { Stopped } from './start.js';
import { Loaded, OFTEN_MS, Status, Tabs, Unread, clusterOf, to, useData } from './ui.js';
import { Table } from './table.js';

/** @typedef {Record<string, any>} Resource A resource as the API describes it. */

const FAILURE_SECONDS = 3600;
const TABS = { '': 'Overview', history: 'History', logs: 'Logs' };

/** @type {(props: { path: string[], query: Record<string, string> }) => unknown} */
export function Project({ path: [cluster, project], query }) {
  const members = useData(async () => (await services(cluster)).filter(service => releasedAs(service) === project)
    .sort((left, right) => left.serviceName.localeCompare(right.serviceName)), [], change => ['service', 'task'].includes(change.kind), OFTEN_MS);
  const releases = useReleases(cluster, project);
  const domains = useData(async () => (await callIfAllowed('admin.v1.Domains/ListDomains', { cluster })).domains ?? [], [], () => false, OFTEN_MS);
  const tab = query.tab in TABS ? query.tab : '';
  const page = own => {
    const names = own.map(service => service.serviceName);
    const ownDomains = (domains.data ?? []).filter(domain => names.includes(domain.service));
    if (!own.length && releases.data?.length === 0) return html`<p>There is no project ${titleOf(project)} in cluster ${cluster}.</p>`;
    return html`<${Addresses} services=${own} domains=${ownDomains} /><${Maintenance} domains=${ownDomains} />
      <${Unread} part="domains" from=${domains} /><${Unread} part="releases" from=${releases} />
      <${NewestRelease} releases=${releases.data ?? []} services=${own} done=${releases.reload} />
      ${(releases.data || releases.fault) && unexplained(own, releases.data ?? []).map(service => html`<${Obstacle} service=${service} isNamed />`)}
      <${Tabs} label="About the project" tabs=${TABS} current=${tab} href=${path => to('project', cluster, project, { tab: path })} />
      ${tab === '' && html`<${Members} services=${own} />
        <${Failures} services=${own} />
        ${own.length > 0 && html`<h2>Traffic</h2><${ProjectTraffic} services=${own} releases=${releases.data ?? []} />`}`}
      ${tab === 'history' && html`<${History} cluster=${cluster} project=${project} services=${own} releases=${releases} />`}
      ${tab === 'logs' && html`<${ServiceLog} cluster=${cluster} services=${own} />`}`;
  };
  const [first] = members.data ?? [];
  return html`<p class="way"><a href=${to('projects')}>Projects</a> / <a href=${to('cluster', cluster)}>${cluster}</a></p>
    <div class="head"><h1>${titleOf(project)}</h1>
      ${first && html`<${Status} of=${worstState(members.data)} /> <span class="quiet">${kindOf(first)}</span>`}</div>
    <${Loaded} from=${members}>${page}<//>`;
}

/**
 * The address that the history had before projects had a page.
 * @type {(props: { path: string[] }) => unknown}
 */
export const Releases = ({ path }) => html`<${Project} path=${path} query=${{ tab: 'history' }} />`;

/**
 * The services in trouble that the notice of the newest release does not explain.
 * @type {(services: Resource[], releases: Resource[]) => Resource[]}
 */
function unexplained(services, releases) {
  const release = featured(releases);
  if (release?.status === 'IN_PROGRESS') return [];
  const explained = release?.status === 'FAILED' ? (release.services ?? []).filter(one => one.diagnosis).map(one => one.name) : [];
  return services.filter(service => trouble(service) && !explained.includes(service.serviceName));
}

/** @type {(service: Resource) => Promise<{ ready: number, unready: number, images: string[] }>} */
async function detailsOf(service) {
  const running = service.steady ? undefined : await tasksOf(service);
  const ready = running ? running.filter(isReady).length : service.runningCount ?? 0;
  const containers = (service.taskDefinition && await definitionOf(service.taskDefinition))?.containerDefinitions ?? [];
  return { ready, unready: running ? running.length - ready : 0, images: [...new Set(containers.map(container => container.image))] };
}

/** @type {(props: { services: Resource[] }) => unknown} */
function Members({ services }) {
  const details = useData(async () => new Map(await Promise.all(services.map(async service => /** @type {const} */ ([service.serviceArn, await detailsOf(service)])))),
    [services], () => false, READINESS_MS);
  const rows = services.map(service => ({ ...service, ...details.data?.get(service.serviceArn) }));
  return html`<${Unread} part="tasks" from=${details} />
    <${Table} label="Services" rows=${rows} id=${row => row.serviceArn} empty="It has no services." columns=${[
      { name: 'Service', cell: row => html`<a href=${to('service', clusterOf(row.serviceArn), row.serviceName)}>${row.serviceName}</a>` },
      { name: 'State', cell: row => html`<${Status} of=${stateOf(row)} />` },
      { name: 'Tasks', cell: row => row.ready !== undefined && html`${row.ready} of ${row.desiredCount || 0} ready${row.unready > 0 && html`,
        ${' '}<span class="busy">${row.unready} not ready</span>`}` },
      { name: 'Image', cell: row => row.images?.map(image => html`<div title=${image}>${shortImage(image)}</div>`) },
      { name: 'Actions', cell: row => html`<${ServiceActions} service=${row} />` },
    ]} />`;
}

/** @type {(props: { services: Resource[] }) => unknown} */
function Failures({ services }) {
  const names = services.map(service => service.serviceName);
  const found = useData(async () => (await Promise.all(services.map(service => tasksWithHooks(service, 'STOPPED')))).flat(),
    [names.join()], change => change.kind === 'task' && (!change.service || names.includes(change.service)));
  const recent = (found.data ?? []).filter(task => isFailure(task) && task.stoppedAt > now() - FAILURE_SECONDS);
  return html`<${Unread} part="stopped tasks" from=${found} /><${Stopped} title="Tasks that failed in the last hour" tasks=${alike(recent)} />`;
}
