// The controllers' list of conditions, as rows of the start page.
import { html } from './view.js';
import { call, regionName } from './api.js';
import { reworded, titleOf } from './cluster.js';
import { Age, brief, to } from './ui.js';

/** @typedef {Record<string, any>} Condition */

/** @type {(condition: Condition) => Record<string, any>} */
function subjectOf({ id, kind, section, cluster, resource }) {
  // The id ends with CLUSTER/PROJECT, and a project's name may begin with `service/` or `copilot/`.
  const release = /^release-.*[:/]([^/:]+)\/((?:service|copilot)\/[^/]+)$/.exec(id) ?? /^release-.*[:/]([^/:]+)\/([^/]+)$/.exec(id);
  if (release) return { kind: 'Project', name: titleOf(release[2]), href: to('project', release[1], release[2]) };
  if (/^(service|deployment|domain|replicas)-/.test(kind)) return { kind: 'Service', name: resource, href: to('service', cluster, resource), explain: { service: resource } };
  if (/^(host-|reboot)/.test(kind)) return { kind: 'Host', name: brief(resource), href: to('instances', { open: brief(resource) }) };
  if (kind === 'no-spare-room') return { kind: 'Host', name: brief(resource), href: to('fleet', { cluster, host: brief(resource) }) };
  if (kind === 'task-waiting') return { kind: 'Task', name: brief(resource), href: to('task', cluster, resource), explain: { task: resource } };
  const [noun, href] = {
    'capacity-group': ['Group', to('group', resource)],
    'stack-failed': ['Stack', to('stack', resource)],
    'schedule-failed': ['Schedule', to('schedule', resource)],
    'rule-failing': ['Rule', to('schedules')],
    alarm: ['Alarm', to('alarms')],
  }[kind] ?? (cluster && /^(volume-|backup$|kept-copy$)/.test(kind) ? ['Volume', to('volumes')] : ['', section === 'controllers' ? to('controllers') : undefined]);
  return { kind: noun, name: resource || section, href };
}

/** @type {() => Promise<Record<string, any>[]>} */
export async function conditions() {
  const listed = await call('admin.v1.Conditions/ListConditions');
  return (listed.conditions ?? []).map(condition => ({
    id: condition.id, state: condition.severity, cluster: condition.cluster, what: reworded(condition.cause),
    why: html`${condition.causedBy ? `Caused by ${condition.causedBy}` : `Cure: ${reworded(condition.cure)}`}.
      <small>${condition.id}${condition.cluster && ` in cluster ${condition.cluster}`}, for <${Age} of=${condition.since} />${condition.silencedUntil && ', silenced'}</small>`,
    ...subjectOf(condition),
    // The console's pages show the chosen region.
    ...condition.region === regionName() ? {} : { href: undefined, explain: undefined },
  }));
}
