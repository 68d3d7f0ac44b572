// Creates a service with its security group and load balancer.
//
// A rejected request removes the new security group. After an interruption, the same form finds the group again by its tag.

import { call, unlessDenied } from './api.js';
import { undoOnFailure } from './undo.js';

export const SECURITY_GROUPS = 'ec2.v1.SecurityGroups';
export const CREATE_SERVICE = 'ecs.v1.Services/CreateService';
/** Names the service for which the console created a resource. */
const CREATED_FOR = 'berth:created-for';
const ANYWHERE = [{ CidrIp: '0.0.0.0/0' }];

const owner = form => `${form.cluster}/${form.name}`;
/** A key that is limited to a cluster may only create what has the cluster's tag. */
const tags = form => [{ Key: 'berth:cluster', Value: form.cluster }, { Key: CREATED_FOR, Value: owner(form) }];
const taken = (kind, name) => new Error(`A ${kind} named ${name} already exists. Choose another name.`);

/** A group for the tasks and a new load balancer. It admits clients to the listener, and the load balancer to the tasks. */
async function ensureSecurityGroup(form, undo) {
  const GroupName = `${form.cluster}-${form.name}`.slice(0, 255);
  const Filter = [{ Name: 'group-name', Value: [GroupName] }, { Name: 'vpc-id', Value: [form.vpc] }];
  const { securityGroupInfo: [known] = [] } = await call('ec2.v1.Networks/DescribeSecurityGroups', { Filter });
  if (known && !known.tagSet?.some(tag => tag.key === CREATED_FOR && tag.value === owner(form))) throw taken('security group', GroupName);
  const { groupId: GroupId } = known ?? await call(`${SECURITY_GROUPS}/CreateSecurityGroup`, {
    GroupName, GroupDescription: `Service ${owner(form)}`.slice(0, 255), VpcId: form.vpc, TagSpecification: [{ ResourceType: 'security-group', Tag: tags(form) }],
  });
  if (!known) undo.push([`${SECURITY_GROUPS}/DeleteSecurityGroup`, { GroupId }]);
  const rule = (port, groups = [], IpProtocol = 'tcp') =>
    ({ IpProtocol, FromPort: port, ToPort: port, ...groups.length ? { Groups: groups.map(id => ({ GroupId: id })) } : { IpRanges: ANYWHERE } });
  const rules = form.balancer === 'new' ? [rule(form.port), rule(form.target.port, [GroupId])]
    : form.balancer === 'existing' ? [rule(form.target.port, form.shared.balancer.SecurityGroups)]
    : form.ports.map(({ port, protocol }) => rule(port, [], protocol));
  for (const permission of rules) {
    await call(`${SECURITY_GROUPS}/AuthorizeSecurityGroupIngress`, { GroupId, IpPermissions: [permission] }).catch(fault => {
      if (!fault.name.includes('Duplicate')) throw fault;
    });
  }
  return GroupId;
}

function exposedPort(form, securityGroups) {
  const port = { name: form.resourceName, container: form.target.container, containerPort: form.target.port, healthCheckPath: form.healthPath };
  if (form.balancer === 'existing') {
    return { ...port, vpcId: form.shared.balancer.VpcId, rule: { listenerArn: form.shared.listener.ListenerArn, host: form.host, path: form.path } };
  }
  return {
    ...port, port: form.port, protocol: form.protocol, certificateArn: form.protocol === 'HTTPS' ? form.certificate : undefined,
    vpcId: form.vpc, scheme: form.scheme, subnets: form.balancerSubnets, securityGroups, ipAddressType: 'ipv4',
  };
}

function deploymentConfiguration(form) {
  const deploymentCircuitBreaker = { enable: form.rollsBack, rollback: form.rollsBack };
  if (form.isDaemon) return undefined;
  if (form.strategy === 'ROLLING') return { deploymentCircuitBreaker, minimumHealthyPercent: form.minimumPercent, maximumPercent: form.maximumPercent };
  return {
    deploymentCircuitBreaker, strategy: form.strategy, bakeTimeInMinutes: form.bakeMinutes,
    canaryConfiguration: form.strategy === 'CANARY' ? { canaryPercent: form.stepPercent, canaryBakeTimeInMinutes: form.stepMinutes } : undefined,
    linearConfiguration: form.strategy === 'LINEAR' ? { stepPercent: form.stepPercent, stepBakeTimeInMinutes: form.stepMinutes } : undefined,
  };
}

/** The CreateService request, given the parts that it names. */
export function serviceRequest(form, securityGroups, route) {
  const [kind, capacity] = form.capacity.split(':');
  return {
    cluster: form.cluster, serviceName: form.name, taskDefinition: form.taskDefinition,
    ...form.isDaemon ? { schedulingStrategy: 'DAEMON' } : { desiredCount: form.count },
    ...kind === 'type' && { launchType: capacity },
    ...kind === 'provider' && { capacityProviderStrategy: [{ capacityProvider: capacity, weight: 1 }] },
    ...form.isAwsvpc && { networkConfiguration: { awsvpcConfiguration: { subnets: form.subnets, securityGroups } } },
    ...route && { loadBalancers: [{ ...route, containerName: form.target.container, containerPort: form.target.port }], healthCheckGracePeriodSeconds: form.graceSeconds },
    deploymentConfiguration: deploymentConfiguration(form), enableExecuteCommand: form.allowsShell,
  };
}

/** `attempt` lasts as long as the form: it has the client token, and the parts that are still to be removed if a request is rejected. */
export async function createService(form, attempt) {
  const { services: [known] = [] } = await call('ecs.v1.Services/DescribeServices', { cluster: form.cluster, services: [form.name] }).catch(unlessDenied({}));
  if (known?.status === 'ACTIVE' && attempt.unconfirmed === owner(form)) return known;
  if (known && known.status !== 'INACTIVE') throw new Error(`Cluster ${form.cluster} already has a service named ${form.name}.`);
  return undoOnFailure(attempt.undo, async () => {
    const own = form.isAwsvpc && form.firewall === 'new' ? [await ensureSecurityGroup(form, attempt.undo)] : [];
    const groups = form.isAwsvpc && form.firewall === 'existing' ? form.securityGroups : own;
    const create = { ...serviceRequest(form, groups), clientToken: attempt.token };
    const created = form.balancer === 'none' ? call(CREATE_SERVICE, create) : call('admin.v1.ServiceSetup/ExposeService', {
      cluster: form.cluster, service: form.name, ports: [exposedPort(form, groups)], create: { ...create, healthCheckGracePeriodSeconds: form.graceSeconds },
    });
    const { service } = await created.catch(fault => {
      if (fault.isPassing) attempt.unconfirmed = owner(form);
      throw fault;
    });
    return service;
  }, 'Some parts may exist already. Submit the form again to continue with them.');
}
