// The charts of a service, of a project and of an alarm, and the scaling activities of a service.

import { html, useMemo, useState } from './view.js';
import { all, call, described, unlessDenied } from './api.js';
import { Chart, UNITS, moment } from './chart.js';
import { definitionOf } from './readiness.js';
import { targetGroupsOf } from './routes.js';
import { AutoScale } from './scaling.js';
import { Ranges, metric, metricKey, query, rangeOf } from './series.js';
import { Age, Commands, Loaded, OFTEN_MS, Status, Unread, berth, clusterOf, short, to, useData } from './ui.js';
import { Table, useKept } from './table.js';

const REFRESH_MS = 3 * OFTEN_MS;
const ALB = 'AWS/ApplicationELB';
/** The newest deployments get a marker. */
const MARKERS = 40;

/** A line of a chart. With several metrics, such as those of two target groups, it is their sum or their maximum. */
const line = (label, metrics, Stat, factor = 1) => ({ label, metrics, Stat, factor });

/** The dimensions of the metrics of target groups. */
const placesOf = groups => groups.flatMap(group => (group.LoadBalancerArns ?? []).map(arn =>
  ({ TargetGroup: group.TargetGroupArn.split(':').pop(), LoadBalancer: arn.split(':loadbalancer/')[1] })));
const isHttp = place => place.LoadBalancer.startsWith('app/');

function targetChart(groups) {
  const hosts = name => placesOf(groups).map(place => metric(isHttp(place) ? ALB : 'AWS/NetworkELB', name, place));
  return { title: 'Targets', unit: UNITS.count, lines: [line('Healthy', hosts('HealthyHostCount'), 'Average'), line('Unhealthy', hosts('UnHealthyHostCount'), 'Average')] };
}

/** The charts of the requests that come through load balancers. */
function balancerCharts(groups) {
  const places = placesOf(groups);
  const http = places.filter(isHttp);
  const of = name => http.map(place => metric(ALB, name, place));
  const ofBalancers = (some, namespace, name) =>
    [...new Set(some.map(place => place.LoadBalancer))].map(LoadBalancer => metric(namespace, name, { LoadBalancer }));
  return [
    { title: 'Requests', unit: UNITS.perMinute, lines: [line('Requests', of('RequestCount'), 'Sum')] },
    { title: 'Errors', unit: UNITS.perMinute, zeroWith: 'Requests', lines: [line('5xx', of('HTTPCode_Target_5XX_Count'), 'Sum'),
      line('4xx', of('HTTPCode_Target_4XX_Count'), 'Sum'), line('Load balancer 5xx', ofBalancers(http, ALB, 'HTTPCode_ELB_5XX_Count'), 'Sum')] },
    { title: 'Latency', unit: UNITS.seconds, lines: ['p50', 'p95', 'p99'].map(stat => line(stat, of('TargetResponseTime'), stat)) },
    { title: 'Connections', unit: UNITS.perMinute,
      lines: [line('New', ofBalancers(places.filter(place => !http.includes(place)), 'AWS/NetworkELB', 'NewFlowCount'), 'Sum')] },
  ];
}

/** The charts of the requests that come through Classic Load Balancers. */
function classicCharts(services) {
  const names = services.flatMap(service => service.loadBalancers ?? []).filter(one => !one.targetGroupArn).map(one => one.loadBalancerName);
  const of = name => names.map(LoadBalancerName => metric('AWS/ELB', name, { LoadBalancerName }));
  return [
    { title: 'Classic requests', unit: UNITS.perMinute, lines: [line('Requests', of('RequestCount'), 'Sum')] },
    { title: 'Classic errors', unit: UNITS.perMinute, zeroWith: 'Classic requests', lines: ['5', '4'].map(digit => line(`${digit}xx`, of(`HTTPCode_Backend_${digit}XX`), 'Sum')) },
    { title: 'Classic latency', unit: UNITS.seconds, lines: ['Average', 'Maximum'].map(stat => line(stat, of('Latency'), stat)) },
  ];
}

