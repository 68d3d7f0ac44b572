// Logs: of a task, or of all tasks of some services together, followed and searched.

import { html, useEffect, useLayoutEffect, useMemo, useRef, useState } from './view.js';
import { now } from './api.js';
import { Kept } from './archive.js';
import { Lines } from './lines.js';
import { everyService, reworded, tasksWithHooks } from './cluster.js';
import { Commands, Fault, Loaded, berth, brief, clusterOf, count, short, to, useData } from './ui.js';
import { useKept } from './table.js';

const TAIL = 500;
const SHOWN = 2000;
/** Nobody reads more at a time. It applies to the tasks that run, and again to those that have stopped. */
const MOST_TASKS = 50;
/** How far the clocks of a host and of the controllers are assumed to differ. */
const CLOCK_SKEW_SECONDS = 5;
/** A search reads its whole time range, so it waits for a pause in the typing. */
const TYPING_MS = 400;
/** The name of each time range in the address, its label, and its length in seconds. */
const RANGES = [['15m', 'Last 15 minutes', 900], ['1h', 'Last hour', 3600], ['24h', 'Last 24 hours', 86400], ['168h', 'Last 7 days', 604800],
  ['all', 'All that is stored'], ['between', 'Between two times']];
const USUAL_RANGE = RANGES[2];

/** The lines of `sources` that `filter` asks for, and what comes after them as long as `follow`. */
function useLines(cluster, sources, follow, filter) {
  const log = useMemo(() => new Lines(cluster, filter), [cluster, JSON.stringify(filter)]);
  const [state, setState] = useState({});
  useEffect(() => {
    const abort = new AbortController();
    let frame = 0;
    const update = change => abort.signal.aborted || setState(before => ({ ...before.log === log && before, log, ...change }));
    const show = () => {
      frame = 0;
      update({ lines: log.sorted(), faults: [...log.faults], isCut: log.isCut });
    };
    log.changed = () => { frame ||= setTimeout(show, 100); };
    const isFollowed = source => follow && !source.hasEnded;
    const read = async () => {
      while (!abort.signal.aborted) {
        const fault = await log.read(sources.filter(isFollowed), true, abort.signal).then(() => null, fault => fault);
        // A controller that is gone is not the end of the log.
        if (!fault || !(fault.isPassing ?? true)) return void update({ fault });
        await new Promise(then => setTimeout(then, 1000));
      }
    };
    read();
    log.readEnded(sources.filter(source => !isFollowed(source)), abort.signal).then(() => {
      show();
      update({ isRead: true });
    });
    return () => { abort.abort(); clearTimeout(frame); };
  }, [log, JSON.stringify(sources), follow]);
  return { lines: [], faults: [], ...state.log === log && state };
}

function Line({ line, origin, find }) {
  const at = find ? line.text.toLowerCase().indexOf(find) : -1;
  const [before, hit, after] = at < 0 ? [line.text, '', ''] : [line.text.slice(0, at), line.text.slice(at, at + find.length), line.text.slice(at + find.length)];
  const time = line.time && new Date(line.time * 1000);
  const day = time && time.toDateString() !== new Date().toDateString() && time.toDateString().slice(4, 11);
  return html`<li class=${line.isError ? 'stderr' : ''}>
    ${time && html`<time datetime=${time.toISOString()} title=${time.toISOString()}>${day}${time.toTimeString().slice(0, 8)} </time>`}
    ${origin && html`<span class="origin" title=${`Container ${line.container} of task ${line.taskId}`}>${origin} </span>`}
    <span class="said">${before}${hit && html`<mark>${hit}</mark>`}${after}</span></li>`;
}

/** Tells the lines apart by as little as is needed. */
function originsOf(lines) {
  const differ = (field, among) => among.some(line => line[field] !== among[0][field]);
  const hasTasks = differ('taskId', lines);
  const withSidecars = new Set([...new Set(lines.map(line => line.service))].filter(name => differ('container', lines.filter(line => line.service === name))));
  return line => [line.service, hasTasks && brief(line.taskId).slice(0, 6), withSidecars.has(line.service) && line.container]
    .filter(Boolean).join(' ');
}

