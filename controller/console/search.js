// `/` finds anything by its name, wherever somebody is.

import { html, useLayoutEffect, useRef, useState } from './view.js';
import { clusters, families, instances, load, services } from './cluster.js';
import { releasedProjects } from './projects.js';
import { jobsOf } from './schedules.js';
import { visibleStacks } from './stacks.js';
import { brief, clusterOf, short, to } from './ui.js';

const MOST = 12;
const FRESH_MS = 10000;
let known = { at: 0, things: Promise.resolve([]) };

async function everything() {
  const orNone = promise => promise.catch(() => []);
  const found = await clusters();
  const each = load => Promise.all(found.map(cluster => orNone(load(cluster.clusterName)))).then(lists => lists.flat());
  const [allServices, hosts, tasks, names, allStacks, jobs] = await Promise.all([
    each(services), each(instances),
    each(async cluster => ((await load(cluster)).tasks || []).map(task => ({ ...task, cluster }))),
    orNone(families()), orNone(visibleStacks()), orNone(jobsOf(found)),
  ]);
  return [
    ...releasedProjects(allServices).map(({ name, cluster, href }) => ({ kind: 'Project', name, more: cluster, href })),
    ...allServices.map(one => ({ kind: 'Service', name: one.serviceName, more: clusterOf(one.serviceArn), href: to('service', clusterOf(one.serviceArn), one.serviceName) })),
    ...names.map(name => ({ kind: 'Task definition', name, href: to('definition', name) })),
    ...hosts.map(one => ({ kind: 'Instance', name: one.ec2InstanceId || brief(one.containerInstanceArn), more: short(one.containerInstanceArn),
      href: to('instances', { open: brief(one.containerInstanceArn) }) })),
    ...tasks.map(one => ({ kind: 'Task', name: brief(one.taskId), more: `${one.service || ''} ${one.taskId}`, href: to('task', one.cluster, one.taskId) })),
    ...allStacks.map(one => ({ kind: 'Stack', name: one.StackName, href: to('stack', one.StackName) })),
    ...jobs.map(one => ({ kind: 'Schedule', name: one.name, href: to('schedule', one.name) })),
    ...found.map(one => ({ kind: 'Cluster', name: one.clusterName, href: to('cluster', one.clusterName) })),
  ];
}

function things() {
  if (Date.now() - known.at > FRESH_MS) known = { at: Date.now(), things: everything() };
  return known.things;
}

export function Search() {
  const [words, setWords] = useState('');
  const [list, setList] = useState([]);
  const [at, setAt] = useState(0);
  const field = useRef();
  useLayoutEffect(() => {
    const pressed = event => {
      const isWriting = event.target.closest?.('input, textarea, select, dialog');
      if (event.key !== '/' || isWriting || event.ctrlKey || event.metaKey) return;
      event.preventDefault();
      field.current.focus();
    };
    addEventListener('keydown', pressed);
    return () => removeEventListener('keydown', pressed);
  }, []);
  const look = async event => {
    const typed = event.target.value;
    setWords(typed);
    setAt(0);
    const wanted = typed.toLowerCase().split(/\s+/).filter(Boolean);
    const all = wanted.length ? await things().catch(() => []) : [];
    if (field.current?.value !== typed) return;
    const matches = all.filter(thing => { const text = `${thing.kind} ${thing.name} ${thing.more}`.toLowerCase(); return wanted.every(word => text.includes(word)); });
    const rank = thing => thing.name.toLowerCase().startsWith(wanted[0]) ? 0 : 1;
    setList(matches.sort((left, right) => rank(left) - rank(right)).slice(0, MOST));
  };
  const leave = () => {
    setWords('');
    setList([]);
  };
  const go = thing => {
    leave();
    field.current.blur();
    location.hash = thing.href;
  };
  const pressed = event => {
    if (event.key === 'Escape') { leave(); field.current.blur(); }
    if (event.key === 'Enter' && list[at]) go(list[at]);
    if (!['ArrowDown', 'ArrowUp'].includes(event.key) || !list.length) return;
    event.preventDefault();
    setAt((at + (event.key === 'ArrowDown' ? 1 : list.length - 1)) % list.length);
  };
  const isOpen = list.length > 0;
  return html`<div class="search" role="search">
    <input ref=${field} type="search" role="combobox" aria-label="Search everything" aria-expanded=${isOpen} aria-controls="found" aria-autocomplete="list"
      aria-activedescendant=${isOpen ? `found-${at}` : undefined} placeholder="Search everything ( / )" value=${words}
      onInput=${look} onKeyDown=${pressed} onBlur=${() => setTimeout(leave, 200)} />
    <ul id="found" role="listbox" aria-label="Found" hidden=${!isOpen}>${list.map((thing, index) => html`
      <li id=${`found-${index}`} role="option" aria-selected=${index === at} onMouseDown=${event => { event.preventDefault(); go(thing); }}>
        <span class="quiet">${thing.kind}</span> ${thing.name} <span class="quiet">${thing.more?.slice(0, 40)}</span></li>`)}</ul></div>`;
}
