// Pages that are a list: the common frame, and controllers and events.

import { html, useEffect, useState } from './view.js';
import { call, listen, parts } from './api.js';
import { clusters, instances, namingHosts } from './cluster.js';
import { Age, Commands, Fault, Loaded, OFTEN_MS, Status, brief, short, to, useData } from './ui.js';
import { Table } from './table.js';

/** A page with one table. Its `buttons` and the `actions` of a row get the function that reloads it. */
export function List({ title, load, concerns, commands, buttons, actions, columns, period_ms = OFTEN_MS, ...table }) {
  const found = useData(load, [], concerns, period_ms);
  const shown = actions ? [...columns, { name: 'Actions', cell: row => actions(row, found.reload) }] : columns;
  return html`<div class="head"><h1>${title}</h1><span class="buttons">${buttons?.(found.reload)}</span></div>
    <${Loaded} from=${found}>${rows => html`<${Table} label=${title} rows=${rows} columns=${shown} ...${table} /><${Commands} commands=${commands} />`}<//>`;
}

export const Controllers = () => html`<${List} title="Controllers" load=${async () => (await call('admin.v1.Admin/ListControllers')).controllers}
  id=${row => row.controllerId} commands=${['berth controller list']} columns=${[
    { name: 'Address', by: row => row.address, cell: row => row.address },
    { name: 'State', cell: row => html`<${Status} of=${!row.reachable ? 'unreachable' : row.leader ? 'leader' : 'follower'} />` },
    { name: 'Voter', cell: row => row.voter ? 'yes' : 'not yet' },
    { name: 'Log entry', number: true, by: row => row.logIndex || 0, cell: row => row.logIndex?.toLocaleString('en') ?? '–' },
    { name: 'Version', by: row => row.version || '', cell: row => html`<span title=${row.commit}>${row.version || '–'}</span>` },
  ]} />`;

const whose = event => {
  if (event.service) return to('service', event.cluster, event.service);
  if (event.resourceKind === 'task') return to('task', event.cluster, short(event.resourceId));
  return event.resourceKind === 'container-instance' ? to('instances', { open: brief(event.resourceId) }) : undefined;
};

export function Events() {
  const [state, setState] = useState({ events: [] });
  useEffect(() => {
    const abort = new AbortController();
    const hostsLookedUp = clusters().then(found => Promise.all(found.map(one => instances(one.clusterName)))).catch(() => {});
    const read = async () => {
      const events = [];
      for await (const event of parts('admin.v1.Admin/WatchEvents', { sinceSeconds: 86400 }, abort.signal)) events.push(event);
      await hostsLookedUp;
      setState({ events: events.reverse().map(event => ({ ...event, message: namingHosts(event.message) })), isRead: true });
    };
    const look = () => read().catch(fault => abort.signal.aborted || setState(before => ({ ...before, fault })));
    look();
    const stop = listen(changes => (!changes || changes.some(change => change.kind === 'history')) && look());
    return () => { abort.abort(); stop(); };
  }, []);
  return html`<h1>Events</h1>${state.fault && html`<${Fault} fault=${state.fault} />`}
    ${!state.isRead && !state.fault && html`<p class="quiet" role="status">Loading…</p>`}
    ${state.isRead && html`<${Table} label="Events" rows=${state.events} id=${row => `${row.revision} ${row.resourceId} ${row.message}`} columns=${[
      { name: 'Time', cell: row => html`<${Age} of=${row.time} /> ago` },
      { name: 'Cluster', by: row => row.cluster, cell: row => row.cluster },
      { name: 'Resource', by: row => row.service || row.resourceId, cell: row => html`<a href=${whose(row)}>${row.service || namingHosts(short(row.resourceId)).replace(/^[0-9a-f]{32}$/, brief)}</a>` },
      { name: 'Message', cell: row => html`<span class="text">${row.message}</span>` },
    ]} />`}<${Commands} commands=${['berth events -f']} />`;
}
