// Whether tasks are ready. A task that runs may still wait for its health checks, or fail them.

import { html } from './view.js';
import { callIfAllowed, described, unlessDenied } from './api.js';
import { serviceOf, tasks } from './cluster.js';
import { CLASSIC, TARGET_GROUPS, balancersByDeployment, groupArnsOf } from './routes.js';
import { Status, clusterOf, short } from './ui.js';
import { unlessMissing } from './undo.js';

/** @typedef {Record<string, any>} Resource A resource as the API describes it. */
/** @typedef {{ id: string, port?: number, state: string, reason?: string }} Target */
/** @typedef {{ state: string, reason?: string }} Readiness */

/** The results of load balancers are not announced as changes, so pages ask again. */
export const READINESS_MS = 5000;
const READY = { state: 'RUNNING' };
/** A target that is unused or unavailable is not checked, and so fails no check. */
const PASSING = ['healthy', 'unused', 'unavailable', 'InService'];
const KEPT_DEFINITIONS = 200;

/** A revision never changes, so it is read once. */
const definitions = new Map();

/**
 * A task definition, or nothing if it cannot be read.
 * @type {(arn: string) => Promise<Resource | undefined>}
 */
export async function definitionOf(taskDefinition) {
  if (definitions.size > KEPT_DEFINITIONS) definitions.clear();
  if (!definitions.has(taskDefinition)) {
    definitions.set(taskDefinition, callIfAllowed('ecs.v1.TaskDefinitions/DescribeTaskDefinition', { taskDefinition })
      .then(answer => answer.taskDefinition, () => void definitions.delete(taskDefinition)));
  }
  return definitions.get(taskDefinition);
}

/** @type {(balancers: Resource[]) => Promise<Target[]>} */
async function targetsOf(balancers) {
  const ofGroup = async TargetGroupArn => {
    const answer = await callIfAllowed(`${TARGET_GROUPS}/DescribeTargetHealth`, { TargetGroupArn }).catch(unlessMissing({}));
    return (answer.TargetHealthDescriptions ?? []).map(({ Target, TargetHealth }) =>
      ({ id: Target.Id, port: Target.Port, state: TargetHealth.State, reason: TargetHealth.Description }));
  };
  const ofClassic = async ({ loadBalancerName }) => {
    const answer = await callIfAllowed(`${CLASSIC}/DescribeInstanceHealth`, { LoadBalancerName: loadBalancerName });
    return (answer.InstanceStates ?? []).map(one => ({ id: one.InstanceId, state: one.State, reason: one.Description }));
  };
  return (await Promise.all([...groupArnsOf(balancers).map(ofGroup), ...balancers.filter(one => !one.targetGroupArn).map(ofClassic)])).flat();
}

/**
 * A target is the task's own address, or a port of its host.
 * @type {(target: Target, task: Resource) => boolean}
 */
function isOfTask(target, { containers = [], hostName }) {
  const addresses = containers.flatMap(container => container.networkInterfaces ?? []).flatMap(one => [one.privateIpv4Address, one.ipv6Address]);
  if (addresses.length) return addresses.includes(target.id);
  const ports = containers.flatMap(container => container.networkBindings ?? []).map(binding => binding.hostPort);
  const namesHost = !/^[\d.]+$/.test(target.id);
  return (!namesHost || target.id === hostName) && (!target.port || !ports.length || ports.includes(target.port));
}

/** @type {(task: Resource, service?: Resource, targets?: Target[] | null) => Promise<Readiness>} */
async function readinessOf(task, service, targets) {
  if (task.lastStatus !== 'RUNNING') return { state: task.lastStatus };
  if (task.desiredStatus === 'STOPPED') return { state: 'STOPPING' };
  if (task.connectivity === 'DISCONNECTED') return { state: 'unreachable', reason: 'Its host does not respond' };
  if (task.healthStatus === 'UNHEALTHY') return { state: 'UNHEALTHY', reason: 'Its health check fails' };
  // The controllers call a service steady only while all its tasks are ready.
  if (service?.steady) return READY;
  const waits = reason => ({ state: 'not ready', reason });
  if (service?.passedImageHealthCheck && task.imageHealthStatus && task.imageHealthStatus !== 'HEALTHY') return waits('It has not passed its image’s HEALTHCHECK');
  if (task.healthStatus !== 'HEALTHY') {
    const containers = (await definitionOf(task.taskDefinitionArn))?.containerDefinitions ?? [];
    if (containers.some(container => container.healthCheck && container.essential !== false)) return waits('It has not passed its health check yet');
  }
  if (targets === undefined) return READY;
  if (targets === null) return { state: 'started', reason: 'You may not see whether its load balancer finds it ready' };
  const own = targets.filter(target => isOfTask(target, task));
  const failed = own.find(target => target.state === 'unhealthy');
  if (failed) return { state: 'UNHEALTHY', reason: failed.reason };
  return own.some(target => PASSING.includes(target.state)) && !own.some(target => target.state === 'initial') ? READY
    : waits('It has not passed its load balancer’s health check yet');
}

/**
 * Adds `readiness` to tasks of one service, or to tasks that have none.
 * @type {(tasks: Resource[], service?: Resource) => Promise<Resource[]>}
 */
async function withReadiness(tasks, service) {
  // The targets of each deployment: none without a load balancer, and null if the user may not see them.
  const targets = new Map();
  if (service && !service.steady) {
    const balancers = await balancersByDeployment(service);
    for (const deployment of new Set(tasks.map(deploymentOf))) {
      const own = balancers.get(deployment) ?? service.loadBalancers ?? [];
      if (own.length) targets.set(deployment, await targetsOf(own).catch(unlessDenied(null)));
    }
  }
  return Promise.all(tasks.map(async task => ({ ...task, readiness: await readinessOf(task, service, targets.get(deploymentOf(task))) })));
}

/** @type {(task: Resource) => string} */
export const deploymentOf = task => short(task.startedBy);

/** @type {(task: Resource) => boolean} */
export const isReady = task => task.readiness.state === READY.state;

/**
 * The tasks that a service wants to run, with their `readiness`.
 * @type {(service: Resource) => Promise<Resource[]>}
 */
export const tasksOf = async service => withReadiness(await tasks(clusterOf(service.serviceArn), { serviceName: service.serviceName }, 3), service);

/** @type {(task: Resource) => Promise<Resource>} */
export async function withOwnReadiness(task) {
  const names = task.lastStatus === 'RUNNING' && serviceOf(task) ? [serviceOf(task)] : [];
  const [service] = await described('ecs.v1.Services/DescribeServices', { cluster: clusterOf(task.taskArn) }, names, 'services', 'services');
  return (await withReadiness([task], service))[0];
}

/** @type {(props: { task: Resource }) => unknown} */
export const TaskState = ({ task: { readiness } }) => html`<${Status} of=${readiness.state} />
  ${readiness.reason && html`${' '}<small class="text">${readiness.reason}</small>`}`;
