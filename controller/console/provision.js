// The requests that create a service with its security group and load balancer.
//
// A rejected request removes the parts created before it. After an interruption, the same form finds its parts again by their tag.

import { call, unlessDenied } from './api.js';
import { BALANCERS, LISTENERS, RULES, TARGET_GROUPS, forwardsTo, listenersOf, rulesOf } from './routes.js';
import { undoOnFailure, unlessMissing } from './undo.js';

export const SECURITY_GROUPS = 'ec2.v1.SecurityGroups';
export const CREATE_SERVICE = 'ecs.v1.Services/CreateService';
/** Names the service for which the console created a resource. */
const CREATED_FOR = 'berth:created-for';
const ANYWHERE = [{ CidrIp: '0.0.0.0/0' }];

const owner = form => `${form.cluster}/${form.name}`;
/** A key that is limited to a cluster may only create what has the cluster's tag. */
const tags = form => [{ Key: 'berth:cluster', Value: form.cluster }, { Key: CREATED_FOR, Value: owner(form) }];
const taken = (kind, name) => new Error(`A ${kind} named ${name} already exists. Choose another name.`);
export const shiftsTraffic = form => form.balancer !== 'none' && !form.isDaemon && form.strategy !== 'ROLLING';

/** Creates a load balancer or a target group, or takes the one that an earlier attempt left. */
async function ensure(form, undo, service, noun, request) {
  const [list, arn] = [`${noun}s`, `${noun}Arn`];
  const [known] = await call(`${service}/Describe${list}`, { Names: [request.Name] }).then(found => found[list], unlessMissing([]));
  if (known) {
    const { TagDescriptions: [{ Tags = [] }] } = await call('elb.v2.Tags/DescribeTags', { ResourceArns: [known[arn]] });
    if (!Tags.some(tag => tag.Key === CREATED_FOR && tag.Value === owner(form))) throw taken(noun.replace(/\B[A-Z]/, ' $&').toLowerCase(), request.Name);
  }
  // For one that exists, this checks that its settings are the same.
  const [created] = (await call(`${service}/Create${noun}`, { ...request, Tags: tags(form) }))[list];
  if (!known) undo.push([`${service}/Delete${noun}`, { [arn]: created[arn] }]);
  return created[arn];
}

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

function ensureTargetGroup(form, undo, Name) {
  const isHttp = form.balancer === 'existing' || form.protocol !== 'TCP';
  return ensure(form, undo, TARGET_GROUPS, 'TargetGroup', {
    Name, Protocol: isHttp ? 'HTTP' : 'TCP', Port: form.target.port, TargetType: form.isAwsvpc ? 'ip' : 'instance',
    VpcId: form.balancer === 'existing' ? form.shared.balancer.VpcId : form.vpc, HealthCheckIntervalSeconds: 10, HealthyThresholdCount: 2,
    ...isHttp && { HealthCheckPath: form.healthPath, Matcher: { HttpCode: '200-499' } },
  });
}

/** Returns the ARN of the listener. */
async function ensureListener(form, undo, actions, arns, SecurityGroups) {
  const LoadBalancerArn = await ensure(form, undo, BALANCERS, 'LoadBalancer', {
    Name: form.resourceName, Type: form.protocol === 'TCP' ? 'network' : 'application', Scheme: form.scheme, Subnets: form.balancerSubnets, SecurityGroups,
  });
  const known = (await listenersOf(LoadBalancerArn)).find(one => one.Port === form.port && one.Protocol === form.protocol && forwardsTo(one.DefaultActions, arns));
  if (known) return known.ListenerArn;
  const { Listeners: [{ ListenerArn }] } = await call(`${LISTENERS}/CreateListener`, {
    LoadBalancerArn, Protocol: form.protocol, Port: form.port, DefaultActions: actions, Tags: tags(form),
    Certificates: form.protocol === 'HTTPS' ? [{ CertificateArn: form.certificate }] : undefined,
  });
  undo.push([`${LISTENERS}/DeleteListener`, { ListenerArn }]);
  return ListenerArn;
}

/** Returns the ARN of the rule, which comes after the listener's other rules. */
async function ensureRule(form, undo, Actions, arns) {
  const { ListenerArn } = form.shared.listener;
  const Conditions = [['host-header', form.host], ['path-pattern', form.path]].filter(([, value]) => value).map(([Field, value]) => ({ Field, Values: [value] }));
  const rules = (await rulesOf(ListenerArn)).filter(rule => !rule.IsDefault);
  const written = conditions => conditions.map(one => `${one.Field} ${one.Values}`).sort().join();
  const known = rules.find(rule => written(rule.Conditions) === written(Conditions));
  if (known && forwardsTo(known.Actions, arns)) return known.RuleArn;
  if (known) throw new Error(`The listener's rule with priority ${known.Priority} already has this host and path.`);
  const Priority = Math.max(0, ...rules.map(rule => Number(rule.Priority))) + 1;
  const { Rules: [{ RuleArn }] } = await call(`${RULES}/CreateRule`, { ListenerArn, Conditions, Priority, Actions, Tags: tags(form) });
  undo.push([`${RULES}/DeleteRule`, { RuleArn }]);
  return RuleArn;
}

/** Returns the entry of the service's `loadBalancers`. */
async function ensureRoute(form, undo, securityGroups) {
  const arns = [await ensureTargetGroup(form, undo, form.resourceName)];
  if (shiftsTraffic(form)) arns.push(await ensureTargetGroup(form, undo, `${form.resourceName.slice(0, 30)}-b`));
  const actions = [{ Type: 'forward', TargetGroupArn: arns[0] }];
  const productionListenerRule = await (form.balancer === 'new' ? ensureListener(form, undo, actions, arns, securityGroups) : ensureRule(form, undo, actions, arns));
  return { targetGroupArn: arns[0], advancedConfiguration: arns[1] && { alternateTargetGroupArn: arns[1], productionListenerRule } };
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
    const created = form.isAwsvpc && form.firewall === 'new' ? [await ensureSecurityGroup(form, attempt.undo)] : [];
    const groups = form.isAwsvpc && form.firewall === 'existing' ? form.securityGroups : created;
    const route = form.balancer !== 'none' && await ensureRoute(form, attempt.undo, groups);
    const request = serviceRequest(form, groups, route);
    const { service } = await call(CREATE_SERVICE, { ...request, clientToken: attempt.token }).catch(fault => {
      if (fault.isPassing) attempt.unconfirmed = owner(form);
      throw fault;
    });
    return service;
  }, 'Some parts may exist already. Submit the form again to continue with them.');
}
