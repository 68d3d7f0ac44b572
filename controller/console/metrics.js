// Metrics as lines over time, and why a service has as many tasks as it has.

import { html } from './view.js';
import { call, now } from './api.js';
import { Age, Commands, Loaded, OFTEN_MS, Status, berth, useData } from './ui.js';
import { Table } from './table.js';

const HOURS = 3;
const [WIDTH, HEIGHT] = [600, 120];

/** A metric of the last hours. */
export function Chart({ title, metric, threshold }) {
  const found = useData(async () => {
    const [EndTime, StartTime] = [Math.floor(now()), Math.floor(now()) - HOURS * 3600];
    const answer = await call('cloudwatch.v1.Metrics/GetMetricStatistics', { Period: 60, Statistics: ['Average'], ...metric, StartTime, EndTime });
    const statistic = metric.Statistics?.[0] || 'Average';
    return answer.Datapoints.map(point => [point.Timestamp, point[statistic]]).sort((left, right) => left[0] - right[0]);
  }, [JSON.stringify(metric)], () => false, 6 * OFTEN_MS);
  return html`<figure><figcaption>${title}</figcaption><${Loaded} from=${found}>${points => {
    if (!points.length) return html`<p class="quiet">No data points in the last ${HOURS} hours.</p>`;
    const most = Math.max(...points.map(([, value]) => value), threshold || 0) * 1.1 || 1;
    const begin = Math.min(points[0][0], now() - 600);
    const at = ([time, value]) => `${(WIDTH * (time - begin)) / (now() - begin)},${HEIGHT - (HEIGHT * value) / most}`;
    const newest = points.at(-1)[1];
    const said = value => value.toLocaleString('en', { maximumFractionDigits: 2 });
    return html`<svg viewBox=${`0 0 ${WIDTH} ${HEIGHT}`} role="img" aria-label=${`${title}: ${said(newest)} now, at most ${said(Math.max(...points.map(point => point[1])))}`}>
      ${threshold !== undefined && html`<line class="threshold" x1="0" x2=${WIDTH} y1=${HEIGHT - (HEIGHT * threshold) / most} y2=${HEIGHT - (HEIGHT * threshold) / most} />`}
      <polyline points=${points.map(at).join(' ')} />
      <circle r="2.5" cx=${at(points.at(-1)).split(',')[0]} cy=${at(points.at(-1)).split(',')[1]} /></svg>
      <p class="quiet">${said(newest)} now; since ${new Date(begin * 1000).toTimeString().slice(0, 5)}</p>`;
  }}<//></figure>`;
}

export function ServiceMetrics({ cluster, name }) {
  const Dimensions = [{ Name: 'ClusterName', Value: cluster }, { Name: 'ServiceName', Value: name }];
  const metric = MetricName => ({ Namespace: 'AWS/ECS', MetricName, Dimensions });
  const request = { ServiceNamespace: 'ecs', ResourceId: `service/${cluster}/${name}`, IncludeNotScaledActivities: true };
  const scaled = useData(async () => (await call('autoscaling.v1.ScalableTargets/DescribeScalingActivities', request)).ScalingActivities || [],
    [cluster, name], change => change.kind === 'service' && change.id === name);
  return html`<div class="charts"><${Chart} title="CPU, % of reservation" metric=${metric('CPUUtilization')} />
    <${Chart} title="Memory, % of reservation" metric=${metric('MemoryUtilization')} /></div>
    <h2>Scaling</h2><${Loaded} from=${scaled}>${activities => html`<${Table} label="Scaling activities" rows=${activities} id=${row => row.ActivityId}
      empty="No scaling activities." columns=${[
        { name: 'Time', cell: row => html`<${Age} of=${row.StartTime} /> ago` },
        { name: 'State', cell: row => html`<${Status} of=${row.StatusCode} />` },
        { name: 'Message', cell: row => html`<span class="text">${row.Description}</span>` },
        { name: 'Reason', cell: row => html`<span class="text">${row.Cause}</span>` },
      ]} />`}<//>
    <${Commands} commands=${[berth(cluster, 'service', 'scaling', name)]} />`;
}