/**
 * A log that goes on. It stays at its end until somebody scrolls up. It begins with the last lines of each container, and a search or an
 * `until` reads all since `since`. It begins anew with another `subject`. `children` are further controls.
 */
export function Log({ cluster, sources, subject, taskDefinition, follow = true, tail = TAIL, since, until, find = '', onFind, children }) {
  const [typed, setTyped] = useState(find);
  const [words, setWords] = useState(find);
  useEffect(() => {
    const timer = setTimeout(() => setWords(typed), TYPING_MS);
    return () => clearTimeout(timer);
  }, [typed]);
  const isFollowing = follow && !(until < now());
  const { lines, faults, fault, isRead, isCut } = useLines(cluster, sources, isFollowing, { tail: words || until ? undefined : tail, since, until, words, subject });
  const box = useRef();
  const isAtEnd = useRef(true);
  useLayoutEffect(() => {
    if (isAtEnd.current && box.current) box.current.scrollTop = box.current.scrollHeight;
  }, [lines]);
  const shown = lines.slice(-SHOWN);
  const originOf = originsOf(lines);
  const look = event => {
    const { scrollHeight, scrollTop, clientHeight } = event.target;
    isAtEnd.current = scrollHeight - scrollTop - clientHeight < 40;
  };
  const search = event => {
    setTyped(event.target.value);
    onFind?.(event.target.value);
  };
  const amount = count(lines.length, words ? 'matching line' : 'line');
  const status = [isCut || lines.length > SHOWN ? `The newest ${SHOWN.toLocaleString('en')} of ${isCut ? 'more than ' : ''}${amount}` : amount,
    !isRead && 'reading…', isFollowing && 'following'];
  return html`
    <p class="find"><input type="search" aria-label="Find in the log" placeholder="Find in the log…" value=${typed} onInput=${search} />
      ${children}<span class="quiet" role="status">${status.filter(Boolean).join(', ')}</span></p>
    ${fault && html`<${Fault} fault=${fault} />`}
    ${faults.slice(0, 3).map(text => html`<p class="quiet change">${text}</p>`)}
    <ol class="log" ref=${box} onScroll=${look} tabindex="0" aria-label="Log">
      ${shown.map(line => html`<${Line} key=${line.id} line=${line} find=${words.toLowerCase()} origin=${originOf(line)} />`)}
      ${isRead && !lines.length && html`<li class="quiet">${words ? 'No matching lines' : 'No log output'}${since || until ? ' in this time range' : ''}.</li>`}
    </ol>
    ${taskDefinition && html`<${Kept} taskDefinition=${taskDefinition} words=${words} />`}`;
}

/** The last words of a task that has ended, beside why it did. */
export function LastLines({ task }) {
  const kept = (task.containers || []).filter(one => one.lastLogLines?.length);
  return html`<ul class="ends">${(task.containers || []).map(one => html`<li><b>${one.name}</b>
      ${one.exitCode !== undefined && html` exited with ${one.exitCode}`} ${one.reason}</li>`)}</ul>
    <p>${reworded(task.stoppedReason)}</p>
    ${kept.length ? kept.map(one => html`<pre class="log" tabindex="0" aria-label=${`Last lines of ${one.name}`}>${one.lastLogLines.join('\n')}</pre>`)
      : html`<${Log} cluster=${clusterOf(task.taskArn)} sources=${[{ task: short(task.taskArn) }]} follow=${false} tail=${20} />`}`;
}

/** The tasks of a service that have run a container. */
async function tasksToRead(service) {
  const found = (await Promise.all(['RUNNING', 'STOPPED'].map(desiredStatus => tasksWithHooks(service, desiredStatus)))).flat();
  const hasRun = task => task.startedAt || task.containers?.some(one => one.lastStatus === 'RUNNING' || one.exitCode !== undefined);
  return found.filter(hasRun)
    .map(task => ({ task: short(task.taskArn), service: service.serviceName, createdAt: task.createdAt, stoppedAt: task.stoppedAt,
      hasEnded: task.lastStatus === 'STOPPED' || task.connectivity === 'DISCONNECTED' }));
}

