// How requests reach a service: its target groups, and the URLs of the listeners and rules that forward to them.

import { call } from './api.js';
import { unlessMissing } from './undo.js';

export const BALANCERS = 'elb.v2.LoadBalancers';
export const TARGET_GROUPS = 'elb.v2.TargetGroups';
export const LISTENERS = 'elb.v2.Listeners';
export const RULES = 'elb.v2.Rules';
const CLASSIC = 'classic.v1.ClassicLoadBalancers';

export const listenersOf = async LoadBalancerArn => (await call(`${LISTENERS}/DescribeListeners`, { LoadBalancerArn })).Listeners ?? [];
export const rulesOf = async ListenerArn => (await call(`${RULES}/DescribeRules`, { ListenerArn })).Rules ?? [];

export const forwardsTo = (actions, arns) => actions.some(action =>
  [action, ...action.ForwardConfig?.TargetGroups ?? []].some(target => arns.includes(target.TargetGroupArn)));

/** The target groups of a service, with those to which deployments shift traffic. */
export async function targetGroupsOf(service) {
  const named = (service.loadBalancers ?? []).flatMap(one => [one.targetGroupArn, one.advancedConfiguration?.alternateTargetGroupArn]);
  const describe = arn => call(`${TARGET_GROUPS}/DescribeTargetGroups`, { TargetGroupArns: [arn] }).then(found => found.TargetGroups, unlessMissing([]));
  return (await Promise.all([...new Set(named.filter(Boolean))].map(describe))).flat();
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

export async function addressesOf(service) {
  const groups = await targetGroupsOf(service);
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
