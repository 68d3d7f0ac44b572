// The applications of the start page: a card for each project, with its URLs, traffic, backups and services.

import { html, useState } from './view.js';
import { RollBack, Scale } from './actions.js';
import { projectOf, stateOf, trouble } from './cluster.js';
import { routesOf } from './routes.js';
import { Traffic, trafficOf } from './traffic.js';
import { Address, Age, Facts, OFTEN_MS, Status, clusterOf, count, to, useData } from './ui.js';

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

/**
 * The project whose releases may deploy a service. Other stacks than Copilot's have none.
 * @type {(service: Resource) => string | undefined}
 */
function releasedAs(service) {
  const tag = key => service.tags?.find(one => one.key === key)?.value;
  if (tag('copilot-application')) return `copilot/${tag('copilot-application')}`;
  return projectOf(service) ? tag('berth:manifest') : `service/${service.serviceName}`;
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
  const released = releasedAs(services[0]);
  const own = domains.filter(domain => domain.cluster === cluster && names.includes(domain.service));
  // The audit trail records reads of listeners, so routes are loaded after changes and are not polled.
  const routes = useData(() => routesOf(services, own),
    [services.map(service => service.deployments?.[0]?.id).sort().join(), own.map(domain => domain.url).join()], () => false);
  const counts = useData(async () => routes.data && trafficOf(services, routes.data.groups), [routes.data], () => false, 3 * OFTEN_MS);
  const [isWhole, setWhole] = useState(false);
  const some = (list, most) => isWhole ? list : list.slice(0, most);
  const [addresses, traffic, fault] = [routes.data?.addresses ?? [], counts.data, routes.fault ?? counts.fault];
  return html`<section class=${services.some(trouble) ? 'card troubled' : 'card'} aria-label=${`${kind} ${name}`}>
    <h3>${name} <span class="quiet">${kind}${showsCluster && ` in ${cluster}`}</span></h3>
    ${addresses.length > 0 && html`<p class="addresses">${some(addresses, ADDRESSES).map(address => html`<${Address} of=${address} />`)}</p>`}
    <${Facts} of=${{
      'Traffic, last hour': fault ? html`<span class="quiet" title=${fault.message}>unknown</span>` : traffic ? html`<${Traffic} of=${traffic} />` : '…',
      Backups: html`<${Backups} volumes=${volumes?.filter(volume => volume.services?.some(user => names.includes(user)))} />`,
      History: released && html`<a href=${to('releases', cluster, released)} aria-label=${`Releases of ${name}`}>Releases</a>`,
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
