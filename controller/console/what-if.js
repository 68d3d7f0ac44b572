// The scheduler's answer to "what if this host were lost?", in words and as changes to the picture of the fleet.

import { html } from './view.js';
import { HostLink } from './host-status.js';
import { Commands, Loaded, amount, berth, brief, count, short, to } from './ui.js';

const CAUSES = { ROOM: 'Room', PRIORITY: 'Priority', VOLUME: 'Volume', CONSTRAINT: 'Constraint', QUOTA: 'Quota', DEPLOYMENT: 'Deployment', QUORUM: 'Quorum', PARTITION: 'Partition', IMAGE: 'Image', SECRET: 'Secret' };

export const idOf = host => short(host?.containerInstanceArn);
const nameOf = host => host?.hostName || brief(idOf(host));

/** Fills in what the response leaves out, and lists the steps of each host. */
export function read({ steps = [], shortfalls = [], without = [], overloads = [], ...rest }) {
  const plain = steps.map(step => ({ service: '', ...step, action: step.action.replace('FORECAST_ACTION_', '') }));
  const byHost = new Map();
  for (const step of plain) {
    for (const id of new Set([idOf(step.from), idOf(step.to)])) byHost.set(id, [...byHost.get(id) ?? [], step]);
  }
  return { ...rest, steps: plain, shortfalls, overloads, byHost, lost: new Set(without.map(idOf)) };
}

/** What a host would hold. One that is left out keeps its tasks, each with its fate. */
export function outcome(host, answer) {
  const steps = answer?.byHost.get(host.id) ?? [];
  const [tasks, other] = [[...host.tasks], { ...host.other }];
  if (answer?.lost.has(host.id)) return { tasks: tasks.map(task => ({ ...task, ...fateOf(task, steps, answer) })), other, isLost: true, changes: [] };
  const counts = { new: 0, moved: 0, stopped: 0 };
  for (const { action, service, taskArn, from, to, cpuUnits: cpu = 0, memoryMib: memory = 0 } of steps) {
    if (idOf(from) === host.id && ['MOVE', 'STOP'].includes(action)) {
      const at = tasks.findLastIndex(task => taskArn ? task.id === short(taskArn) : task.service === service);
      if (at >= 0) tasks.splice(at, 1);
      else Object.assign(other, { cpu: Math.max(0, other.cpu - cpu), memory: Math.max(0, other.memory - memory) });
      counts[action === 'MOVE' ? 'moved' : 'stopped']++;
    }
    if (idOf(to) === host.id) {
      tasks.push({ id: short(taskArn), service, cpu, memory, mark: 'arrives', fate: 'new' });
      counts.new++;
    }
  }
  const changes = Object.entries(counts).filter(([, number]) => number).map(([what, number]) => `${number} ${what}`);
  return { tasks, other, changes, isOverloaded: answer?.overloads.some(one => idOf(one.host) === host.id) };
}

function fateOf(task, steps, answer) {
  const step = steps.findLast(one => short(one.taskArn) === task.id);
  if (step?.to) return { mark: 'leaves', fate: `→ ${nameOf(step.to)}` };
  if (step?.action === 'NEW_MACHINE') return { mark: 'leaves', fate: '→ new host' };
  return answer.shortfalls.some(one => one.service === task.service) ? { mark: 'down', fate: 'down' } : { mark: 'leaves', fate: 'ends' };
}

const inWords = ({ action, from, to, neededBy }) => ({
  START: `starts on ${nameOf(to)}`,
  MOVE: `moves from ${nameOf(from)} to ${nameOf(to)}`,
  STOP: `stops on ${nameOf(from)}`,
  NEW_MACHINE: 'waits for a new machine',
  END: `ends with ${nameOf(from)}`,
}[action] ?? action) + (neededBy ? `, for ${neededBy}` : '');

/** The items that have the same text, as pairs of that text and the items. */
function alike(items, text) {
  const groups = new Map();
  for (const item of items) groups.set(text(item), [...groups.get(text(item)) ?? [], item]);
  return [...groups];
}

export function Forecast({ cluster, host, zone, from, close }) {
  const isOpen = Boolean(host || zone);
  return html`<aside class=${isOpen ? 'forecast open' : 'forecast'} aria-label="What if">
    <div class="head"><h2>${host ? html`Without <${HostLink} id=${host.id} name=${host.name} />` : zone ? `Without zone ${zone}` : 'What if a host is lost?'}</h2>
      ${isOpen && html`<button onClick=${close}>Close</button>`}</div>
    <div role="status">${from.data && html`
      <p class=${from.data.survives ? 'good' : 'bad'}><b>${from.data.survives ? '● Survives' : '▲ Does not survive'}</b></p><p>${from.data.summary}</p>`}</div>
    ${isOpen ? html`<${Loaded} from=${from}>${answer => html`<${Answer} cluster=${cluster} ...${answer} />`}<//>`
      : html`<p>Select a host to see where its tasks would go, and what would stay down. This changes nothing.</p>`}
    <${Commands} commands=${[berth(cluster, 'what-if', ...host ? [brief(host.id)] : zone ? ['--zone', zone] : [])]} /></aside>`;
}

function Answer({ cluster, shortfalls, overloads, cure, steps }) {
  // A service of another cluster has a description in place of a name.
  const link = service => /^[\w-]+$/.test(service) ? html`<a href=${to('service', cluster, service)}>${service}</a>` : service;
  const list = (title, items) => items.length > 0 && html`<h3>${title}</h3><ul aria-label=${title}>${items.map(item => html`<li>${item}</li>`)}</ul>`;
  const cause = one => [CAUSES[one.cause?.replace('SHORTFALL_CAUSE_', '')], one.detail].filter(Boolean).join(': ');
  const size = ({ memoryMib = 0, cpuUnits, gpus }) => [`${memoryMib} MiB`, cpuUnits && amount(cpuUnits, 'cpu'), gpus && count(gpus, 'GPU')].filter(Boolean).join(', ');
  return html`
    ${list('Would stay down', alike(shortfalls, cause).map(([why, services]) => html`${services.map(one => html`
      <div>${link(one.service)} lacks ${one.missingCount} of ${count(one.desiredCount ?? 0, 'task')}</div>`)}<small>${why}</small>`))}
    ${list('Would run out of memory', overloads.map(one => `${nameOf(one.host)}: its tasks would use ${amount(one.usedMib)} of ${amount(one.memoryMib)}`))}
    ${cure && html`<h3>Smallest host to add</h3><p>${size(cure)} for tasks. Its system needs more.</p>`}
    ${list('Where tasks would go', alike(steps, step => `${step.service} ${inWords(step)}`).map(([, [step, ...more]]) => html`
      <b>${step.service || 'A one-off task'}</b> ${inWords(step)}${more.length > 0 && ` (${more.length + 1} tasks)`}`))}`;
}
