// The frame: who is logged in, which page is open, and the way to everything else.

import { html, render, useEffect, useLayoutEffect, useRef, useState } from './view.js';
import { chooseRegion, follow, login, logout, onLoggedOut, pause, session } from './api.js';
import { Careful, Commands, Fault, Life, count, to, useDenial } from './ui.js';
import { Audit } from './audit.js';
import { Capacity, Group } from './capacity.js';
import { Search } from './search.js';
import { Role, SsoButton, takeCallback, useSso } from './sso.js';
import { Start } from './start.js';
import { Service, Services } from './services.js';
import { Task, Tasks } from './tasks.js';
import { Images } from './images.js';
import { Instances } from './instances.js';
import { LogsPage } from './logs.js';
import { Terminal } from './terminal.js';
import { Definition, Definitions } from './definitions.js';
import { Domains } from './domains.js';
import { Alarms } from './alarms.js';
import { Findings } from './findings.js';
import { Fleet } from './fleet.js';
import { Balancers } from './balancers.js';
import { Cluster, Clusters } from './clusters.js';
import { NewService } from './launch.js';
import { Controllers, Events } from './others.js';
import { Project, Releases } from './project.js';
import { ProjectList } from './projects.js';
import { Volume, Volumes } from './volumes.js';
import { NewStack } from './changes.js';
import { Schedule, Schedules } from './schedules.js';
import { Stack, Stacks } from './stacks.js';
import { Values } from './values.js';

/** The groups of the menu, with the component and title of each page. */
const MENU = {
  '': { '': [Start, 'Overview'] },
  Applications: {
    projects: [ProjectList, 'Projects'],
    services: [Services, 'Services'],
    tasks: [Tasks, 'Tasks'],
    schedules: [Schedules, 'Schedules'],
    stacks: [Stacks, 'Stacks'],
  },
  Configuration: {
    definitions: [Definitions, 'Task definitions'],
    images: [Images, 'Images'],
    values: [Values, 'Secrets and parameters'],
    domains: [Domains, 'Domains'],
  },
  Infrastructure: {
    fleet: [Fleet, 'Fleet'],
    instances: [Instances, 'Instances'],
    capacity: [Capacity, 'Capacity'],
    volumes: [Volumes, 'Volumes'],
    balancers: [Balancers, 'Load balancers'],
    clusters: [Clusters, 'Clusters'],
    controllers: [Controllers, 'Controllers'],
  },
  Monitoring: {
    logs: [LogsPage, 'Logs'],
    alarms: [Alarms, 'Alarms'],
    findings: [Findings, 'Findings'],
    events: [Events, 'Events'],
    audit: [Audit, 'Audit trail'],
  },
};
const PAGES = Object.assign({}, ...Object.values(MENU));
/** The request without which a page has nothing to show. */
const NEEDS = {
  stacks: ['cloudformation.v1.Stacks/ListStacks'],
  capacity: ['capacity.v1.Capacity/DescribeMachineDrivers'],
  definitions: ['ecs.v1.TaskDefinitions/ListTaskDefinitionFamilies'],
  images: ['ecr.v1.Registries/DescribeRepositories'],
  audit: ['cloudtrail.v1.Trails/LookupEvents'],
  balancers: ['elb.v2.LoadBalancers/DescribeLoadBalancers'],
  alarms: ['cloudwatch.v1.Alarms/DescribeAlarms'],
  findings: ['guardduty.v1.GuardDuty/ListDetectors'],
  values: ['secretsmanager.v1.Secrets/ListSecrets'],
  clusters: ['ecs.v1.Clusters/ListClusters'],
  controllers: ['admin.v1.Admin/ListControllers'],
};
/** Reached from others: the page, the list that it belongs to, and its title unless that is its last argument. */
const BELOW = {
  service: [Service, 'services'],
  'new-service': [NewService, 'services', 'Create a service'],
  'new-stack': [NewStack, 'stacks', 'Change a stack'],
  project: [Project, 'projects'],
  releases: [Releases, 'projects'],
  stack: [Stack, 'stacks'],
  schedule: [Schedule, 'schedules'],
  cluster: [Cluster, 'clusters'],
  task: [Task, 'tasks'],
  volume: [Volume, 'volumes'],
  terminal: [Terminal, 'tasks'],
  group: [Group, 'capacity'],
  definition: [Definition, 'definitions'],
};

