// Logs: of a task, or of all tasks of a service together, followed and searched.

import { html, useEffect, useLayoutEffect, useMemo, useRef, useState } from './view.js';
import { Kept } from './archive.js';
import { Lines } from './lines.js';
import { clusters, services, tasks } from './cluster.js';
import { Commands, Fault, Loaded, berth, brief, clusterOf, count, short, to, useData } from './ui.js';

const TAIL = 500;
const SHOWN = 2000;
/** Nobody reads more at a time. */
const MOST_TASKS = 50;

/** The lines of tasks, and what comes after them as long as `follow`. */
function useLines(cluster, ids, { follow, tail, container }) {
  const [state, setState] = useState({ lines: [], faults: [] });
  const log = useRef();
  const wanted = [...ids].sort().join();
  const subject = `${cluster} ${container}`;
  useEffect(() => { log.current = null; }, [subject]);
  useEffect(() => {
    const abort = new AbortController();
    let frame = 0;
    const show = () => {
      frame = 0;
      if (!abort.signal.aborted) setState({ lines: log.current.sorted(), faults: log.current.faults, isRead: true });
    };
    const later = () => { frame ||= setTimeout(show, 100); };
    log.current ||= new Lines(later);
    log.current.changed = later;
    const read = async () => {
      while (!abort.signal.aborted) {
        const failed = await log.current.read(cluster, wanted ? wanted.split(',') : [], { follow, tail, container, signal: abort.signal })
          .then(() => null, fault => fault);
        if (abort.signal.aborted) return;
        later();
        // A controller that is gone is not the end of the log.
        if (!failed || !follow || !(failed.isPassing ?? true)) return void (failed && setState(before => ({ ...before, fault: failed })));
        await new Promise(then => setTimeout(then, 1000));
      }
    };
    read();
    return () => { abort.abort(); clearTimeout(frame); };
  }, [wanted, subject, follow]);
  return state;
}

function Line({ line, origin, find }) {
  const at = find ? line.text.toLowerCase().indexOf(find) : -1;
  const [before, hit, after] = at < 0 ? [line.text, '', ''] : [line.text.slice(0, at), line.text.slice(at, at + find.length), line.text.slice(at + find.length)];
  const time = line.time && new Date(line.time * 1000);
  return html`<li class=${line.isError ? 'stderr' : ''}>
    ${time && html`<time datetime=${time.toISOString()} title=${time.toISOString()}>${time.toTimeString().slice(0, 8)}</time>`}
    ${origin && html`<span class="origin">${origin}</span>`}<span class="said">${before}${hit && html`<mark>${hit}</mark>`}${after}</span></li>`;
}

/** A log that goes on. It stays at its end until somebody scrolls up. What is looked for can be older, if the `taskDefinition` keeps its log. */
export function Log({ cluster, ids, taskDefinition, container = '', follow = true, tail = TAIL, find, onFind }) {
  const { lines, faults, fault, isRead } = useLines(cluster, ids, { follow, tail, container });
  const [words, setWords] = useState(find || '');
  const box = useRef();
  const isAtEnd = useRef(true);
  const wanted = words.toLowerCase();
  const found = useMemo(() => wanted ? lines.filter(line => line.text.toLowerCase().includes(wanted)) : lines, [lines, wanted]);
  useLayoutEffect(() => {
    if (isAtEnd.current && box.current) box.current.scrollTop = box.current.scrollHeight;
  }, [found]);
  const isMany = ids.length > 1 || new Set(lines.map(line => line.container)).size > 1;
  const look = event => {
    const { scrollHeight, scrollTop, clientHeight } = event.target;
    isAtEnd.current = scrollHeight - scrollTop - clientHeight < 40;
  };
  const search = event => {
    setWords(event.target.value);
    onFind?.(event.target.value);
  };
  return html`
    <p class="find"><input type="search" aria-label="Find in the log" placeholder="Find in the log…" value=${words} onInput=${search} />
      <span class="quiet" role="status">${wanted ? `${found.length.toLocaleString('en')} of ` : ''}${count(lines.length, 'line')}
        ${follow ? ', following' : ''}</span></p>
    ${fault && html`<${Fault} fault=${fault} />`}
    ${[...new Set(faults)].slice(0, 3).map(text => html`<p class="quiet">${text}</p>`)}
    <ol class="log" ref=${box} onScroll=${look} tabindex="0" aria-label="Log">
      ${found.slice(-SHOWN).map(line => html`<${Line} key=${line.id} line=${line} find=${wanted}
        origin=${isMany && `${brief(line.taskId)}/${line.container}`} />`)}
      ${isRead && !found.length && html`<li class="quiet">${lines.length ? 'No matching lines.' : 'No log output.'}</li>`}
    </ol>
    ${taskDefinition && html`<${Kept} taskDefinition=${taskDefinition} words=${words} />`}`;
}

