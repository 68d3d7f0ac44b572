// The fleet as a picture: hosts by zone, each filled with its tasks to scale, now or without a host or a zone.

import { html, useEffect, useState } from './view.js';
import { call } from './api.js';
import { clusters, instances, load, room, zoneOf } from './cluster.js';
import { hostState } from './host-status.js';
import { Loaded, OFTEN_MS, Status, amount, brief, count, short, to, useData } from './ui.js';
import { Forecast, idOf, outcome, read } from './what-if.js';

/** With more hosts, each is a bar without labels. */
const MOST_LARGE = 12;
/** No host is drawn smaller than this share of the largest. */
const SMALLEST = 0.15;
const UNITS = { memory: 'Memory', cpu: 'CPU' };
const ARROWS = { ArrowLeft: -1, ArrowUp: -1, ArrowRight: 1, ArrowDown: 1 };

const byName = new Intl.Collator('en', { numeric: true }).compare;
const total = (parts, unit) => parts.reduce((sum, part) => sum + part[unit], 0);
const concerns = change => ['instance', 'task', 'service'].includes(change.kind);
/** A service has the same colour on every host. Red is left for tasks that stay down. */
const hue = name => 60 + [...name].reduce((sum, letter) => (sum * 31 + letter.charCodeAt(0) * 97) % 251, 0);

async function hostsOf(cluster) {
  const [found, { tasks = [] }] = await Promise.all([instances(cluster), load(cluster)]);
  const hosts = new Map(found.map(host => [idOf(host), {
    id: idOf(host), name: host.ec2InstanceId || brief(idOf(host)), zone: zoneOf(host), state: hostState(host), ...room(host), tasks: [], other: {},
  }]));
  for (const { containerInstanceId, taskId, service = '', reservedCpuUnits = 0, reservedMemoryMib = 0 } of tasks) {
    hosts.get(containerInstanceId)?.tasks.push({ id: taskId, service, cpu: reservedCpuUnits, memory: reservedMemoryMib });
  }
  for (const host of hosts.values()) {
    host.tasks.sort((left, right) => right.memory - left.memory || byName(left.service, right.service));
    // Tasks that start or stop, and those of other clusters, hold room too.
    host.other = { cpu: Math.max(0, host.reservedCpu - total(host.tasks, 'cpu')), memory: Math.max(0, host.reservedMemory - total(host.tasks, 'memory')) };
  }
  return [...hosts.values()].sort((left, right) => byName(left.name, right.name));
}

export function Fleet({ query }) {
  const known = useData(clusters, [], change => change.kind === 'cluster');
  // A choice only replaces the address, because following a link would move the focus and scroll to the top.
  const [chosen, setChosen] = useState(query);
  useEffect(() => setChosen(query), [query]);
  const choose = change => {
    const next = { ...chosen, ...change };
    history.replaceState(null, '', to('fleet', next));
    setChosen(next);
  };
  const names = (known.data ?? []).map(one => one.clusterName);
  const cluster = chosen.cluster ?? known.data?.find(one => one.registeredContainerInstancesCount)?.clusterName ?? names[0];
  const unit = chosen.by === 'cpu' ? 'cpu' : 'memory';
  return html`<div class="head"><h1>Fleet</h1>
    ${names.length > 1 && html`<select aria-label="Cluster" value=${cluster} onChange=${event => choose({ cluster: event.target.value, host: '', zone: '' })}>
      ${names.map(name => html`<option value=${name}>${name}</option>`)}</select>`}
    <span class="ranges" role="group" aria-label="Reservations to draw">${Object.entries(UNITS).map(([by, title]) => html`
      <button aria-pressed=${by === unit} onClick=${() => choose({ by })}>${title}</button>`)}</span></div>
    <${Loaded} from=${known}>${() => cluster ? html`<${Picture} key=${cluster} cluster=${cluster} unit=${unit} chosen=${chosen} choose=${choose} />` : html`<${Empty} />`}<//>`;
}

const Empty = () => html`<p>No hosts. Add one on <a href=${to('instances')}>Instances</a>.</p>`;

/** The forecast for a host or a zone. The answer to an earlier question is never returned. */
function useForecast(cluster, host, zone) {
  const question = host ? { containerInstances: [host.id] } : zone ? { availabilityZone: zone } : null;
  const key = JSON.stringify(question);
  const ask = () => call('scheduler.v1.Forecasts/WhatIf', { cluster, ...question }).then(answer => ({ key, data: read(answer) }), fault => ({ key, fault }));
  const { data } = useData(async () => question && ask(), [key], concerns, OFTEN_MS);
  return data?.key === key ? data : {};
}

