// How requests reach a service: its target groups, and the URLs of the listeners and rules that forward to them.

import { call, described, ifAllowed } from './api.js';
import { short } from './ui.js';
import { unlessMissing } from './undo.js';

export const BALANCERS = 'elb.v2.LoadBalancers';
export const TARGET_GROUPS = 'elb.v2.TargetGroups';
export const LISTENERS = 'elb.v2.Listeners';
export const RULES = 'elb.v2.Rules';
export const CLASSIC = 'classic.v1.ClassicLoadBalancers';

export const listenersOf = async LoadBalancerArn => (await call(`${LISTENERS}/DescribeListeners`, { LoadBalancerArn })).Listeners ?? [];
const rulesOf = async ListenerArn => (await call(`${RULES}/DescribeRules`, { ListenerArn })).Rules ?? [];

export const forwardsTo = (actions, arns) => actions.some(action =>
  [action, ...action.ForwardConfig?.TargetGroups ?? []].some(target => arns.includes(target.TargetGroupArn)));

/** @type {(services: Record<string, any>[]) => Promise<Record<string, any>[]>} */
function revisionsOf(services) {
  const arns = services.flatMap(service => service.currentServiceRevisions ?? []).map(revision => revision.arn);
  return described('ecs.v1.ServiceDeployments/DescribeServiceRevisions', {}, arns, 'serviceRevisionArns', 'serviceRevisions', 20);
}

/**
 * The gateway routes of services, such as those of `berth up`. A service's `loadBalancers` leave them out.
 * @type {(services: Record<string, any>[]) => Promise<Record<string, any>[]>}
 */
const connectionsOf = async services => (await revisionsOf(services)).flatMap(revision => revision.ecsManagedResources?.gatewayConnections ?? []);

/**
 * The load balancers and gateway routes of each current deployment of a service, by its id.
 * @type {(service: Record<string, any>) => Promise<Map<string, Record<string, any>[]>>}
 */
export const balancersByDeployment = async service => new Map((await revisionsOf([service])).map(revision => [short(revision.serviceRevisionArn),
  [...revision.loadBalancers ?? [], ...balancersOf(revision.ecsManagedResources?.gatewayConnections ?? [])]]));

/** The target groups of a service, with those to which deployments shift traffic. */
export const targetGroupsOf = async service => targetGroups([...service.loadBalancers ?? [], ...balancersOf(await connectionsOf([service]))]);

/** @type {(connections: Record<string, any>[]) => Record<string, any>[]} */
const balancersOf = connections => connections.flatMap(connection => connection.resources?.hostSharedAlb ?? []);

/** @type {(balancers: Record<string, any>[]) => string[]} */
export const groupArnsOf = balancers =>
  [...new Set(balancers.flatMap(one => [one.targetGroupArn, (one.advancedConfiguration ?? one).alternateTargetGroupArn]).filter(Boolean))];

/** @type {(balancers: Record<string, any>[]) => Promise<Record<string, any>[]>} */
async function targetGroups(balancers) {
  const describe = arn => call(`${TARGET_GROUPS}/DescribeTargetGroups`, { TargetGroupArns: [arn] }).then(found => found.TargetGroups, unlessMissing([]));
  return (await Promise.all(groupArnsOf(balancers).map(describe))).flat();
}

/** The virtual IP if there is one, because it works without DNS. */
export const hostOf = balancer => balancer.AvailabilityZones?.flatMap(zone => zone.LoadBalancerAddresses ?? [])[0]?.IpAddress
  ?? balancer.HostAddresses?.[0] ?? balancer.DNSName;

/** A URL, or HOST:PORT if the listener is not HTTP. It meets the host and path conditions of a rule as far as possible. */
export function addressOf(balancer, { Protocol, Port }, conditions = []) {
  if (!Protocol.startsWith('HTTP')) return `${hostOf(balancer)}:${Port}`;
  const values = (field, config) => conditions.filter(one => one.Field === field).flatMap(one => one[config]?.Values ?? one.Values ?? []);
  const host = values('host-header', 'HostHeaderConfig').find(name => /^[\w.-]+$/.test(name)) ?? hostOf(balancer);
  const path = values('path-pattern', 'PathPatternConfig')[0]?.replace(/[*?].*/, '') ?? '';
  return `${Protocol.toLowerCase()}://${host}${Port === (Protocol === 'HTTP' ? 80 : 443) ? '' : `:${Port}`}/${path.replace(/^\//, '')}`;
}

async function classicAddresses(service) {
  const LoadBalancerNames = (service.loadBalancers ?? []).filter(one => !one.targetGroupArn).map(one => one.loadBalancerName);
  if (!LoadBalancerNames.length) return [];
  const { LoadBalancerDescriptions = [] } = await call(`${CLASSIC}/DescribeLoadBalancers`, { LoadBalancerNames });
  return LoadBalancerDescriptions.flatMap(balancer => (balancer.ListenerDescriptions ?? [])
    .map(({ Listener }) => addressOf({ DNSName: balancer.DNSName }, { Protocol: Listener.Protocol.toUpperCase(), Port: Listener.LoadBalancerPort })));
}

async function addressesOf(service, groups) {
  const arns = groups.map(group => group.TargetGroupArn);
  const LoadBalancerArns = [...new Set(groups.flatMap(group => group.LoadBalancerArns ?? []))];
  const found = await classicAddresses(service);
  if (!LoadBalancerArns.length) return found;
  for (const balancer of (await call(`${BALANCERS}/DescribeLoadBalancers`, { LoadBalancerArns })).LoadBalancers) {
    for (const listener of await listenersOf(balancer.LoadBalancerArn)) {
      const rules = forwardsTo(listener.DefaultActions, arns) ? [{ Conditions: [] }]
        : balancer.Type === 'application' ? (await rulesOf(listener.ListenerArn)).filter(rule => forwardsTo(rule.Actions, arns)) : [];
      found.push(...rules.map(rule => addressOf(balancer, listener, rule.Conditions)));
    }
  }
  return found;
}

/**
 * The addresses and the target groups of services. A service's `domains` take the place of its generated gateway URL.
 * @type {(services: Record<string, any>[], domains: Record<string, any>[]) => Promise<{ addresses: string[], groups: Record<string, any>[] }>}
 */
export async function routesOf(services, domains) {
  const hasDomain = service => domains.some(domain => domain.service === service.serviceName);
  const [named, unnamed] = await Promise.all([services.filter(hasDomain), services.filter(service => !hasDomain(service))].map(connectionsOf));
  const addresses = [...domains.map(domain => domain.url), ...unnamed.map(connection => connection.serviceUrl)];
  const groups = await ifAllowed(`${TARGET_GROUPS}/DescribeTargetGroups`, () => targetGroups(balancersOf([...named, ...unnamed])));
  for (const service of services) {
    const own = await targetGroups(service.loadBalancers ?? []);
    groups.push(...own);
    addresses.push(...await addressesOf(service, own));
  }
  const distinct = [...new Set(addresses.filter(Boolean))];
  return { addresses: distinct.sort((left, right) => Number(right.includes('://')) - Number(left.includes('://'))), groups };
}
