// What there is in a cluster, as several pages need it.

import { all, call, described, unlessDenied } from './api.js';
import { clusterOf, short } from './ui.js';

/** Stopped by somebody, or to make room: nothing that has to be looked at. */
const ORDINARY = new Set(['UserInitiated', 'ServiceSchedulerInitiated', 'SpotInterruption', 'TerminationNotice']);

export async function clusters() {
  const arns = await all('ecs.v1.Clusters/ListClusters', {}, 'clusterArns');
  return described('ecs.v1.Clusters/DescribeClusters', {}, arns, 'clusters', 'clusters');
}

export const families = () => all('ecs.v1.TaskDefinitions/ListTaskDefinitionFamilies', { status: 'ACTIVE' }, 'families');

export async function services(cluster) {
  const arns = await all('ecs.v1.Services/ListServices', { cluster, maxResults: 100 }, 'serviceArns');
  return described('ecs.v1.Services/DescribeServices', { cluster, include: ['TAGS'] }, arns, 'services', 'services', 10);
}

export const everyService = async () => (await Promise.all((await clusters()).map(cluster => services(cluster.clusterName)))).flat();

export async function instances(cluster) {
  const body = { cluster, include: ['CONTAINER_INSTANCE_HEALTH'] };
  const arns = await all('ecs.v1.ContainerInstances/ListContainerInstances', { cluster }, 'containerInstanceArns');
  const found = await described('ecs.v1.ContainerInstances/DescribeContainerInstances', body, arns, 'containerInstances', 'containerInstances');
  found.forEach(noteName);
  return found;
}

/** @type {(cluster: string) => Promise<Record<string, any>[]>} */
export const volumes = async cluster => (await call('volume.v1.Volumes/DescribeVolumes', { cluster })).volumes ?? [];

/** The names of the container instances that were looked up, by id. */
const hostNames = new Map();
/** @type {(instance: Record<string, any>) => unknown} */
const noteName = instance => hostNames.set(short(instance.containerInstanceArn), instance.ec2InstanceId);

/**
 * Adds `hostName` to each row. It is missing if the instance cannot be described, and pages then show its id.
 * @type {(cluster: string, rows: any[], instanceOf: (row: any) => string) => Promise<any[]>}
 */
export async function withHostNames(cluster, rows, instanceOf) {
  const unknown = [...new Set(rows.map(row => short(instanceOf(row))))].filter(id => id && !hostNames.has(id));
  const found = await described('ecs.v1.ContainerInstances/DescribeContainerInstances', { cluster }, unknown, 'containerInstances', 'containerInstances').catch(() => []);
  found.forEach(noteName);
  return rows.map(row => ({ ...row, hostName: hostNames.get(short(instanceOf(row))) }));
}

/**
 * Replaces the ids of the hosts that have been looked up with their names.
 * @type {(message?: string) => string}
 */
export const namingHosts = (message = '') => message.replace(/\b[0-9a-f]{32}\b/g, id => hostNames.get(id) || id);

/** @type {(task: Record<string, any>) => string} */
export const instanceOf = task => task.containerInstanceArn ?? task.placedOnArn;

/** Tasks that a filter finds; the newest first. */
export async function tasks(cluster, filter, most = 10) {
  const arns = await all('ecs.v1.Tasks/ListTasks', { cluster, ...filter }, 'taskArns', most);
  const tasks = await described('ecs.v1.Tasks/DescribeTasks', { cluster }, arns, 'tasks', 'tasks');
  return withHostNames(cluster, tasks.sort((left, right) => (right.createdAt || 0) - (left.createdAt || 0)), instanceOf);
}

/**
 * The tasks of a service, and those of its release command, which only their family finds.
 * @type {(service: Record<string, any>, desiredStatus: string) => Promise<Record<string, any>[]>}
 */
export async function tasksWithHooks({ serviceArn, serviceName, taskDefinition }, desiredStatus) {
  const find = filter => tasks(clusterOf(serviceArn), { ...filter, desiredStatus });
  const [own, related] = await Promise.all([find({ serviceName }), taskDefinition ? find({ family: short(taskDefinition).split(':')[0] }) : []]);
  return [...own, ...related.filter(task => task.group === `hook:${serviceName}`)];
}

export const load = cluster => call('admin.v1.Admin/DescribeLoad', { cluster }).catch(unlessDenied({ isDenied: true }));

export const serviceOf = task => task.group?.startsWith('service:') ? task.group.slice(8) : '';
export const isFailure = task => {
  const failed = (task.containers || []).some(container => container.exitCode);
  return !ORDINARY.has(task.stopCode) && (task.stopCode !== 'EssentialContainerExited' || failed);
};
/** Failures that are alike, as one: the newest, and how many there were. Its `kind` stays the same when another occurs. */
export function alike(tasks) {
  const kinds = new Map();
  for (const task of [...tasks].sort((left, right) => right.stoppedAt - left.stoppedAt)) {
    const kind = [task.clusterArn, task.group, task.taskDefinitionArn, exitCodes(task), whyStopped(task)].join();
    const first = kinds.get(kind) || { ...task, kind, times: 0 };
    kinds.set(kind, { ...first, times: first.times + 1 });
  }
  return [...kinds.values()];
}
/** Why a task stopped, in a line. */
export const whyStopped = task => task.containers?.map(one => one.reason).find(Boolean) || reworded(task.stoppedReason);

