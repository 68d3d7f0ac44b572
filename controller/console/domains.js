// The custom domains of services, with their certificates and the DNS records that they need.

import { html } from './view.js';
import { call, denials } from './api.js';
import { clusters } from './cluster.js';
import { Check, Count, Fields, Text, option, useForm } from './forms.js';
import { Action, Address, Commands, Loaded, OFTEN_MS, Status, berth, clusterOf, to, useData } from './ui.js';
import { Table } from './table.js';

const DOMAINS = 'admin.v1.Domains';
const LIST = `${DOMAINS}/ListDomains`;
const ISSUERS = { ACME: 'ACME', PRIVATE_CA: 'Private CA', IMPORTED: 'Imported' };

/** @typedef {Record<string, any>} Resource A resource as the API describes it. */
/** @typedef {{ cluster: string, service?: string, checkDns?: boolean }} Filter */

/** @type {(filter: Filter) => Promise<Resource[]>} */
const list = async filter => (await call(LIST, filter)).domains ?? [];

/**
 * Leaves out what the user may not list.
 * @type {(filters: Filter[]) => Promise<Resource[]>}
 */
export async function visibleDomains(filters) {
  const denied = await denials(LIST, filters);
  return (await Promise.all(filters.filter((_, at) => !denied[at]).map(list))).flat();
}

/** @type {(domain: Resource) => string} */
const pageOf = domain => to('service', domain.cluster, domain.service, { tab: 'domains' });

/** @type {(props: { domains: Resource[] }) => unknown} */
export const Maintenance = ({ domains }) => domains.filter(domain => domain.inMaintenance).map(domain => html`<p class="notice">
  <${Status} of="maintenance" /> Visitors of <a href=${pageOf(domain)}>${domain.name}</a> get the maintenance page.</p>`);

/** @type {(props: { cluster: string, service: string, done: () => void }) => unknown} */
function AddDomain({ cluster, service, done }) {
  const [{ name, port, dnsValidation }, bind, reset] = useForm({ name: '', dnsValidation: false });
  const add = () => call(`${DOMAINS}/AddDomains`, { cluster, service, names: [name.trim()], port, dnsValidation });
  return html`<${Action} name="Add" to="a domain" label="Add domain" act=${add} done=${done} closed=${reset} needs=${[`${DOMAINS}/AddDomains`, { cluster, service }]}
    commands=${[berth(cluster, 'domain', 'add', service, name.trim() || 'NAME', ...option('--port', port), ...dnsValidation ? ['--dns-validation'] : [])]}>
    <${Fields}><${Text} label="Name" required autofocus autocapitalize="off" placeholder="shop.example.com" ...${bind('name')} />
      <${Count} label="Container port" required=${false} min="1" max="65535" hint="Only if there are several" ...${bind('port')} />
      <${Check} label="Validate with DNS-01 instead of HTTP" ...${bind('dnsValidation')} /><//>
    <p>The name gets a certificate, and HTTP redirects to HTTPS. A service that is not behind a gateway yet is deployed again.</p><//>`;
}

/** @type {(props: { domain: Resource, done: () => void }) => unknown} */
function RemoveDomain({ domain: { cluster, service, name, fromFile }, done }) {
  const request = { cluster, service, names: [name] };
  return html`<${Action} name="Remove" to=${`domain ${name}`} danger act=${() => call(`${DOMAINS}/RemoveDomains`, request)} done=${done}
    needs=${[`${DOMAINS}/RemoveDomains`, request]} commands=${[berth(cluster, 'domain', 'remove', service, name)]}>
    <p>Requests for this name no longer reach ${service}. ${fromFile && 'It comes from the project’s file, so the next apply adds it again.'}</p><//>`;
}

/** @type {(props: { of: Resource }) => unknown} */
const DnsRecord = ({ of: { name, type, values = [], status, found = [], error } }) => html`<div>
  <code class="text">${name} ${type} ${values.join(' or ') || '(the public address of a host)'}</code></div>
  <small class="text"><${Status} of=${status} /> ${status === 'DIFFERENT' ? `It resolves to ${found.join(', ')}.` : error}</small>`;

/**
 * DNS lookups can take seconds, so the domains are shown first, and their records are checked afterwards.
 * @type {(props: { domains: Resource[], service?: string, done: () => void }) => unknown}
 */
function DomainTable({ domains, service, done }) {
  const filters = [...new Set(domains.map(domain => domain.cluster))].map(cluster => ({ cluster, service, checkDns: true }));
  const checked = useData(() => visibleDomains(filters), [domains.map(domain => domain.name).join()], () => false, 3 * OFTEN_MS);
  const records = domain => (checked.data?.find(one => one.name === domain.name) ?? domain).records ?? [];
  const day = time => new Date(time * 1000).toLocaleDateString('en', { dateStyle: 'medium' });
  return html`<${Table} label="Domains" rows=${domains} id=${row => row.name} empty=${service ? 'No domains.' : 'No domains. Add one on the page of a service.'} columns=${[
    { name: 'Domain', by: row => row.name, cell: row => html`<${Address} of=${row.url || row.name} />
      <small>${row.redirectTo ? `Redirects to ${row.redirectTo}` : row.requiresLogin && 'Needs a login'}</small>` },
    filters.length > 1 && { name: 'Cluster', by: row => row.cluster, cell: row => row.cluster },
    !service && { name: 'Service', by: row => row.service, cell: row => html`<a href=${pageOf(row)}>${row.service}</a>` },
    { name: 'State', by: row => row.status, cell: row => html`<${Status} of=${row.status} /> ${row.inMaintenance && html`<${Status} of="maintenance" />`}
      <small class="text">${row.statusReason}</small>` },
    { name: 'Certificate', by: row => row.expiresAt ?? 0, cell: row => html`${ISSUERS[row.certificateSource] ?? '–'}<small>${row.expiresAt && `until ${day(row.expiresAt)}`}</small>` },
    { name: 'DNS records', cell: row => records(row).map(record => html`<${DnsRecord} of=${record} />`) },
    { name: 'Actions', cell: row => html`<${RemoveDomain} domain=${row} done=${done} />` },
  ].filter(Boolean)} />
  ${domains.some(domain => domain.certificateSource === 'PRIVATE_CA') && html`<p class="quiet">
    Browsers do not trust the private CA by default. For public certificates, see <code>berth acme enable</code>.</p>`}`;
}

/** @type {(props: { service: Resource, changed: () => void }) => unknown} */
export function ServiceDomains({ service: { serviceArn, serviceName: service }, changed }) {
  const cluster = clusterOf(serviceArn);
  const found = useData(() => list({ cluster, service }), [serviceArn], change => change.id === service, OFTEN_MS / 2);
  const done = () => {
    found.reload();
    changed();
  };
  return html`<div class="head"><h2>Domains</h2><span class="buttons"><${AddDomain} cluster=${cluster} service=${service} done=${done} /></span></div>
    <${Loaded} from=${found}>${domains => html`<${DomainTable} domains=${domains} service=${service} done=${done} />`}<//>
    <${Commands} commands=${[berth(cluster, 'domain', 'list', service)]} />`;
}

/** @type {() => unknown} */
export function Domains() {
  const found = useData(async () => visibleDomains((await clusters()).map(one => ({ cluster: one.clusterName }))), [], () => false, OFTEN_MS);
  return html`<h1>Domains</h1><${Loaded} from=${found}>${domains => html`<${DomainTable} domains=${domains} done=${found.reload} />`}<//>
    <${Commands} commands=${['berth domain list']} />`;
}
