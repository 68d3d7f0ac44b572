// Tasks: what runs where with what it uses, and one with its containers, its log and a shell.

import { html } from './view.js';
import { call } from './api.js';
import { clusters, exitCodes, instanceOf, isFailure, load, serviceOf, tasks, whyStopped, withHostNames } from './cluster.js';
import { StopTask } from './actions.js';
import { Explain } from './explain.js';
import { HostLink } from './host-status.js';
import { LastLines, Log } from './logs.js';
import { READINESS_MS, TaskState, isReady, withOwnReadiness } from './readiness.js';
import { RunTask } from './run.js';
import { Stopped } from './start.js';
import { Age, Commands, LinkButton, Loaded, OFTEN_MS, Status, Usage, amount, berth, brief, clusterOf, duration, short, to, useData, useDenial } from './ui.js';
import { Table } from './table.js';

const isTask = change => change.kind === 'task';

/** A user who may not see the load of the cluster gets the tasks that it may describe, without usage. */
async function runningIn(cluster) {
  const { tasks: lines = [], isDenied } = await load(cluster);
  if (!isDenied) return withHostNames(cluster, lines, line => line.containerInstanceId);
  return (await tasks(cluster, {})).filter(task => task.lastStatus === 'RUNNING')
    .map(task => ({ taskId: short(task.taskArn), service: serviceOf(task), containerInstanceId: short(instanceOf(task)), hostName: task.hostName }));
}

/** Every running task is one short line of an answer, however many there are; the few others are asked for by themselves. */
async function everything() {
  const found = (await clusters()).map(cluster => cluster.clusterName);
  const running = found.map(async cluster => (await runningIn(cluster)).map(task => ({ ...task, cluster })));
  const stopped = found.map(cluster => tasks(cluster, { desiredStatus: 'STOPPED' }, 3));
  const [lists, ended] = await Promise.all([Promise.all(running), Promise.all(stopped)]);
  return { running: lists.flat(), failed: ended.flat().filter(isFailure) };
}

export function Tasks() {
  const found = useData(everything, [], isTask, OFTEN_MS);
  return html`<div class="head"><h1>Tasks</h1><span class="buttons"><${RunTask} /></span></div><${Loaded} from=${found}>${({ running, failed }) => html`
    <${Table} label="Running tasks" rows=${running} id=${row => row.taskId} empty="No running tasks." columns=${[
      { name: 'Task', cell: row => html`<a href=${to('task', row.cluster, row.taskId)}>${brief(row.taskId)}</a>` },
      { name: 'Service', by: row => row.service || '', cell: row => row.service
        && html`<a href=${to('service', row.cluster, row.service)}>${row.service}</a>` },
      { name: 'Host', by: row => row.hostName, cell: row => html`<${HostLink} id=${row.containerInstanceId} name=${row.hostName} />` },
      { name: 'CPU used', number: true, by: row => row.usedCpuUnits || 0, cell: row => amount(row.usedCpuUnits, 'cpu') },
      { name: 'CPU reserved', number: true, by: row => row.reservedCpuUnits || 0, cell: row => amount(row.reservedCpuUnits || 0, 'cpu') },
      { name: 'Memory used', number: true, by: row => row.usedMemoryMib || 0, cell: row => amount(row.usedMemoryMib) },
      { name: 'Memory reserved', number: true, by: row => row.reservedMemoryMib || 0, cell: row => amount(row.reservedMemoryMib || 0) },
    ]} />
    <${Stopped} tasks=${failed} />
    <${Commands} commands=${['berth ps', 'berth top']} />`}<//>`;
}

/** Tasks as the API describes them, with their `readiness`. */
export const TaskTable = ({ tasks, empty }) => html`<${Table} label="Tasks" rows=${tasks} id=${row => row.taskArn} empty=${empty}
  detail=${row => html`<${About} task=${row} />`} columns=${[
    { name: 'Task', cell: row => html`<a href=${to('task', clusterOf(row.taskArn), short(row.taskArn))}>${brief(row.taskArn)}</a>` },
    { name: 'State', by: row => row.readiness.state, cell: row => html`<${TaskState} task=${row} />` },
    { name: 'Task definition', by: row => row.taskDefinitionArn, cell: row => short(row.taskDefinitionArn) },
    { name: 'Host', by: row => row.hostName, cell: row => html`<${HostLink} id=${instanceOf(row)} name=${row.hostName} />` },
    { name: 'Zone', by: row => row.availabilityZone, cell: row => row.availabilityZone },
    { name: 'Since', by: row => row.startedAt || row.createdAt, cell: row => html`<${Age} of=${row.startedAt || row.createdAt} />` },
    { name: 'Actions', cell: row => row.lastStatus === 'RUNNING' && html`<${Shell} task=${row} name=${brief(row.taskArn)} />` },
  ]} />`;

const shell = (task, container = task.containers?.[0]?.name) => to('terminal', clusterOf(task.taskArn), short(task.taskArn), { container });

/** @type {(task: Record<string, any>, container?: string) => unknown[]} */
const execIn = (task, container = task.containers?.[0]?.name) => ['ecs.v1.Commands/ExecuteCommand', { cluster: clusterOf(task.taskArn), task: task.taskArn, container }];

