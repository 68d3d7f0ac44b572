// The traffic of some services in the last hour, as totals and a sparkline.

import { html } from './view.js';
import { UNITS } from './chart.js';
import { metric, query, rangeOf } from './series.js';

/** @typedef {{ requests?: number[], errors?: number[], connections?: number[] }} Counts Values per minute. A kind that does not apply is absent. */

/** @type {(values: number[]) => number} */
const sum = values => values.reduce((total, value) => total + (value ?? 0), 0);

/** @type {(services: Record<string, any>[], groups: Record<string, any>[]) => Promise<Counts>} */
export async function trafficOf(services, groups) {
  const http = new Set(groups.filter(group => group.Protocol?.startsWith('HTTP')).map(group => group.TargetGroupArn.split(':').pop()));
  const balancers = new Set(groups.flatMap(group => group.LoadBalancerArns ?? []).map(arn => arn.split(':loadbalancer/')[1]));
  const classic = new Set(services.flatMap(service => service.loadBalancers ?? []).filter(one => !one.targetGroupArn).map(one => one.loadBalancerName));
  const ofHttp = (name, classicName) => [...[...http].map(TargetGroup => metric('AWS/ApplicationELB', name, { TargetGroup })),
    ...[...classic].map(LoadBalancerName => metric('AWS/ELB', classicName, { LoadBalancerName }))];
  const kinds = Object.entries({
    requests: ofHttp('RequestCount', 'RequestCount'),
    errors: ofHttp('HTTPCode_Target_5XX_Count', 'HTTPCode_Backend_5XX'),
    connections: [...balancers].filter(name => name.startsWith('net/')).map(LoadBalancer => metric('AWS/NetworkELB', 'NewFlowCount', { LoadBalancer })),
  });
  const range = rangeOf('1h');
  const queries = kinds.flatMap(([kind, metrics]) => metrics.map((Metric, at) => ({ Id: `${kind}_${at}`, MetricStat: { Metric, Period: range.period, Stat: 'Sum' } })));
  const counts = {};
  const { values } = await query(queries, range);
  for (const { Id } of queries) {
    const [kind] = Id.split('_');
    counts[kind] = values(Id).map((value, at) => sum([value, counts[kind]?.[at]]));
  }
  return counts;
}

/** @type {(props: { values: number[] }) => unknown} */
function Sparkline({ values }) {
  const top = Math.max(...values);
  return top > 0 && html`<svg class="sparkline" viewBox=${`0 0 ${values.length} 1`} preserveAspectRatio="none" role="img"
    aria-label=${`At most ${UNITS.perMinute.format(top)}`}><path d=${values.map((value, at) => `M${at} 1v${-value / top}h1V1z`).join('')} /></svg>`;
}

/** @type {(props: { of: Counts }) => unknown} */
export function Traffic({ of: { requests, errors = [], connections } }) {
  const total = (values, noun) => `${UNITS.count.format(sum(values))} ${noun}${sum(values) === 1 ? '' : 's'}`;
  const line = (values, noun) => values && html`<div>${total(values, noun)}<${Sparkline} values=${values} /></div>`;
  if (!requests && !connections) return html`<span class="quiet">no load balancer</span>`;
  return html`${line(requests, 'request')}${sum(errors) > 0 && html`<div class="bad">${total(errors, '5xx response')}</div>`}${line(connections, 'connection')}`;
}