/** The charts of the requests that come through Service Connect. */
function connectCharts(service, own) {
  const published = service.deployments?.find(one => one.status === 'PRIMARY')?.serviceConnectConfiguration?.services ?? [];
  const names = published.map(one => one.discoveryName || one.portName);
  const of = name => names.map(TargetDiscoveryName => metric('AWS/ECS', name, { TargetDiscoveryName }));
  const requests = names.map(DiscoveryName => metric('AWS/ECS', 'RequestCount', { ...own, DiscoveryName }));
  return [
    { title: 'Service Connect requests', unit: UNITS.perMinute, lines: [line('Requests', requests, 'Sum')] },
    { title: 'Service Connect errors', unit: UNITS.perMinute, zeroWith: 'Service Connect requests',
      lines: ['5', '4'].map(digit => line(`${digit}xx`, of(`HTTPCode_Target_${digit}XX_Count`), 'Sum')) },
    { title: 'Service Connect latency', unit: UNITS.seconds, lines: ['Average', 'Maximum'].map(stat => line(stat, of('TargetResponseTime'), stat, 0.001)) },
  ];
}

async function markersOf(service, since) {
  const request = { cluster: clusterOf(service.serviceArn), service: service.serviceName, createdAt: { after: since }, maxResults: MARKERS };
  const deployments = await all('ecs.v1.ServiceDeployments/ListServiceDeployments', request, 'serviceDeployments', 1);
  const arns = [...new Set(deployments.map(one => one.targetServiceRevisionArn))];
  const revisions = await described('ecs.v1.ServiceDeployments/DescribeServiceRevisions', {}, arns, 'serviceRevisionArns', 'serviceRevisions', 20);
  const definition = arn => short(revisions.find(one => one.serviceRevisionArn === arn)?.taskDefinition) || 'deployment';
  return deployments.map(one => ({ time: one.createdAt, label: definition(one.targetServiceRevisionArn) }));
}

/** The alarms of target tracking have long generated names. */
const labelOf = ({ AlarmName: name }) => !name.startsWith('TargetTracking-') ? name.slice(0, 30) : name.includes('-AlarmHigh-') ? 'scale out' : 'scale in';

/** The thresholds of the alarms on a chart's metrics, in the chart's unit. */
function thresholdsOf({ lines, unit }, alarms) {
  const factors = new Map(lines.flatMap(one => one.metrics.map(named => [metricKey(named), one.factor])));
  const isComparable = alarm => unit === UNITS.perMinute ? alarm.Statistic === 'Sum' : !['Sum', 'SampleCount'].includes(alarm.Statistic);
  return alarms.filter(alarm => factors.has(metricKey(alarm)) && isComparable(alarm)).map(alarm => ({
    label: labelOf(alarm), value: (alarm.Threshold ?? 0) * factors.get(metricKey(alarm)) / (unit === UNITS.perMinute ? alarm.Period / 60 : 1),
  }));
}

/**
 * Reads the values of those charts that have metrics.
 * @type {(wanted: Record<string, any>[], range: { seconds: number, period: number }) => Promise<Record<string, any>[]>}
 */
async function withValues(wanted, range) {
  const charts = wanted.filter(chart => chart.lines[0].metrics.length);
  const lines = charts.flatMap(chart => chart.lines);
  const id = (one, at) => `m${lines.indexOf(one)}_${at}`;
  const queries = lines.flatMap(one => one.metrics.map((Metric, at) => ({ Id: id(one, at), MetricStat: { Metric, Period: range.period, Stat: one.Stat } })));
  const [{ values, ...axis }, alarms] = await Promise.all([
    query(queries, range), all('cloudwatch.v1.Alarms/DescribeAlarms', {}, 'MetricAlarms').catch(unlessDenied([]))]);
  // The last period is not over yet.
  const minutes = time => Math.max(1, Math.min(range.period, axis.end - 5 - time) / 60 | 0);
  const merged = (one, unit) => {
    const parts = one.metrics.map((_, at) => values(id(one, at)));
    return axis.times.map((time, at) => {
      const found = parts.map(part => part[at]).filter(value => value !== null);
      if (!found.length) return null;
      const value = unit === UNITS.seconds ? Math.max(...found) : found.reduce((sum, part) => sum + part);
      return value * one.factor / (unit === UNITS.perMinute ? minutes(time) : 1);
    });
  };
  const shown = chart => {
    // A minute without errors has no data point.
    const counted = chart.zeroWith && merged(charts.find(other => other.title === chart.zeroWith).lines[0], chart.unit);
    const series = chart.lines.map(one =>
      ({ label: one.label, values: merged(one, chart.unit).map((value, at) => value ?? (counted && counted[at] !== null ? 0 : null)) }));
    return { title: chart.title, unit: chart.unit, ...axis, series, thresholds: thresholdsOf(chart, alarms) };
  };
  return charts.map(shown);
}

