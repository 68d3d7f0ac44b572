// Target tracking for a service. The policies have the names that `berth service autoscale` gives them.

import { html } from './view.js';
import { call } from './api.js';
import { Count, Fields, option, useForm } from './forms.js';
import { targetGroupsOf } from './routes.js';
import { Action, Loaded, berth, clusterOf, count, useData } from './ui.js';

export const SCALING = 'autoscaling.v1.ScalableTargets';
const METRICS = { cpu: 'ECSServiceAverageCPUUtilization', memory: 'ECSServiceAverageMemoryUtilization', requests: 'ALBRequestCountPerTarget' };

export const scalableTarget = (cluster, name) =>
  ({ ServiceNamespace: 'ecs', ResourceId: `service/${cluster}/${name}`, ScalableDimension: 'ecs:service:DesiredCount' });

async function requestLabel(service) {
  const group = (await targetGroupsOf(service)).find(one => one.LoadBalancerArns?.length);
  if (!group) throw new Error(`${service.serviceName} has no load balancer that could count its requests.`);
  return `${group.LoadBalancerArns[0].split(':loadbalancer/')[1]}/${group.TargetGroupArn.split(':').pop()}`;
}

/** Sets the limits and the policies that have a target value. Repeating it changes nothing. */
export async function putScaling(service, form) {
  const target = scalableTarget(clusterOf(service.serviceArn), service.serviceName);
  const label = form.requests && await requestLabel(service);
  await call(`${SCALING}/RegisterScalableTarget`, { ...target, MinCapacity: form.min, MaxCapacity: form.max });
  for (const [PolicyName, PredefinedMetricType] of Object.entries(METRICS).filter(([name]) => form[name])) {
    const PredefinedMetricSpecification = { PredefinedMetricType, ResourceLabel: PolicyName === 'requests' ? label : undefined };
    await call(`${SCALING}/PutScalingPolicy`, { ...target, PolicyName, PolicyType: 'TargetTrackingScaling',
      TargetTrackingScalingPolicyConfiguration: { TargetValue: form[PolicyName], PredefinedMetricSpecification } });
  }
}

export const scalingCommand = (cluster, name, form) => berth(cluster, 'service', 'autoscale', name,
  ...['min', 'max', ...Object.keys(METRICS)].flatMap(field => option(`--${field}`, form[field])));

export const ScalingFields = ({ form, bind, hasRequests }) => html`
  <${Count} label="Minimum tasks" max=${form.max} ...${bind('min')} />
  <${Count} label="Maximum tasks" min="1" max="5000" ...${bind('max')} />
  <${Count} label="Target CPU, %" hint="Empty: not tracked" required=${false} min="1" step="any" ...${bind('cpu')} />
  <${Count} label="Target memory, %" hint="Empty: not tracked" required=${false} min="1" step="any" ...${bind('memory')} />
  ${hasRequests && html`<${Count} label="Target requests" hint="Per task and minute" required=${false} min="1" step="any" ...${bind('requests')} />`}`;

async function settingsOf({ ResourceId, ...target }) {
  const [{ ScalableTargets: [limits] = [] }, { ScalingPolicies: policies = [] }] = await Promise.all([
    call(`${SCALING}/DescribeScalableTargets`, { ...target, ResourceIds: [ResourceId] }), call(`${SCALING}/DescribeScalingPolicies`, { ...target, ResourceId })]);
  const own = policies.filter(one => one.PolicyName in METRICS && one.TargetTrackingScalingPolicyConfiguration);
  return { limits, policies, targets: Object.fromEntries(own.map(one => [one.PolicyName, one.TargetTrackingScalingPolicyConfiguration.TargetValue])) };
}

/** The auto scaling settings of a service, and the actions that change them. */
export function AutoScale({ service }) {
  const [cluster, name] = [clusterOf(service.serviceArn), service.serviceName];
  const target = scalableTarget(cluster, name);
  const found = useData(() => settingsOf(target), [service.serviceArn], change => change.kind === 'service' && change.id === name);
  const { limits, targets } = found.data ?? {};
  const desired = service.desiredCount ?? 0;
  const [form, bind, reset] = useForm(limits ? { min: limits.MinCapacity ?? 0, max: limits.MaxCapacity, ...targets } : { min: desired, max: Math.max(4, 2 * desired), cpu: 60 });
  const save = async () => {
    await putScaling(service, form);
    for (const PolicyName of Object.keys(targets).filter(policy => !form[policy])) await call(`${SCALING}/DeleteScalingPolicy`, { ...target, PolicyName });
    const desiredCount = Math.min(Math.max(desired, form.min), form.max);
    if (desiredCount !== desired) await call('ecs.v1.Services/UpdateService', { cluster, service: name, desiredCount });
  };
  const done = () => {
    reset();
    found.reload();
  };
  const policy = one => [one.PolicyName, one.TargetTrackingScalingPolicyConfiguration?.TargetValue].filter(Boolean).join(' at ');
  return service.schedulingStrategy !== 'DAEMON' && html`<${Loaded} from=${found}>${({ policies }) => html`<div class="head">
    <span>${limits ? `${limits.MinCapacity ?? 0} to ${count(limits.MaxCapacity ?? 0, 'task')}. Policies: ${policies.map(policy).join(', ') || 'none'}.` : 'Auto scaling is off.'}</span>
    <${Action} name="Configure" to=${`auto scaling of ${name}`} act=${save} done=${done} needs=${[`${SCALING}/RegisterScalableTarget`, target]}
      commands=${[scalingCommand(cluster, name, form)]}>
      <${Fields}><${ScalingFields} form=${form} bind=${bind} hasRequests=${service.loadBalancers?.length > 0} /><//><//>
    ${limits && html`<${Action} name="Turn off" to=${`auto scaling of ${name}`} danger done=${done} needs=${[`${SCALING}/DeregisterScalableTarget`, target]}
      act=${() => call(`${SCALING}/DeregisterScalableTarget`, target)} commands=${[berth(cluster, 'service', 'autoscale', name, '--off')]}>
      <p>Its scaling policies and scheduled actions are deleted. The number of tasks stays as it is.</p><//>`}</div>`}<//>`;
}