/** The logs of services: those of their newest tasks in a time range, and what is stored of the tasks that the controllers have forgotten. */
async function sourcesOf(services, since, until) {
  const found = (await Promise.all(services.map(tasksToRead))).flat();
  const isInRange = source => !(source.stoppedAt + CLOCK_SKEW_SECONDS < since || source.createdAt - CLOCK_SKEW_SECONDS > until);
  const known = [...new Map(found.filter(isInRange).map(source => [source.task, source])).values()].sort((left, right) => right.createdAt - left.createdAt);
  const read = [false, true].flatMap(hasEnded => known.filter(source => source.hasEnded === hasEnded).slice(0, MOST_TASKS));
  return { sources: [...read, ...services.map(service => ({ service: service.serviceName, hasEnded: true }))], skipped: known.length - read.length };
}

/** The log of one or several services, merged by time. What is chosen stands in the address. */
export function ServiceLog({ cluster, services }) {
  const [find, setFind] = useKept('find');
  const [only, setOnly] = useKept('only');
  const [named, setRange] = useKept('since');
  const [from, setFrom] = useKept('from');
  const [end, setEnd] = useKept('until');
  const chosen = services.some(service => service.serviceName === only) ? services.filter(service => service.serviceName === only) : services;
  const names = chosen.map(service => service.serviceName);
  const [range, , seconds] = RANGES.find(([name]) => name === named) ?? USUAL_RANGE;
  const timeOf = text => Date.parse(text) / 1000 || undefined;
  const [since, until] = useMemo(() => range === 'between' ? [timeOf(from), timeOf(end)] : [seconds && now() - seconds], [range, from, end]);
  // The task of a release command has no service.
  const found = useData(async () => ({ ...await sourcesOf(chosen, since, until), names }), [cluster, names.join(), since, until],
    change => change.kind === 'task' && (!change.service || names.includes(change.service)));
  const moment = (label, value, set) => html`<label><span>${label}</span>
    <input type="datetime-local" step="1" value=${value} onChange=${event => set(event.target.value)} /></label>`;
  const span = [...seconds ? ['--since', range] : since ? ['--since', since] : [], ...until ? ['--until', until] : ['-f']];
  return html`<${Loaded} from=${found}>${({ sources, skipped, names }) => html`
    <${Log} subject=${names.join()} cluster=${cluster} sources=${sources} since=${since} until=${until} find=${find} onFind=${setFind}
      taskDefinition=${chosen.length === 1 && chosen[0].taskDefinition}>
      ${services.length > 1 && html`<label><span class="unseen">Service</span><select onChange=${event => setOnly(event.target.value)}>
        <option value="">All services</option>
        ${services.map(({ serviceName }) => html`<option selected=${serviceName === only}>${serviceName}</option>`)}</select></label>`}
      <label><span class="unseen">Time range</span><select onChange=${event => setRange(event.target.value)}>
        ${RANGES.map(([name, label]) => html`<option value=${name} selected=${name === range}>${label}</option>`)}</select></label>
      ${range === 'between' && [moment('From', from, setFrom), moment('Until', end, setEnd)]}<//>
    ${skipped > 0 && html`<p class="quiet">The logs of ${count(skipped, 'older task')} are left out. The command below reads them all.</p>`}
    <${Commands} commands=${[names.length > 0 && berth(cluster, 'logs', ...span, ...names.map(name => `service/${name}`))]} />`}<//>`;
}

export function LogsPage({ path: [cluster], query }) {
  const all = useData(everyService, [], change => change.kind === 'service');
  const isChosen = service => service.serviceName === query.service && clusterOf(service.serviceArn) === cluster;
  const choose = event => { location.hash = event.target.value; };
  return html`<h1>${query.service ? `Logs of ${query.service}` : 'Logs'}</h1>
    <${Loaded} from=${all}>${services => html`<label>Service <select onChange=${choose}>
      <option value="#/logs">Choose one</option>
      ${services.map(service => html`<option value=${to('logs', clusterOf(service.serviceArn), { service: service.serviceName })}
        selected=${isChosen(service)}>${clusterOf(service.serviceArn)}/${service.serviceName}</option>`)}
    </select></label>
    ${services.some(isChosen) && html`<${ServiceLog} key=${`${cluster}/${query.service}`} cluster=${cluster} services=${services.filter(isChosen)} />`}`}<//>`;
}