/**
 * A percentage may be missing while tasks have no reservation. Unless it covers all the time in which they ran, the amount is shown.
 * @type {(share: Record<string, any>, amount: Record<string, any>) => Record<string, any>}
 */
function shareOrAmount(share, amount) {
  const [percents, amounts] = [share, amount].map(chart => chart.series[0].values);
  const isComplete = percents.some(value => value !== null) && amounts.every((value, at) => value === null || percents[at] !== null);
  return isComplete ? share : amount;
}

async function serviceCharts(service, range) {
  const own = { ClusterName: clusterOf(service.serviceArn), ServiceName: service.serviceName };
  const usage = (title, unit, namespace, name, factor) =>
    ({ title, unit, lines: ['Average', 'Maximum'].map(stat => line(stat, [metric(namespace, name, own)], stat, factor)) });
  const groups = await targetGroupsOf(service).catch(unlessDenied([]));
  const [cpuShare, cpu, memoryShare, memory, ...others] = await withValues([
    usage('CPU, of the reservation', UNITS.percent, 'AWS/ECS', 'CPUUtilization'),
    usage('CPU per task', UNITS.cpu, 'ECS/Services', 'CpuUtilized', 1 / 1024),
    usage('Memory, of the reservation', UNITS.percent, 'AWS/ECS', 'MemoryUtilization'),
    usage('Memory per task', UNITS.bytes, 'ECS/Services', 'MemoryUtilized', 2 ** 20),
    ...balancerCharts(groups), targetChart(groups), ...classicCharts([service]), ...connectCharts(service, own)], range);
  const markers = await markersOf(service, cpu.start).catch(unlessDenied([]));
  // For alarms and scaling, a task without a reservation counts as one CPU. That percentage is of no reservation.
  const definition = service.taskDefinition && await definitionOf(service.taskDefinition);
  const reservesCpu = [definition, ...definition?.containerDefinitions ?? []].some(part => parseFloat(part?.cpu) > 0);
  return { charts: [reservesCpu ? shareOrAmount(cpuShare, cpu) : cpu, shareOrAmount(memoryShare, memory), ...others], markers };
}

/**
 * The requests, errors and latency of a project's services together, with its releases marked.
 * @type {(props: { services: Record<string, any>[], releases: Record<string, any>[] }) => unknown}
 */
export function ProjectTraffic({ services, releases }) {
  const [named, choose] = useKept('range');
  const range = rangeOf(named);
  const found = useData(async () => withValues([...balancerCharts((await Promise.all(services.map(targetGroupsOf))).flat()), ...classicCharts(services)], range),
    [services.map(service => service.deployments?.[0]?.id).join(), range], () => false, REFRESH_MS);
  const markers = useMemo(() => releases.map(release => ({ time: release.createdAt, label: `release ${release.number}` })), [releases[0]?.number]);
  if (found.fault && !found.data) return html`<${Unread} part="traffic" from=${found} />`;
  return html`<${Loaded} from=${found}>${charts => !charts.length ? html`<p class="quiet">It has no domain and no published port, so no traffic is measured.</p>`
    : html`<${Ranges} range=${range} choose=${choose} />
      <div class="charts">${charts.map(chart => html`<${Chart} key=${chart.title} ...${chart} markers=${markers} />`)}</div>`}<//>`;
}

