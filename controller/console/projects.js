// The ways to a project: the list of all, and the start page's card with its URLs, traffic, backups and services.

import { html, useState } from './view.js';
import { RollBack, Scale } from './actions.js';
import { everyService, projectOf, releasedAs, stateOf, titleOf, trouble, worstState } from './cluster.js';
import { routesOf } from './routes.js';
import { Traffic, trafficOf } from './traffic.js';
import { Address, Age, Facts, Loaded, OFTEN_MS, Status, clusterOf, count, short, to, useData } from './ui.js';
import { Table } from './table.js';

/** Each card makes its own requests, so only this many are shown at first. */
const CARDS = 12;
const SERVICES = 8;
const ADDRESSES = 4;
/** The backup states that need a person, the worst first. */
const BACKUP_FAULTS = ['FAILED', 'UNVERIFIED', 'OVERDUE'];

/** @typedef {Record<string, any>} Resource A resource as the API describes it. */
/** @typedef {{ key: string, name: string, kind: string, cluster: string, services: Resource[] }} Project */

/**
 * Groups services, those in trouble first. A service outside any project stands alone.
 * @type {(services: Resource[]) => Project[]}
 */
function projects(services) {
  const found = new Map();
  const rank = service => stateOf(service) === 'down' ? 0 : trouble(service) ? 1 : 2;
  for (const service of services.toSorted((left, right) => rank(left) - rank(right) || left.serviceName.localeCompare(right.serviceName))) {
    const [cluster, { kind, name }] = [clusterOf(service.serviceArn), projectOf(service) ?? { kind: 'Service', name: service.serviceName }];
    const key = `${cluster}/${kind}/${name}`;
    if (!found.has(key)) found.set(key, { key, name, kind, cluster, services: [] });
    found.get(key).services.push(service);
  }
  return [...found.values()];
}

/** @type {(service: Resource) => string} */
export const kindOf = service => releasedAs(service)?.startsWith('copilot/') ? 'Copilot application' : projectOf(service)?.kind ?? 'Service';

/**
 * The project of a service, if a release has deployed it. The service of `berth up` has no tag, but the family of an Express service.
 * @type {(service: Resource) => { name: string, href: string } | undefined}
 */
export function projectLink(service) {
  const project = releasedAs(service);
  const isExpress = short(service.taskDefinition).startsWith(`${clusterOf(service.serviceArn)}-${service.serviceName}:`);
  const isReleased = project && (kindOf(service) !== 'Service' || isExpress);
  return isReleased ? { name: titleOf(project), href: to('project', clusterOf(service.serviceArn), project) } : undefined;
}

/** @type {(props: { service: Resource }) => unknown} */
export function ProjectLink({ service }) {
  const link = projectLink(service);
  return link ? html`<a href=${link.href} aria-label=${`Project ${link.name}`}>${link.name}</a>` : projectOf(service)?.name;
}

/**
 * The projects that have these services.
 * @type {(services: Resource[]) => { name: string, href: string, cluster: string, services: Resource[] }[]}
 */
export function releasedProjects(services) {
  const found = new Map();
  for (const service of services.filter(projectLink)) {
    const link = projectLink(service);
    if (!found.has(link.href)) found.set(link.href, { ...link, cluster: clusterOf(service.serviceArn), services: [] });
    found.get(link.href).services.push(service);
  }
  return sortedBy([...found.values()], 'name');
}

/** @type {() => unknown} */
export function ProjectList() {
  const found = useData(async () => releasedProjects(await everyService()), [], change => ['service', 'task', 'cluster'].includes(change.kind));
  return html`<h1>Projects</h1><${Loaded} from=${found}>${rows => html`<${Table} label="Projects" rows=${rows} id=${row => row.href}
    empty="No projects. Each of berth compose up, berth apply and berth up makes one." columns=${[
      { name: 'Project', by: row => row.name, cell: row => html`<a href=${row.href}>${row.name}</a>` },
      { name: 'State', by: row => worstState(row.services), cell: row => html`<${Status} of=${worstState(row.services)} />` },
      { name: 'Kind', by: row => kindOf(row.services[0]), cell: row => kindOf(row.services[0]) },
      { name: 'Cluster', by: row => row.cluster, cell: row => row.cluster },
      { name: 'Services', cell: row => html`<span class="text">${row.services.map(service => service.serviceName).sort().join(', ')}</span>` },
    ]} />`}<//>`;
}

/**
 * Trouble decides what is shown, but not where: a row that moves loses the focus, and its open dialog.
 * @type {<T>(list: T[], field: string) => T[]}
 */
const sortedBy = (list, field) => list.toSorted((left, right) => left[field].localeCompare(right[field], 'en', { numeric: true }));

/**
 * The worst state among the volumes, or else the age of the oldest of their latest backups.
 * @type {(props: { volumes?: Resource[] }) => unknown}
 */