/** @type {(props: { task: Record<string, any>, container?: string, name: string }) => unknown} */
function Shell({ task, container, name }) {
  const denial = useDenial(execIn(task, container));
  return denial ? html`<span class="quiet" title=${denial}>–</span>` : html`<a href=${shell(task, container)} aria-label=${`Shell in ${name}`}>Shell</a>`;
}

/** In the row: why it waits, why it stopped, or what it says. */
function About({ task }) {
  const [cluster, id] = [clusterOf(task.taskArn), short(task.taskArn)];
  if (task.lastStatus === 'STOPPED') return html`<${LastLines} task=${task} />`;
  if (!task.startedAt) return html`<${Explain} cluster=${cluster} subject=${{ task: id }} />`;
  return html`<${Log} cluster=${cluster} sources=${[{ task: id }]} tail=${20} />`;
}

/**
 * While a task is not ready, a container that runs has only started.
 * @type {(container: Record<string, any>, task: Record<string, any>) => string}
 */
function containerState({ lastStatus, healthStatus }, task) {
  if (lastStatus !== 'RUNNING') return lastStatus;
  if (healthStatus === 'UNHEALTHY') return healthStatus;
  return isReady(task) ? lastStatus : 'started';
}

export function Task({ path: [cluster, id] }) {
  const found = useData(async () => {
    const answer = await call('ecs.v1.Tasks/DescribeTasks', { cluster, tasks: [id], include: ['TAGS'] });
    if (!answer.tasks.length) throw new Error(`There is no task ${id} in cluster ${cluster}; stopped tasks are removed after some days.`);
    return withOwnReadiness((await withHostNames(cluster, answer.tasks, instanceOf))[0]);
  }, [cluster, id], change => isTask(change) && change.id === id, READINESS_MS);
  return html`<${Loaded} from=${found}>${task => html`
    <p class="way"><a href="#/tasks">Tasks</a> / ${cluster}</p>
    <div class="head"><h1>${brief(id)}</h1> <${TaskState} task=${task} />
      ${task.lastStatus !== 'STOPPED' && html`<span class="buttons">
        ${task.startedAt && html`<${LinkButton} href=${shell(task)} needs=${execIn(task)}>Shell<//>`} <${StopTask} task=${task} /></span>`}</div>
    ${task.lastStatus === 'STOPPED' && html`<p class=${isFailure(task) ? 'fault' : ''}>${whyStopped(task)} ${exitCodes(task) && `(exit code ${exitCodes(task)})`}</p>`}
    <${Facts} task=${task} />
    <h2>Containers</h2>
    <${Table} label="Containers" rows=${task.containers || []} id=${row => row.name} columns=${[
      { name: 'Container', cell: row => row.name },
      { name: 'State', cell: row => html`<${Status} of=${containerState(row, task)} /> ${row.exitCode === undefined ? '' : `exit code ${row.exitCode}`} ${row.reason}` },
      { name: 'Image', cell: row => row.image },
      { name: 'Ports', cell: row => (row.networkBindings || []).map(one => `${one.hostPort} → ${one.containerPort}`).join(', ') },
      { name: 'Actions', cell: row => row.lastStatus === 'RUNNING' && html`<${Shell} task=${task} container=${row.name} name=${row.name} />` },
    ]} />
    ${task.startedAt || task.lastStatus === 'STOPPED'
      ? html`<h2>Log</h2><${Log} cluster=${cluster} sources=${[{ task: id }]} taskDefinition=${task.taskDefinitionArn} follow=${task.lastStatus !== 'STOPPED'} />`
      : html`<h2>Why it is pending</h2><${Explain} cluster=${cluster} subject=${{ task: id }} />`}
    <${Commands} commands=${[berth(cluster, 'task', 'describe', id), berth(cluster, 'logs', '-f', id)]} />`}<//>`;
}

function Facts({ task }) {
  const fact = (name, value) => value && html`<div><dt>${name}</dt><dd>${value}</dd></div>`;
  const [cluster, service] = [clusterOf(task.taskArn), serviceOf(task)];
  const use = useData(() => load(cluster), [cluster], isTask, OFTEN_MS);
  const own = use.data?.tasks?.find(one => one.taskId === short(task.taskArn));
  const took = (from, until) => from && until && duration(until - from);
  return html`<dl class="facts">
    ${fact('Service', service && html`<a href=${to('service', cluster, service)}>${service}</a>`)}
    ${fact('Task definition', task.taskDefinitionArn?.includes(':daemon-task-definition/') ? short(task.taskDefinitionArn)
      : html`<a href=${to('definition', short(task.taskDefinitionArn))}>${short(task.taskDefinitionArn)}</a>`)}
    ${fact('Host', instanceOf(task) && html`<${HostLink} id=${instanceOf(task)} name=${task.hostName} />`)}
    ${fact('Zone', task.availabilityZone)}
    ${fact('Running for', task.startedAt && (took(task.startedAt, task.stoppedAt) || html`<${Age} of=${task.startedAt} />`))}
    ${fact('Started in', took(task.createdAt, task.startedAt))}
    ${own && fact('CPU', html`<${Usage} unit="cpu" used=${own.usedCpuUnits} reserved=${own.reservedCpuUnits} />`)}
    ${own && fact('Memory', html`<${Usage} used=${own.usedMemoryMib} reserved=${own.reservedMemoryMib} />`)}
    ${fact('Placed', task.placementDecision?.summary)}
  </dl>`;
}
