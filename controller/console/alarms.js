// Alarms: their states and charts, and creating and deleting one.

import { html } from './view.js';
import { all, call } from './api.js';
import { Choice, Count, Fields, Text, option, useForm } from './forms.js';
import { AlarmChart } from './metrics.js';
import { List } from './others.js';
import { metricKey } from './series.js';
import { Action, Age, Status, quoted, useData } from './ui.js';

const ALARMS = 'cloudwatch.v1.Alarms';
const COMPARISONS = [['GreaterThanThreshold', 'above'], ['LessThanThreshold', 'below']];

async function alarms() {
  const list = (type, field) => all(`${ALARMS}/DescribeAlarms`, { AlarmTypes: [type] }, field);
  const found = await Promise.all([list('MetricAlarm', 'MetricAlarms'), list('CompositeAlarm', 'CompositeAlarms')]);
  return found.flat().sort((left, right) => Number(right.StateValue === 'ALARM') - Number(left.StateValue === 'ALARM'));
}

function CreateAlarm() {
  const [form, bind, reset] = useForm({ name: '', namespace: 'AWS/ECS', metricName: 'CPUUtilization', key: '', stat: 'Average',
    comparison: COMPARISONS[0][0], threshold: 80, minutes: 3, notify: '' });
  const found = useData(() => all('cloudwatch.v1.Metrics/ListMetrics', { Namespace: form.namespace || 'AWS/ECS' }, 'Metrics', 4), [form.namespace], () => false);
  const names = [...new Set((found.data ?? []).map(one => one.MetricName))].sort();
  const MetricName = names.includes(form.metricName) ? form.metricName : names[0];
  const metrics = (found.data ?? []).filter(one => one.MetricName === MetricName);
  const metric = metrics.find(one => metricKey(one) === form.key) ?? metrics[0];
  const create = async () => {
    // The API would replace it.
    if ((await alarms()).some(alarm => alarm.AlarmName === form.name)) throw new Error(`Alarm ${form.name} already exists.`);
    await call(`${ALARMS}/PutMetricAlarm`, { AlarmName: form.name, ...metric, [form.stat.startsWith('p') ? 'ExtendedStatistic' : 'Statistic']: form.stat, Period: 60,
      EvaluationPeriods: form.minutes, Threshold: form.threshold, ComparisonOperator: form.comparison, AlarmActions: [form.notify].filter(Boolean) });
  };
  const dimensions = one => (one?.Dimensions ?? []).map(({ Name, Value }) => `${Name}=${Value}`);
  const command = ['berth', 'alarm', 'create', form.name || 'NAME', '--namespace', form.namespace, '--metric', MetricName ?? 'METRIC',
    ...dimensions(metric).flatMap(one => ['-d', one]), '--stat', form.stat, `--${Object.fromEntries(COMPARISONS)[form.comparison]}`, form.threshold,
    '--periods', form.minutes, ...option(form.notify.startsWith('arn:') ? '--action' : '--notify', form.notify)];
  return html`<${Action} name="Create" to="an alarm" label="Create alarm" act=${create} done=${reset} needs=${[`${ALARMS}/PutMetricAlarm`, { AlarmName: 'new' }]}
    commands=${[command.map(quoted).join(' ')]}><${Fields}>
      <${Text} label="Name" required autofocus ...${bind('name')} />
      <${Text} label="Namespace" required list="namespaces" ...${bind('namespace')} />
      <datalist id="namespaces">${['AWS/ECS', 'AWS/ApplicationELB', 'AWS/NetworkELB', 'ECS/ContainerInsights'].map(name => html`<option value=${name} />`)}</datalist>
      <${Choice} label="Metric" required hint=${found.data && !names.length && 'This namespace has no metrics yet'} options=${names} ...${bind('metricName')} value=${MetricName} />
      <${Choice} label="Of" ...${bind('key')} value=${metric && metricKey(metric)}
        options=${metrics.map(one => [metricKey(one), (one.Dimensions ?? []).map(({ Value }) => Value).join(', ') || 'no dimensions'])} />
      <${Choice} label="Statistic" options=${['Average', 'Sum', 'Minimum', 'Maximum', 'SampleCount', 'p95', 'p99']} ...${bind('stat')} />
      <${Choice} label="Fires if it is" options=${COMPARISONS} ...${bind('comparison')} />
      <${Count} label="Threshold" step="any" min="" ...${bind('threshold')} />
      <${Count} label="For this many minutes" min="1" ...${bind('minutes')} />
      <${Text} label="Notify" hint="Optional: a webhook URL or the ARN of an SNS topic" isWide ...${bind('notify')} /><//><//>`;
}

const DeleteAlarm = ({ name }) => html`<${Action} name="Delete" to=${`alarm ${name}`} danger act=${() => call(`${ALARMS}/DeleteAlarms`, { AlarmNames: [name] })}
  needs=${[`${ALARMS}/DeleteAlarms`, { AlarmNames: [name] }]} commands=${[`berth alarm delete ${quoted(name)}`]}>
  <p>Scaling policies and deployments that depend on it no longer react to its metric.</p><//>`;

export const Alarms = () => html`<${List} title="Alarms" load=${alarms} concerns=${change => change.kind === 'alarm'} id=${row => row.AlarmArn} called=${row => row.AlarmName}
  buttons=${() => html`<${CreateAlarm} />`} actions=${row => html`<${DeleteAlarm} name=${row.AlarmName} />`}
  empty="No alarms." commands=${['berth alarm list', 'aws cloudwatch describe-alarms']}
  detail=${row => row.AlarmRule ? html`<p>${row.AlarmRule}</p>` : html`<${AlarmChart} alarm=${row} />`} columns=${[
    { name: 'State', by: row => row.StateValue, cell: row => html`<${Status} of=${row.StateValue} />` },
    { name: 'Alarm', by: row => row.AlarmName, cell: row => row.AlarmName },
    { name: 'Since', cell: row => row.StateTransitionedTimestamp && html`<${Age} of=${row.StateTransitionedTimestamp} />` },
    { name: 'Reason', cell: row => html`<span class="text">${row.StateReason}</span>` },
  ]} />`;
