// Why a task has no place, or has the one that it has: what every instance says.

import { html } from './view.js';
import { call } from './api.js';
import { namingHosts, withHostNames } from './cluster.js';
import { HostLink } from './host-status.js';
import { Commands, Loaded, Status, berth, count, useData } from './ui.js';
import { Table } from './table.js';

/** `subject` is `{ task }` or `{ service }`. */
export function Explain({ cluster, subject }) {
  const answer = useData(async () => {
    const explained = await call('scheduler.v1.Scheduler/Explain', { cluster, ...subject });
    return { ...explained, verdicts: await withHostNames(cluster, explained.verdicts ?? [], verdict => verdict.containerInstanceArn) };
  }, [cluster, JSON.stringify(subject)], change => change.kind === 'instance' || change.kind === 'task');
  const [kind, name] = Object.entries(subject)[0];
  return html`<section aria-label="Placement explanation"><${Loaded} from=${answer}>${explained => html`
    <p>${namingHosts(explained.summary)}</p>
    ${explained.groups?.length > 0 && html`<ul class="tags">${explained.groups.map(group => html`
      <li><b>${count(group.instances, 'instance')}</b> ${group.reason}</li>`)}</ul>`}
    ${explained.queue && html`<p>${explained.queue.before || 0} ahead of it in the queue, ${explained.queue.waiting || 0} waiting.</p>`}
    <${Table} label="Instances" rows=${explained.verdicts} id=${row => row.containerInstanceArn} columns=${[
      { name: 'Host', by: row => row.hostName, cell: row => html`<${HostLink} id=${row.containerInstanceArn} name=${row.hostName} />` },
      { name: 'Zone', by: row => row.availabilityZone, cell: row => row.availabilityZone },
      { name: 'Result', by: row => row.reasons?.length || 0, cell: row => row.reasons?.length
        ? html`<${Status} of="no capacity" /> ${row.reasons.map(reason => reason.detail || reason.reason).join('; ')}`
        : html`<${Status} of="OK" /> has capacity` },
    ]} />
    <${Commands} commands=${[berth(cluster, kind, 'explain', name)]} />`}<//></section>`;
}