/** What the address says: `#/PAGE/ARGUMENT/…?query`. */
function place() {
  const [path, query] = location.hash.replace(/^#\/?/, '').split('?');
  const [page, ...rest] = path.split('/').map(decodeURIComponent);
  return { page, rest, query: Object.fromEntries(new URLSearchParams(query)) };
}

function usePlace() {
  const [now, setNow] = useState(place);
  // `useEffect` would run after the links are shown, and miss a click in between.
  useLayoutEffect(() => {
    const moved = () => {
      setNow(place());
      document.querySelector('main')?.focus({ preventScroll: true });
      scrollTo(0, 0);
    };
    addEventListener('hashchange', moved);
    return () => removeEventListener('hashchange', moved);
  }, []);
  return now;
}

/** A page that the user may not see stays reachable, because it explains the denial. */
function PageLink({ path, title, isCurrent }) {
  const denial = useDenial(NEEDS[path]);
  return html`<a href=${to(path)} aria-current=${isCurrent ? 'page' : undefined} class=${denial ? 'denied' : undefined}
    title=${denial || undefined}>${title}</a>`;
}

/** Says so if roles have rights that no policy gave them. */
function AccessMode({ who }) {
  if (who.isStrict) return null;
  const audited = who.auditedRoles > 0 && `${count(who.auditedRoles, 'role is', 'roles are')} in audit mode. `;
  return html`<p class="access-mode">This cluster is not in strict mode: roles without a policy have default rights. ${audited}
    See <code>berth iam enforce</code>.</p>`;
}

function Frame({ who }) {
  const { page, rest, query } = usePlace();
  const [region, setRegion] = useState('');
  const [isMenuOpen, setMenuOpen] = useState(false);
  useEffect(() => {
    const look = () => document.hidden ? pause() : follow();
    look();
    document.addEventListener('visibilitychange', look);
    return () => { document.removeEventListener('visibilitychange', look); pause(); };
  }, [region]);
  const [Page, name, title] = PAGES[page] || BELOW[page] || [Lost, ''];
  const isBelow = page in BELOW;
  useEffect(() => {
    document.title = `${isBelow ? title ?? rest.at(-1)?.slice(0, 20) : name || 'Not found'} – Berth`;
  }, [location.hash]);
  const choose = event => {
    chooseRegion(event.target.value);
    setRegion(event.target.value);
  };
  const out = () => logout().finally(() => location.reload());
  return html`
    <a class="unseen" href="#main" onClick=${event => { event.preventDefault(); document.querySelector('main').focus(); }}>Skip to content</a>
    <header>
      <button class="menu" aria-expanded=${isMenuOpen} aria-controls="pages" onClick=${() => setMenuOpen(!isMenuOpen)}>Menu</button>
      <a class="brand" href="#/">Berth</a>
      <${Search} />
      ${who.regions.length > 1 && html`<select aria-label="Region" onChange=${choose}>
        ${who.regions.map(one => html`<option value=${one === who.region ? '' : one}>${one}</option>`)}</select>`}
      <${Life} />
      <details class="who"><summary>${who.name || (who.isAdministrator ? 'Administrator' : who.accessKeyId)}</summary><div>
        <p>${who.arn}</p>
        ${who.role ? html`<${Role} who=${who} />` : html`<p>Access key ${who.accessKeyId}</p>`}
        <p>${who.isAdministrator ? 'Administrator: you may do everything.' : 'You may do what your policies allow.'}</p>
        <p>Berth ${who.version}, ${who.region}</p><button onClick=${out}>Log out</button></div></details>
    </header>
    <nav id="pages" aria-label="Pages" class=${isMenuOpen ? 'open' : undefined} onClick=${() => setMenuOpen(false)}>
      ${Object.entries(MENU).map(([group, pages]) => html`<div role=${group ? 'group' : undefined} aria-label=${group || undefined}>
        ${group && html`<b aria-hidden="true">${group}</b>`}${Object.entries(pages).map(([path, [, title]]) => html`
        <${PageLink} key=${`${region} ${path}`} path=${path} title=${title} isCurrent=${path === page || (isBelow && path === name)} />`)}</div>`)}</nav>
    <main id="main" tabindex="-1"><${Careful} key=${`${region} ${page}/${rest.join('/')}`}>
      <${Page} path=${rest} query=${query} /><//>${!page && html`<${AccessMode} who=${who} />`}</main>`;
}

const Lost = () => html`<h1>Page not found</h1><p><a href="#/">Go to the overview</a></p>`;

function Login({ entered, refused }) {
  const [fault, setFault] = useState(refused);
  const id = useRef();
  const hasSso = useSso();
  useEffect(() => id.current.focus(), []);
  const submit = async event => {
    event.preventDefault();
    const [accessKeyId, secretAccessKey] = [...event.target.querySelectorAll('input')].map(element => element.value);
    await login({ accessKeyId, secretAccessKey }).then(entered, setFault);
  };
  return html`<main class="login"><form onSubmit=${submit}>
    <h1>Berth</h1>
    ${hasSso && html`<${SsoButton} failed=${setFault} />`}
    <label>Access key id <input ref=${id} autocomplete="username" required spellcheck=${false} /></label>
    <label>Secret access key <input type="password" autocomplete="current-password" required /></label>
    ${fault && html`<${Fault} fault=${fault} />`}
    <button class=${hasSso ? undefined : 'primary'}>Log in</button>
    <p class="quiet">Or log in from the CLI:</p><${Commands} commands=${['berth console']} />
  </form></main>`;
}

/** `berth console` opens the page with a token that is good once; it is not left in the address. */
async function enter() {
  const token = location.hash.match(/^#login=([\w.-]+)/)?.[1];
  const proof = token ? { token } : takeCallback();
  if (!proof) return { who: await session() };
  if (token) history.replaceState(null, '', location.pathname);
  return login(proof).then(who => ({ who }), async refused => ({ who: await session(), refused }));
}

function Console({ begun }) {
  const [who, setWho] = useState(begun.who);
  useEffect(() => onLoggedOut(() => setWho(null)), []);
  return who ? html`<${Frame} who=${who} />` : html`<${Login} entered=${setWho} refused=${begun.refused} />`;
}

// See boot.js.
document.documentElement.dataset.begun = '';
enter().catch(refused => ({ refused })).then(begun => render(html`<${Console} begun=${begun} />`, document.body));