/**
 * Replaces the terms of ECS, which the API must keep in stop reasons and so in the messages that quote them.
 * @type {(message?: string) => string}
 */
export const reworded = (message = '') => message.replace(/: Essential container in task exited/g, '')
  .replace(/Essential container in task exited/g, 'A container exited').replace(/\btarget[ -]group\b/g, 'load balancer');
export const exitCodes = task => (task.containers || []).filter(one => one.exitCode !== undefined).map(one => one.exitCode).join(', ');

export const isShort = service => service.status !== 'INACTIVE'
  && ((service.runningCount || 0) < (service.desiredCount || 0) || service.lostCount > 0);
export const rollout = service => service.deployments?.find(one => one.status === 'PRIMARY')?.rolloutState;
/** A diagnosis with an outcome is about a version that has failed, and may be gone. */
const hasUnreadyTask = service => !service.steady && Boolean(service.failingCheck || (service.diagnosis && !service.diagnosis.outcome));
/** What is the matter with a service, in a word; empty when nothing is, or nothing yet. */
export function trouble(service) {
  const primary = service.deployments?.find(one => one.status === 'PRIMARY') || {};
  if (service.outage) return 'down';
  if (primary.rolloutState === 'FAILED') return 'FAILED';
  if (!isShort(service)) return hasUnreadyTask(service) ? 'not ready' : '';
  if (service.events?.[0]?.message.includes('unable to place')) return 'no capacity';
  const isWaking = service.idleSeconds > 0 && !primary.failedAttempts && !service.lostCount;
  if (isWaking) return '';
  return primary.rolloutState !== 'IN_PROGRESS' || primary.lastFailureReason || service.lostCount ? 'degraded' : '';
}

/**
 * The state of a service, in a word.
 * @type {(service: Record<string, any>) => string}
 */
export function stateOf(service) {
  if (service.status !== 'ACTIVE') return service.status;
  if (trouble(service)) return trouble(service);
  if (service.sleeping) return 'sleeping';
  if (rollout(service) === 'IN_PROGRESS') return 'deploying';
  if (!service.desiredCount) return service.deployments?.some(one => one.status === 'PRIMARY' && one.completedCount) ? 'COMPLETED' : 'STOPPED';
  // With no task to spare, a service that is not steady has one that still waits for its health check.
  const isWaiting = rollout(service) && !service.steady && service.runningCount === service.desiredCount;
  return isShort(service) || isWaiting ? 'starting' : 'RUNNING';
}

/**
 * Orders services by their need for attention, the most urgent first.
 * @type {(service: Record<string, any>) => number}
 */
function urgency(service) {
  if (trouble(service)) return service.outage ? 0 : 1;
  return { deploying: 2, starting: 2, RUNNING: 3 }[stateOf(service)] ?? 4;
}

/** @type {(services: Record<string, any>[]) => string} */
export const worstState = services => stateOf(services.toSorted((left, right) => urgency(left) - urgency(right))[0]);

/** The tags that name the owner of a service, the most specific first. */
const OWNERS = { 'berth:compose-project': 'Compose project', 'berth:manifest': 'Manifest', 'cloudformation:stack-name': 'Stack' };

/** @type {(service: Record<string, any>) => { kind: string, name: string } | undefined} */
export const projectOf = service => Object.entries(OWNERS)
  .map(([key, kind]) => ({ kind, name: service.tags?.find(tag => tag.key === key)?.value })).find(owner => owner.name);

/**
 * The project whose releases may deploy a service. Other stacks than Copilot's have none.
 * @type {(service: Record<string, any>) => string | undefined}
 */
export function releasedAs(service) {
  const tag = key => service.tags?.find(one => one.key === key)?.value;
  if (tag('copilot-application')) return `copilot/${tag('copilot-application')}`;
  return projectOf(service) ? tag('berth:manifest') : `service/${service.serviceName}`;
}

/**
 * A project's name without the `service/` of `berth up`, or the `copilot/` of Copilot.
 * @type {(project: string) => string}
 */
export const titleOf = project => short(project);

const valueOf = (resources, name) => {
  const found = resources?.find(resource => resource.name === name) || {};
  return found.integerValue ?? found.longValue ?? found.doubleValue ?? 0;
};
export const room = instance => {
  const of = name => valueOf(instance.registeredResources, name);
  const reserved = name => of(name) - valueOf(instance.remainingResources, name);
  return { cpu: of('CPU'), memory: of('MEMORY'), reservedCpu: reserved('CPU'), reservedMemory: reserved('MEMORY') };
};
export const zoneOf = instance => instance.attributes?.find(one => one.name === 'ecs.availability-zone')?.value || '–';

// Why a host is IMPAIRED; empty if no check gives a reason.
export const faultsOf = host => (host.healthStatus?.details || []).map(check => check.statusReason).filter(Boolean).join('; ');
