// What there is in a cluster, as several pages need it.

import { all, call, described, unlessDenied } from './api.js';

/** Stopped by somebody, or to make room: nothing that has to be looked at. */
const ORDINARY = new Set(['UserInitiated', 'ServiceSchedulerInitiated', 'SpotInterruption', 'TerminationNotice']);

export async function clusters() {
  const arns = await all('ecs.v1.Clusters/ListClusters', {}, 'clusterArns');
  return described('ecs.v1.Clusters/DescribeClusters', {}, arns, 'clusters', 'clusters');
}

export const families = () => all('ecs.v1.TaskDefinitions/ListTaskDefinitionFamilies', { status: 'ACTIVE' }, 'families');

export async function services(cluster) {
  const arns = await all('ecs.v1.Services/ListServices', { cluster, maxResults: 100 }, 'serviceArns');
  return described('ecs.v1.Services/DescribeServices', { cluster }, arns, 'services', 'services', 10);
}

export async function instances(cluster) {
  const body = { cluster, include: ['CONTAINER_INSTANCE_HEALTH'] };
  const arns = await all('ecs.v1.ContainerInstances/ListContainerInstances', { cluster }, 'containerInstanceArns');
  return described('ecs.v1.ContainerInstances/DescribeContainerInstances', body, arns, 'containerInstances', 'containerInstances');
}

/** Tasks that a filter finds; the newest first. */
export async function tasks(cluster, filter, most = 10) {
  const arns = await all('ecs.v1.Tasks/ListTasks', { cluster, ...filter }, 'taskArns', most);
  const tasks = await described('ecs.v1.Tasks/DescribeTasks', { cluster }, arns, 'tasks', 'tasks');
  return tasks.sort((left, right) => (right.createdAt || 0) - (left.createdAt || 0));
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
export const whyStopped = task => task.containers?.map(one => one.reason).find(Boolean) || task.stoppedReason || '';
export const exitCodes = task => (task.containers || []).filter(one => one.exitCode !== undefined).map(one => one.exitCode).join(', ');

export const isShort = service => service.status !== 'INACTIVE'
  && ((service.runningCount || 0) < (service.desiredCount || 0) || service.lostCount > 0);
export const rollout = service => service.deployments?.find(one => one.status === 'PRIMARY')?.rolloutState;
/** What is the matter with a service, in a word; empty when nothing is, or nothing yet. */
export function trouble(service) {
  const primary = service.deployments?.find(one => one.status === 'PRIMARY') || {};
  if (primary.rolloutState === 'FAILED') return 'FAILED';
  if (!isShort(service)) return '';
  if (service.events?.[0]?.message.includes('unable to place')) return 'no capacity';
  return primary.rolloutState !== 'IN_PROGRESS' || primary.lastFailureReason || service.lostCount ? 'degraded' : '';
}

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