export function ServiceMetrics({ service, range: named }) {
  const [cluster, name, range] = [clusterOf(service.serviceArn), service.serviceName, rangeOf(named)];
  const [chosen, setChosen] = useState(range);
  const choose = next => {
    history.replaceState(null, '', to('service', cluster, name, { tab: 'metrics', range: next }));
    setChosen(rangeOf(next));
  };
  const found = useData(() => serviceCharts(service, chosen), [service.serviceArn, service.deployments?.[0]?.id, chosen],
    change => change.kind === 'alarm', REFRESH_MS);
  const request = { ServiceNamespace: 'ecs', ResourceId: `service/${cluster}/${name}`, IncludeNotScaledActivities: true };
  const scaled = useData(async () => (await call('autoscaling.v1.ScalableTargets/DescribeScalingActivities', request)).ScalingActivities || [],
    [cluster, name], change => change.kind === 'service' && change.id === name);
  return html`<${Ranges} range=${chosen} choose=${choose} />
    <${Loaded} from=${found}>${({ charts, markers }) => html`
      <div class="charts">${charts.map(chart => html`<${Chart} key=${chart.title} ...${chart} markers=${markers} />`)}</div>
      ${markers.length > 0 && html`<p class="quiet">Vertical lines mark deployments, the latest of ${markers[0].label} on ${moment(markers[0].time)}.
        ${charts.some(chart => chart.thresholds.length) && ' Horizontal lines are alarm thresholds.'}</p>`}`}<//>
    <h2>Scaling</h2><${AutoScale} service=${service} />
    <${Loaded} from=${scaled}>${activities => html`<${Table} label="Scaling activities" rows=${activities} id=${row => row.ActivityId}
      empty="No scaling activities." columns=${[
        { name: 'Time', cell: row => html`<${Age} of=${row.StartTime} /> ago` },
        { name: 'State', cell: row => html`<${Status} of=${row.StatusCode} />` },
        { name: 'Message', cell: row => html`<span class="text">${row.Description}</span>` },
        { name: 'Reason', cell: row => html`<span class="text">${row.Cause}</span>` },
      ]} />`}<//>
    <${Commands} commands=${[berth(cluster, 'metric', 'show', 'CPUUtilization', '--service', name), berth(cluster, 'service', 'scaling', name)]} />`;
}

/** An alarm need not name its unit, so the names of the built-in metrics count too. */
function unitOf({ Unit, Namespace, MetricName = '', Statistic }) {
  if (Statistic === 'SampleCount') return UNITS.count;
  if (Unit === 'Percent' || (Namespace?.startsWith('AWS/') && /(Utilization|Reservation)$/.test(MetricName))) return UNITS.percent;
  if (Unit === 'Seconds' || (Namespace === ALB && MetricName === 'TargetResponseTime')) return UNITS.seconds;
  return Unit === 'Bytes' ? UNITS.bytes : UNITS.number;
}

/** What an alarm compares with its threshold. A sum depends on its period, so that is always the alarm's own. */
async function alarmChart(alarm, range) {
  const { Namespace, MetricName, Dimensions, Unit } = alarm;
  const Stat = alarm.ExtendedStatistic || alarm.Statistic;
  const own = Math.max(60, alarm.Period ?? 0, ...(alarm.Metrics ?? []).map(one => one.Period ?? one.MetricStat?.Period ?? 0));
  const period = !MetricName || ['Sum', 'SampleCount'].includes(Stat) ? own : Math.max(own, range.period);
  const queries = MetricName ? [{ Id: 'own', MetricStat: { Metric: { Namespace, MetricName, Dimensions }, Period: period, Stat, Unit } }] : alarm.Metrics;
  const watched = queries.find(one => one.ReturnData !== false);
  const { values, ...axis } = await query(queries, { ...range, period });
  return { ...axis, series: [{ label: Stat || watched.Label || watched.Id, values: values(watched.Id) }],
    title: MetricName ? `${Namespace} ${MetricName}${Unit ? `, ${Unit}` : ''}` : watched.Expression || watched.Id };
}

export function AlarmChart({ alarm }) {
  const [range, setRange] = useState(rangeOf(''));
  const found = useData(() => alarmChart(alarm, range), [alarm.AlarmArn, alarm.AlarmConfigurationUpdatedTimestamp, range], () => false, REFRESH_MS);
  return html`<${Ranges} range=${range} choose=${name => setRange(rangeOf(name))} />
    <${Loaded} from=${found}>${chart => html`<div class="charts">
      <${Chart} ...${chart} unit=${unitOf(alarm)} thresholds=${[{ label: 'Threshold', value: alarm.Threshold ?? 0 }]} /></div>`}<//>`;
}