function Picture({ cluster, unit, chosen, choose }) {
  const found = useData(() => hostsOf(cluster), [], concerns, OFTEN_MS);
  const host = chosen.host ? found.data?.find(one => one.id.startsWith(short(chosen.host))) : undefined;
  const forecast = useForecast(cluster, host, chosen.zone);
  const select = (what = {}) => choose({ cluster, host: '', zone: '', ...what });
  const close = () => {
    /** @type {HTMLElement} */ (document.querySelector('.zones [aria-pressed=true]'))?.focus();
    select();
  };
  return html`<${Loaded} from=${found}>${hosts => {
    if (!hosts.length) return html`<${Empty} />`;
    const zones = [...new Set(hosts.map(one => one.zone))].sort(byName);
    const shared = { unit, select, selected: host, largest: Math.max(1, ...hosts.map(one => one[unit])), answer: forecast.data };
    return html`<div class="fleet" onKeyDown=${event => event.key === 'Escape' && close()}>
      <div><div class=${hosts.length > MOST_LARGE ? 'zones many' : 'zones few'}>${zones.map(zone => html`
        <${Zone} key=${zone} name=${zone} hosts=${hosts.filter(one => one.zone === zone)} isOnly=${zones.length === 1} isSelected=${!host && zone === chosen.zone} ...${shared} />`)}</div>
        <p class="legend quiet"><span><i class="block"></i> A task's reservation</span><span><i class="block arrives"></i> Would start here</span>
          <span><i class="block down"></i> Would stay down</span><span><i class="block other"></i> Starting, stopping or of another cluster</span></p></div>
      <${Forecast} cluster=${cluster} host=${host} zone=${chosen.zone} from=${forecast} close=${close} /></div>`;
  }}<//>`;
}

/** The hosts of a zone are one stop of the Tab key, and the arrow keys move between them. */
function Zone({ name, hosts, isOnly, isSelected, selected, select, ...drawing }) {
  const [focused, setFocused] = useState(selected?.id);
  const stop = hosts.find(host => host.id === focused) ?? hosts[0];
  const move = event => {
    if (!ARROWS[event.key] || event.altKey) return;
    event.preventDefault();
    const buttons = [...event.currentTarget.children];
    const columns = /Up|Down/.test(event.key) ? buttons.filter(one => one.offsetTop === buttons[0].offsetTop).length : 1;
    buttons[buttons.indexOf(event.target) + ARROWS[event.key] * columns]?.focus();
  };
  return html`<section><div class="head"><h2>Zone ${name}</h2>
    ${!isOnly && html`<button aria-pressed=${isSelected} aria-label=${`Select zone ${name}`} onClick=${() => select(isSelected ? {} : { zone: name })}>Select</button>`}</div>
    <p class="quiet">${count(hosts.length, 'host')}, ${amount(total(hosts, drawing.unit), drawing.unit)}</p>
    <div class="hosts" role="toolbar" aria-label=${`Hosts of zone ${name}`} onKeyDown=${move}>${hosts.map(host => html`
      <${Host} key=${host.id} host=${host} ...${drawing} aria-pressed=${host === selected} tabindex=${host === stop ? 0 : -1}
        onFocus=${() => setFocused(host.id)} onClick=${() => select(host === selected ? {} : { host: brief(host.id) })} />`)}</div></section>`;
}

function Host({ host, unit, largest, answer, ...button }) {
  const { tasks, other, isLost, isOverloaded, changes } = outcome(host, answer);
  const reserved = total([other, ...tasks], unit);
  const figures = `${amount(reserved, unit)} of ${amount(host[unit], unit)}`;
  const notes = [isLost && 'left out', ...changes, isOverloaded && 'out of memory'].filter(Boolean);
  const said = `${host.name}: ${[host.state.toLowerCase(), count(tasks.length, 'task'), `${figures} reserved`, ...notes].join(', ')}`;
  const kind = isLost ? 'lost' : isOverloaded ? 'overloaded' : changes.length ? 'changed' : answer ? 'same' : '';
  const block = ({ service, mark = '', fate = '', ...size }) => size[unit] > 0 && html`
    <span class=${`block ${mark}`} style=${{ flexBasis: `${100 * size[unit] / host[unit]}%`, '--hue': String(hue(service)) }}
      title=${`${service || 'One-off task'}, ${amount(size[unit], unit)} ${fate}`}><span>${service || 'one-off task'}</span>${fate && html`<b>${fate}</b>`}</span>`;
  return html`<button class=${`host ${kind}`} title=${said} ...${button}>
    <span class="name"><b>${host.name}</b><small>${isLost ? 'left out' : `${Math.round(100 * reserved / (host[unit] || 1))} %`}</small></span>
    <span class="scale"><span class="room" style=${{ flexBasis: `${100 * Math.max(SMALLEST, host[unit] / largest)}%` }}>
      ${block({ ...other, service: 'other tasks', mark: 'other' })}${tasks.map(block)}</span></span>
    <small class="figures">${figures}</small><small class="figures">${changes.join(', ') || count(tasks.length, 'task')}</small>
    ${isOverloaded && html`<small class="bad">▲ out of memory</small>`}
    ${host.state !== 'ACTIVE' && html`<small><${Status} of=${host.state} /></small>`}</button>`;
}