/** The last words of a task that has ended, beside why it did. */
export function LastLines({ task }) {
  const kept = (task.containers || []).filter(one => one.lastLogLines?.length);
  return html`<ul class="ends">${(task.containers || []).map(one => html`<li><b>${one.name}</b>
      ${one.exitCode !== undefined && html` exited with ${one.exitCode}`} ${one.reason}</li>`)}</ul>
    <p>${task.stoppedReason}</p>
    ${kept.length ? kept.map(one => html`<pre class="log" tabindex="0" aria-label=${`Last lines of ${one.name}`}>${one.lastLogLines.join('\n')}</pre>`)
      : html`<${Log} cluster=${clusterOf(task.taskArn)} ids=${[short(task.taskArn)]} follow=${false} tail=${20} />`}`;
}

/** Of the tasks that run; when none does, of those that did, for they tell why. */
async function tasksToRead(cluster, serviceName) {
  const running = (await tasks(cluster, { serviceName }, 1)).filter(task => task.startedAt);
  return (running.length ? running : await tasks(cluster, { serviceName, desiredStatus: 'STOPPED' }, 1)).slice(0, MOST_TASKS);
}

export function ServiceLog({ cluster, name, find, onFind }) {
  const found = useData(() => tasksToRead(cluster, name), [cluster, name], change => change.kind === 'task' && change.service === name);
  return html`<${Loaded} from=${found}>${tasks => html`
    ${tasks.length === MOST_TASKS && html`<p class="quiet">Showing the logs of ${MOST_TASKS} tasks. See a task's page for the others.</p>`}
    <${Log} cluster=${cluster} ids=${tasks.map(task => short(task.taskArn))} taskDefinition=${tasks[0]?.taskDefinitionArn} find=${find} onFind=${onFind} />
    <${Commands} commands=${[berth(cluster, 'logs', '-f', `service/${name}`)]} />`}<//>`;
}

const everyService = async () => (await Promise.all((await clusters()).map(cluster => services(cluster.clusterName)))).flat();

export function LogsPage({ path: [cluster], query }) {
  const all = useData(everyService, [], change => change.kind === 'service');
  const keep = find => history.replaceState(null, '', to('logs', cluster, { ...query, find }));
  const choose = event => { location.hash = event.target.value; };
  return html`<h1>${query.service ? `Logs of ${query.service}` : 'Logs'}</h1>
    <${Loaded} from=${all}>${services => html`<label>Service <select onChange=${choose}>
      <option value="#/logs">Choose one</option>
      ${services.map(({ serviceArn, serviceName }) => html`<option value=${to('logs', clusterOf(serviceArn), { service: serviceName })}
        selected=${serviceName === query.service && clusterOf(serviceArn) === cluster}>${clusterOf(serviceArn)}/${serviceName}</option>`)}
    </select></label>`}<//>
    ${query.service && html`<${ServiceLog} key=${`${cluster}/${query.service}`} cluster=${cluster} name=${query.service} find=${query.find} onFind=${keep} />`}`;
}