function Backups({ volumes }) {
  if (!volumes?.length) return html`<span class="quiet">${volumes ? 'no volumes' : 'unknown'}</span>`;
  const wanted = volumes.map(volume => volume.backup ?? { status: 'DISABLED' }).filter(backup => backup.status !== 'OFF');
  const has = status => wanted.some(backup => backup.status === status);
  const optedOut = volumes.length - wanted.length;
  const state = () => {
    if (!wanted.length) return 'none';
    if (BACKUP_FAULTS.some(has)) return html`<${Status} of=${BACKUP_FAULTS.find(has)} />`;
    if (has('DISABLED')) return html`<span class="busy">not enabled</span>`;
    if (wanted.some(backup => !backup.latest)) return html`<span class="busy">none yet</span>`;
    return html`<span class="good"><${Age} of=${Math.min(...wanted.map(backup => backup.latest.createdAt))} /> ago</span>`;
  };
  return html`${state()}, <a href=${to('volumes')}>${count(volumes.length, 'volume')}</a>${optedOut > 0 && `, ${optedOut} opted out`}`;
}

/** @type {(props: { service: Resource }) => unknown} */
export const ServiceActions = ({ service }) => html`<span class="actions"><a href=${to('logs', clusterOf(service.serviceArn), { service: service.serviceName })}
  aria-label=${`Logs of ${service.serviceName}`}>Logs</a> <${Scale} service=${service} /> <${RollBack} service=${service} /></span>`;

/** @type {(props: { project: Project, volumes?: Resource[], domains: Resource[], showsCluster: boolean }) => unknown} */
function Card({ project: { name, kind, cluster, services }, volumes, domains, showsCluster }) {
  const names = services.map(service => service.serviceName);
  const released = projectLink(services[0]) && releasedAs(services[0]);
  const own = domains.filter(domain => domain.cluster === cluster && names.includes(domain.service));
  // The audit trail records reads of listeners, so routes are loaded after changes and are not polled.
  const routes = useData(() => routesOf(services, own),
    [services.map(service => service.deployments?.[0]?.id).sort().join(), own.map(domain => domain.url).join()], () => false);
  const counts = useData(async () => routes.data && trafficOf(services, routes.data.groups), [routes.data], () => false, 3 * OFTEN_MS);
  const [isWhole, setWhole] = useState(false);
  const some = (list, most) => isWhole ? list : list.slice(0, most);
  const [addresses, traffic, fault] = [routes.data?.addresses ?? [], counts.data, routes.fault ?? counts.fault];
  return html`<section class=${services.some(trouble) ? 'card troubled' : 'card'} aria-label=${`${kind} ${name}`}>
    <h3>${projectLink(services[0]) ? html`<a href=${projectLink(services[0]).href} aria-label=${`Project ${name}`}>${name}</a>` : name} <span class="quiet">${kind}${showsCluster && ` in ${cluster}`}</span></h3>
    ${addresses.length > 0 && html`<p class="addresses">${some(addresses, ADDRESSES).map(address => html`<${Address} of=${address} />`)}</p>`}
    <${Facts} of=${{
      'Traffic, last hour': fault ? html`<span class="quiet" title=${fault.message}>unknown</span>` : traffic ? html`<${Traffic} of=${traffic} />` : '…',
      Backups: html`<${Backups} volumes=${volumes?.filter(volume => volume.services?.some(user => names.includes(user)))} />`,
      History: released && html`<a href=${to('project', cluster, released, { tab: 'history' })} aria-label=${`Releases of ${name}`}>Releases</a>`,
    }} />
    <ul>${sortedBy(some(services, SERVICES), 'serviceName').map(service => html`<li key=${service.serviceArn}>
      <a href=${to('service', cluster, service.serviceName)}>${service.serviceName}</a><${Status} of=${stateOf(service)} />
      <span class="number">${service.runningCount || 0} of ${service.desiredCount || 0}</span><${ServiceActions} service=${service} /></li>`)}</ul>
    ${!isWhole && (services.length > SERVICES || addresses.length > ADDRESSES) && html`<p><button onClick=${() => setWhole(true)}>
      Show ${count(services.length, 'service')} and ${count(addresses.length, 'address', 'addresses')}</button></p>`}</section>`;
}

/**
 * `volumes` has those of each cluster, or nothing for a cluster whose volumes could not be read.
 * @type {(props: { services: Resource[], volumes: Map<string, Resource[]>, domains: Resource[] }) => unknown}
 */
export function Projects({ services, volumes, domains }) {
  const [find, setFind] = useState('');
  const [most, setMost] = useState(CARDS);
  const every = projects(services);
  const matches = every.filter(({ key, services }) => [key, ...services.map(one => one.serviceName)].join(' ').toLowerCase().includes(find.trim().toLowerCase()));
  const showsCluster = every.some(project => project.cluster !== every[0].cluster);
  return html`<h2>Applications</h2>
    ${(every.length > CARDS || find) && html`<p class="find"><input type="search" aria-label="Find an application" placeholder="Find…" value=${find}
      onInput=${event => setFind(event.target.value)} /><span class="quiet" role="status">${Math.min(most, matches.length)} of ${every.length}</span></p>`}
    <div class="cards">${sortedBy(matches.slice(0, most), 'name').map(project => html`
      <${Card} key=${project.key} project=${project} volumes=${volumes.get(project.cluster)} domains=${domains} showsCluster=${showsCluster} />`)}</div>
    ${matches.length > most && html`<p><button onClick=${() => setMost(most + CARDS)}>Show more applications</button></p>`}`;
}
