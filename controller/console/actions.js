// What can be done from a page. Each says which commands do the same.

import { html, useState } from './view.js';
import { call } from './api.js';
import { rollout } from './cluster.js';
import { Action, LinkButton, aws, berth, brief, clusterOf, short, to } from './ui.js';

const of = service => ({ cluster: clusterOf(service.serviceArn), service: service.serviceName });

/** More copies, or fewer. */
export function Scale({ service }) {
  const [wanted, setWanted] = useState();
  const desiredCount = wanted ?? service.desiredCount ?? 0;
  const request = { ...of(service), desiredCount };
  return html`<${Action} name="Scale" to=${service.serviceName}
    needs=${['ecs.v1.Services/UpdateService', of(service)]}
    act=${() => call('ecs.v1.Services/UpdateService', request)} done=${() => setWanted()}
    commands=${[berth(request.cluster, 'service', 'scale', service.serviceName, desiredCount), aws('ecs', 'UpdateService', request)]}>
    <label>Tasks <input type="number" min="0" max="5000" required autofocus value=${desiredCount}
      onInput=${event => setWanted(Number(event.target.value))} /></label>
    ${service.idleSeconds > 0 && html`<p>With 0 tasks the service is stopped, and requests no longer wake it.</p>`}
  <//>`;
}

/** To the last version that worked. A deployment that is under way is the one that is taken back. */
export function RollBack({ service, revision = '' }) {
  const [{ cluster }, serviceDeploymentArn] = [of(service), service.currentServiceDeployment];
  // The first deployment is created with its service, and has no revision before it.
  const primary = service.deployments?.find(one => one.status === 'PRIMARY');
  if (!revision && (!primary || primary.createdAt === service.createdAt)) return null;
  const isUnderWay = !revision && rollout(service) === 'IN_PROGRESS' && serviceDeploymentArn;
  const stop = { serviceDeploymentArn, stopType: 'ROLLBACK' };
  const act = () => isUnderWay ? call('ecs.v1.ServiceDeployments/StopServiceDeployment', stop)
    : call('admin.v1.Admin/RollBackService', { ...of(service), serviceRevision: revision });
  return html`<${Action} name="Roll back" title=${`Roll back ${service.serviceName}${revision && ` to revision ${short(revision)}`}`} act=${act}
    needs=${isUnderWay ? ['ecs.v1.ServiceDeployments/StopServiceDeployment', stop] : ['admin.v1.Admin/RollBackService', { ...of(service), serviceRevision: revision }]}
    commands=${[berth(cluster, 'service', 'rollback', service.serviceName, ...(revision ? [short(revision)] : [])),
      isUnderWay && aws('ecs', 'StopServiceDeployment', stop)]}>
    <p>${revision ? `Rolls back to revision ${short(revision)}` : isUnderWay ? 'Stops the deployment in progress and rolls it back'
      : 'Rolls back to the last successful revision'}, using the same image digests.</p>
  <//>`;
}

/** New tasks of the same, or of another task definition. */
export function Deploy({ service }) {
  const [typed, setDefinition] = useState();
  // Until it is edited, it follows the service. Otherwise it would undo a change that was made while the page was open.
  const definition = typed ?? short(service.taskDefinition);
  const request = { ...of(service), taskDefinition: definition, forceNewDeployment: true };
  return html`<${Action} name="Deploy" to=${service.serviceName} closed=${() => setDefinition()}
    act=${() => call('ecs.v1.Services/UpdateService', { ...request, taskDefinition: typed })}
    needs=${['ecs.v1.Services/UpdateService', of(service)]}
    commands=${[berth(request.cluster, 'service', 'update', service.serviceName, '--task-definition', definition, '--force-new-deployment'),
      aws('ecs', 'UpdateService', request)]}>
    <label>Task definition <input required autofocus value=${definition} onInput=${event => setDefinition(event.target.value)} /></label>
    <p>All tasks are replaced, even if the task definition is unchanged.</p>
  <//>`;
}

/** Lets a deployment go on that waits for somebody. */
export function Continue({ deployment, hook, service }) {
  const request = { serviceDeploymentArn: deployment.serviceDeploymentArn, hookId: hook.hookId, action: 'CONTINUE' };
  return html`<${Action} name="Continue" to="the deployment" act=${() => call('ecs.v1.ServiceDeployments/ContinueServiceDeployment', request)}
    needs=${['ecs.v1.ServiceDeployments/ContinueServiceDeployment', request]}
    commands=${[berth(clusterOf(service.serviceArn), 'service', 'continue', service.serviceName), aws('ecs', 'ContinueServiceDeployment', request)]}>
    <p>The deployment is paused at ${hook.lifecycleStage?.replaceAll('_', ' ').toLowerCase()}.</p>
  <//>`;
}

export function StopTask({ task }) {
  const cluster = clusterOf(task.taskArn);
  const request = { cluster, task: short(task.taskArn) };
  return html`<${Action} name="Stop" to=${`task ${brief(task.taskArn)}`} danger act=${() => call('ecs.v1.Tasks/StopTask', { ...request, reason: 'Stopped in the console' })}
    needs=${['ecs.v1.Tasks/StopTask', request]}
    commands=${[berth(cluster, 'task', 'stop', request.task), aws('ecs', 'StopTask', request)]}>
    <p>Its containers get a SIGTERM, and 30 seconds unless the task definition says otherwise.
      ${task.group?.startsWith('service:') && ' Its service starts a replacement.'}</p>
  <//>`;
}

/** No more tasks on a host, or again. */
export function Drain({ instance }) {
  const cluster = clusterOf(instance.containerInstanceArn);
  const [id, isDraining] = [short(instance.containerInstanceArn), instance.status === 'DRAINING'];
  const request = { cluster, containerInstances: [id], status: isDraining ? 'ACTIVE' : 'DRAINING' };
  return html`<${Action} name=${isDraining ? 'Activate' : 'Drain'} to=${`instance ${instance.ec2InstanceId || brief(id)}`}
    needs=${['ecs.v1.ContainerInstances/UpdateContainerInstancesState', request]}
    act=${() => call('ecs.v1.ContainerInstances/UpdateContainerInstancesState', request)}
    commands=${[berth(cluster, 'instance', isDraining ? 'activate' : 'drain', id), aws('ecs', 'UpdateContainerInstancesState', request)]}>
    <p>${isDraining ? 'The instance accepts tasks again.' : 'Service tasks are replaced on other instances, then stopped here. No new tasks are placed on it.'}</p>
  <//>`;
}

/** Leads to the form. With one cluster, that one is preselected. */
export const CreateService = ({ clusters = [], definition = '' }) => html`<${LinkButton}
  href=${to('new-service', { cluster: clusters.length === 1 && clusters[0].clusterName, definition })}
  needs=${['ecs.v1.Services/CreateService', ...clusters.map(one => ({ cluster: one.clusterName, serviceName: definition.split(':')[0] || 'new' }))]}>Create service<//>`;

/** Stops all of a service's tasks, and forgets it. */
export function DeleteService({ service }) {
  const request = { ...of(service), force: true };
  return html`<${Action} name="Delete" to=${service.serviceName} danger act=${() => call('ecs.v1.Services/DeleteService', request)}
    needs=${['ecs.v1.Services/DeleteService', request]}
    done=${() => { location.hash = to('services'); }}
    commands=${[berth(request.cluster, 'service', 'delete', service.serviceName, '--force'), aws('ecs', 'DeleteService', request)]}>
    <p>Its ${service.runningCount || 0} tasks are stopped. Its task definitions and load balancers are not deleted.</p><//>`;
}
