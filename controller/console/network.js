// Choosing the VPC, subnets and security groups of tasks, for the forms that start them.

import { html } from './view.js';
import { all, call, unlessDenied } from './api.js';
import { Checks, Choice } from './forms.js';
import { useData } from './ui.js';

const NETWORKS = 'ec2.v1.Networks';

export async function networks() {
  const list = (operation, field) => all(`${NETWORKS}/${operation}`, {}, field).catch(unlessDenied([]));
  const [vpcs, subnets, groups] = await Promise.all([
    list('DescribeVpcs', 'vpcSet'), list('DescribeSubnets', 'subnetSet'), list('DescribeSecurityGroups', 'securityGroupInfo')]);
  return { vpcs, groups, subnets: subnets.sort((one, other) => one.availabilityZone.localeCompare(other.availabilityZone)) };
}

export const NO_NETWORKS = { vpcs: [], subnets: [], groups: [] };

/** What a form needs to know about the task definition that it runs. */
export function useDefinition(taskDefinition) {
  const describe = async () => ({ name: taskDefinition, ...taskDefinition && await call('ecs.v1.TaskDefinitions/DescribeTaskDefinition', { taskDefinition }) });
  const found = useData(describe, [taskDefinition], change => change.kind === 'taskDefinition');
  const definition = found.data?.taskDefinition ?? {};
  const containers = definition.containerDefinitions ?? [];
  const ports = containers.flatMap(({ name, portMappings = [] }) => portMappings.filter(one => one.containerPort)
    .map(one => ({ key: `${name}:${one.containerPort}`, container: name, port: one.containerPort, protocol: one.protocol ?? 'tcp' })));
  return {
    ports, mode: definition.networkMode ?? 'bridge', isAwsvpc: definition.networkMode === 'awsvpc', arn: definition.taskDefinitionArn,
    isLoaded: found.data?.name === taskDefinition, fault: found.fault,
    summary: containers.length > 0 && `Revision ${definition.revision}, ${containers[0].image}`,
  };
}

/** All subnets of the default VPC. In another VPC the default group admits no clients, so a service gets a group of its own. */
export function networkDefaults({ vpcs, subnets }, edits, canCreate = true) {
  const vpc = vpcs.find(one => edits.vpc ? one.vpcId === edits.vpc : one.isDefault) ?? vpcs[0];
  return {
    vpc: vpc?.vpcId, subnets: subnets.filter(one => one.vpcId === vpc?.vpcId).map(one => one.subnetId).slice(0, 16),
    firewall: canCreate && vpc && !vpc.isDefault ? 'new' : 'default', securityGroups: [],
  };
}

export const awsvpcOf = form => ({ subnets: form.subnets, securityGroups: form.firewall === 'existing' ? form.securityGroups : [] });

export function NetworkFields({ network, form, bind, canCreate = false }) {
  const named = (resource, id, ...more) => [id, [...new Set([resource.tagSet?.find(tag => tag.key === 'Name')?.value ?? id, ...more])].filter(Boolean).join(', ')];
  const groups = network.groups.filter(one => one.vpcId === form.vpc);
  const opens = form.balancer === 'none' ? 'Opens the container ports to all' : 'Admits requests through the load balancer';
  return html`
    <${Choice} label="VPC" ...${bind('vpc', 'subnets', 'securityGroups', 'firewall')}
      options=${network.vpcs.map(one => one.isDefault ? [one.vpcId, 'Default VPC'] : named(one, one.vpcId, one.cidrBlock))} />
    <${Choice} label="Security groups" hint=${form.firewall === 'new' ? opens : form.balancer === 'new' && 'They also apply to the new load balancer'}
      ...${bind('firewall')} options=${[['default', 'The VPC’s default'],
      ...canCreate ? [['new', 'Create one']] : [], ['existing', 'Choose existing ones', !groups.length && 'This VPC has no security groups.']]} />
    <${Checks} label="Subnets" ...${bind('subnets')}
      options=${network.subnets.filter(one => one.vpcId === form.vpc).map(one => named(one, one.subnetId, one.availabilityZone, one.cidrBlock))} />
    ${form.firewall === 'existing' && html`<${Checks} label="Existing security groups" options=${groups.map(one => [one.groupId, one.groupName])} ...${bind('securityGroups')} />`}`;
}
