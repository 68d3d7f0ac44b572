// Running a task once, and the fields that it shares with a schedule.

import { html } from './view.js';
import { call, unlessDenied } from './api.js';
import { clusters, families } from './cluster.js';
import { Choice, Fields, useForm } from './forms.js';
import { NO_NETWORKS, NetworkFields, awsvpcOf, networkDefaults, networks, useDefinition } from './network.js';
import { Action, aws, berth, short, to, useData } from './ui.js';

const RUN = 'ecs.v1.Tasks/RunTask';

/** A form that chooses a cluster, a task definition and its network. `defaults` are those of its other fields. */
export function useTaskForm(taskDefinition, defaults = {}) {
  const found = useData(() => Promise.all([clusters(), families().catch(unlessDenied([])), networks()]), [],
    change => ['cluster', 'taskDefinition', 'securityGroup', 'vpc'].includes(change.kind));
  const [known, names, network] = found.data ?? [[], [], NO_NETWORKS];
  const cluster = (known.find(one => one.clusterName === 'default') ?? known[0])?.clusterName;
  const [form, bind, reset] = useForm(edits => ({ cluster, taskDefinition: taskDefinition ?? names[0], ...networkDefaults(network, edits, false), ...defaults }));
  const definition = useDefinition(form.taskDefinition);
  const fields = html`
    <${Choice} label="Cluster" required options=${known.map(one => one.clusterName)} ...${bind('cluster')} />
    ${!taskDefinition && html`<${Choice} label="Task definition" required options=${names} ...${bind('taskDefinition')}
      hint=${names.length ? definition.summary : 'Register a task definition first'} />`}
    ${definition.isAwsvpc && html`<${NetworkFields} network=${network} form=${form} bind=${bind} />`}`;
  return { form, bind, reset, fields, definition, clusters: known };
}

/** Without a `taskDefinition`, the dialog offers all families. */
export function RunTask({ taskDefinition = undefined }) {
  const { form, fields, definition, clusters: known } = useTaskForm(taskDefinition);
  const request = { cluster: form.cluster, taskDefinition: form.taskDefinition, ...definition.isAwsvpc && { networkConfiguration: { awsvpcConfiguration: awsvpcOf(form) } } };
  const run = async () => {
    const { tasks, failures } = await call(RUN, request);
    if (!tasks.length) throw new Error(failures.map(failure => [failure.reason, failure.detail].filter(Boolean).join(': ')).join(', '));
    return tasks[0];
  };
  const network = definition.isAwsvpc ? [...form.subnets.flatMap(id => ['--subnet', id]), ...awsvpcOf(form).securityGroups.flatMap(id => ['--security-group', id])] : [];
  return html`<${Action} name="Run" to=${taskDefinition ? `a task of ${taskDefinition}` : 'a task'} label=${taskDefinition ? 'Run' : 'Run task'} act=${run}
    needs=${[RUN, ...known.map(one => ({ cluster: one.clusterName, taskDefinition: form.taskDefinition }))]}
    done=${task => { location.hash = to('task', form.cluster, short(task.taskArn)); }}
    commands=${[berth(form.cluster, 'run', form.taskDefinition ?? 'FAMILY', ...network), aws('ecs', 'RunTask', request)]}>
    <${Fields}>${fields}<//><//>`;
}
