// Reading CloudWatch metrics for charts: time ranges, and values on a common time axis.

import { html } from './view.js';
import { all, now } from './api.js';

/** Name, length and period in seconds. Each has at most 360 data points. */
const RANGES = [['1h', 3600, 60], ['3h', 10800, 60], ['12h', 43200, 120], ['1d', 86400, 300], ['3d', 259200, 900], ['1w', 604800, 1800], ['2w', 1209600, 3600]]
  .map(([name, seconds, period]) => ({ name: String(name), seconds: Number(seconds), period: Number(period) }));

/** The most queries in one GetMetricData call. */
const QUERIES = 500;

export const rangeOf = name => RANGES.find(range => range.name === name) ?? RANGES[0];

export const Ranges = ({ range, choose }) => html`<div class="ranges" role="group" aria-label="Time range">${RANGES.map(({ name }) => html`
  <button type="button" aria-pressed=${name === range.name} onClick=${() => choose(name)}>${name}</button>`)}</div>`;

export const metric = (Namespace, MetricName, dimensions) =>
  ({ Namespace, MetricName, Dimensions: Object.entries(dimensions).map(([Name, Value]) => ({ Name, Value })) });

/** Equal for the same metric, whatever the order of its dimensions. */
export const metricKey = ({ Namespace, MetricName, Dimensions = [] }) =>
  JSON.stringify([Namespace, MetricName, Dimensions.map(({ Name, Value }) => `${Name}=${Value}`).sort()]);

/** Runs GetMetricData queries. `values(id)` has a value or null for each of `times`. */
export async function query(queries, { seconds, period }) {
  const end = Math.ceil(now());
  const first = Math.floor((end - seconds) / period) * period;
  const results = [];
  for (let at = 0; at < queries.length; at += QUERIES) {
    const request = { MetricDataQueries: queries.slice(at, at + QUERIES), StartTime: first, EndTime: end };
    results.push(...await all('cloudwatch.v1.Metrics/GetMetricData', request, 'MetricDataResults'));
  }
  const times = Array.from({ length: Math.ceil((end - first) / period) }, (_, at) => first + at * period);
  const values = id => {
    const found = times.map(() => null);
    for (const result of results.filter(one => one.Id === id)) {
      result.Timestamps?.forEach((time, at) => {
        const index = Math.floor((time - first) / period);
        if (index in found) found[index] = result.Values[at];
      });
    }
    return found;
  };
  return { start: end - seconds, end, times, values };
}
