// Schedules and scheduled rules: the list, the history of one, and creating, running and pausing one.

import { html } from './view.js';
import { all, call, denials } from './api.js';
import { clusters } from './cluster.js';
import { Area, Choice, Count, Fields, Text, option } from './forms.js';
import { awsvpcOf } from './network.js';
import { Rules } from './rules.js';
import { useTaskForm } from './run.js';
import { Table } from './table.js';
import { Action, Age, Commands, Facts, Loaded, OFTEN_MS, Status, berth, brief, clusterOf, count, duration, quoted, short, to, useData } from './ui.js';

const JOBS = 'jobs.v1.Jobs';
const OVERLAPS = [['allow', 'Start anyway'], ['skip', 'Skip the new run'], ['replace', 'Stop the old run']];
const isSchedule = change => change.kind === 'schedule';
const command = (verb, name) => `berth schedule ${verb} ${quoted(name)}`;

const When = ({ of }) => of ? html`<time class="status" datetime=${new Date(of * 1000).toISOString()}>
  ${new Date(of * 1000).toLocaleString('en', { month: 'short', day: 'numeric', hour: '2-digit', minute: '2-digit', hourCycle: 'h23', timeZoneName: 'short' })}</time>` : '–';
const expression = job => html`<code class="status">${job.expression}</code>${job.timezone && job.timezone !== 'UTC' && html` <span class="quiet">${job.timezone}</span>`}`;
const targets = job => (job.targets ?? []).map((one, at) => [at > 0 && ', ', one.taskDefinition
  ? html`<a href=${to('definition', one.taskDefinition)}>${one.taskDefinition}</a> in ${one.cluster}` : one.arn.split(':').pop()]);

/** The jobs of the region, or those of the clusters that the user may see. */
export async function jobsOf(known) {
  const requests = [{}, ...known.map(one => ({ cluster: one.clusterName }))];
  const denied = await denials(`${JOBS}/ListJobs`, requests);
  const allowed = denied[0] ? requests.filter((_, at) => !denied[at]) : [requests[0]];
  const found = (await Promise.all(allowed.map(request => all(`${JOBS}/ListJobs`, request, 'jobs')))).flat();
  return [...new Map(found.map(job => [job.arn, job])).values()];
}

export function Schedules() {
  const found = useData(async () => jobsOf(await clusters()), [], isSchedule, OFTEN_MS);
  return html`<div class="head"><h1>Schedules</h1><span class="buttons"><${CreateSchedule} /></span></div>
    <${Loaded} from=${found}>${jobs => html`<${Table} label="Schedules" rows=${jobs} id=${row => row.arn}
      empty="No schedules. A schedule runs a task at set times, and records what became of each run." columns=${[
        { name: 'Schedule', by: row => row.name, cell: row => html`<a href=${to('schedule', row.name)}>${row.name}</a>` },
        { name: 'When', cell: expression },
        { name: 'Runs', cell: targets },
        { name: 'Last run', by: row => row.lastRun?.status ?? '', cell: ({ lastRun: run }) => run
          ? html`<${Status} of=${run.status} title=${run.reason} /> <span class="status"><${Age} of=${run.scheduledAt} /> ago</span>` : '–' },
        { name: 'Next run', by: row => row.nextRunAt ?? Infinity, cell: row => row.state === 'ENABLED' ? html`<${When} of=${row.nextRunAt} />` : html`<${Status} of=${row.state} />` },
        { name: 'Actions', cell: row => row.state !== 'DELETED' && html`<${RunNow} job=${row} />` },
      ]} />
      <${Commands} commands=${['berth schedule list --all']} />`}<//>
    <${Rules} />`;
}

/** The options of `berth schedule create` for an expression. */
function timing(text) {
  const [, kind, inner = ''] = text.match(/^(cron|rate|at)\((.*)\)$/) ?? [];
  return kind === 'rate' ? ['--every', inner.replace(/ (.).*/, '$1')] : [`--${kind ?? 'cron'}`, inner];
}

function CreateSchedule() {
  const { form, bind, fields, definition, clusters: known } = useTaskForm(undefined, {
    name: '', expression: 'cron(0 3 * * ? *)', timezone: Intl.DateTimeFormat().resolvedOptions().timeZone, command: '', overlap: 'skip', reruns: 0 });
  const words = form.command.split('\n').filter(Boolean);
  const network = definition.isAwsvpc ? awsvpcOf(form) : { subnets: [], securityGroups: [] };
  const task = { cluster: form.cluster, taskDefinition: form.taskDefinition, command: words, ...network };
  const request = { name: form.name, expression: form.expression, timezone: form.timezone, task,
    policy: { overlap: form.overlap, timeoutSeconds: 60 * (form.minutes ?? 0), reruns: form.reruns } };
  const flags = ['-t', form.taskDefinition ?? 'FAMILY', '--timezone', form.timezone, '--overlap', form.overlap, ...option('--run-timeout', form.minutes && `${form.minutes}m`),
    ...option('--reruns', form.reruns || ''), ...network.subnets.flatMap(id => ['--subnet', id]), ...network.securityGroups.flatMap(id => ['--security-group', id])];
  return html`<${Action} name="Create" to="a schedule" label="Create schedule" act=${() => call(`${JOBS}/PutJob`, request)}
    needs=${[`${JOBS}/PutJob`, ...known.map(one => ({ name: 'new', task: { cluster: one.clusterName, taskDefinition: form.taskDefinition } }))]}
    done=${({ job }) => { location.hash = to('schedule', job.name); }}
    commands=${[berth(form.cluster, 'schedule', 'create', form.name || 'NAME', ...timing(form.expression), ...flags, ...words.length ? ['--', ...words] : [])]}><${Fields}>
      <${Text} label="Name" required autofocus ...${bind('name')} />
      <${Text} label="Expression" required hint="cron(MIN HOUR DAY MONTH WEEKDAY YEAR), rate(5 minutes) or at(2030-01-31T09:00:00)" ...${bind('expression')} />
      <${Text} label="Time zone" required list="zones" ...${bind('timezone')} />
      <datalist id="zones">${['UTC', ...Intl.supportedValuesOf('timeZone')].map(name => html`<option value=${name} />`)}</datalist>
      ${fields}
      <${Area} label="Command" hint="One argument per line. Empty: that of the task definition" rows="2" ...${bind('command')} />
      <${Choice} label="If the last run is still active" options=${OVERLAPS} ...${bind('overlap')} />
      <${Count} label="Timeout, minutes" hint="Empty: none" required=${false} min="1" ...${bind('minutes')} />
      <${Count} label="Reruns after a failure" max="10" ...${bind('reruns')} /><//><//>`;
}

const RunNow = ({ job: { name, policy } }) => html`<${Action} name="Run now" to=${name} title=${`Run now: ${name}`} act=${() => call(`${JOBS}/RunJob`, { name })}
  needs=${[`${JOBS}/RunJob`, { name }]} done=${() => { location.hash = to('schedule', name); }} commands=${[command('run', name)]}>
  <p>Starts an extra run. ${{ skip: 'It is skipped if another run is active.', replace: 'An active run is stopped.' }[policy?.overlap]}</p><//>`;

function Actions({ job }) {
  const { name } = job;
  const update = { name, isEnabled: job.state !== 'ENABLED' };
  return html`<${RunNow} job=${job} />${job.kind === 'schedule' && html`
    <${Action} name=${update.isEnabled ? 'Enable' : 'Disable'} to=${name} act=${() => call(`${JOBS}/UpdateJob`, update)} needs=${[`${JOBS}/UpdateJob`, update]}
      commands=${[`${command('update', name)} --${update.isEnabled ? 'enable' : 'disable'}`]}>
      <p>${update.isEnabled ? 'It runs again from its next fire time.' : 'It starts no more runs. Active runs continue.'}</p><//>
    <${Action} name="Delete" to=${name} danger act=${() => call(`${JOBS}/DeleteJob`, { name })} needs=${[`${JOBS}/DeleteJob`, { name }]}
      done=${() => { location.hash = to('schedules'); }} commands=${[command('delete', name)]}><p>Its running tasks continue.</p><//>`}`;
}

export function Schedule({ path: [name] }) {
  const found = useData(() => call(`${JOBS}/DescribeJob`, { name }), [name], isSchedule, OFTEN_MS);
  return html`<p class="way"><a href=${to('schedules')}>Schedules</a></p><${Loaded} from=${found}>${({ job, runs = [] }) => html`
    <div class="head"><h1>${job.name}</h1><${Status} of=${job.state} /><span class="buttons">${job.state !== 'DELETED' && html`<${Actions} job=${job} />`}</span></div>
    ${job.description && html`<p>${job.description}</p>`}
    <${Facts} of=${{
      When: expression(job), 'Next run': html`<${When} of=${job.nextRunAt} />`, Runs: job.targets?.length && targets(job),
      'If a run is still active': Object.fromEntries(OVERLAPS)[job.policy?.overlap || 'allow'],
      Timeout: job.policy?.timeoutSeconds && duration(job.policy.timeoutSeconds), Reruns: job.policy?.reruns,
    }} />
    <h2>History</h2>
    <${Table} label="History" rows=${runs} id=${row => String(row.id)} empty="It has not run yet." columns=${[
      { name: 'Scheduled', by: row => row.scheduledAt, cell: row => html`<${When} of=${row.scheduledAt} />${row.isManual && html` <span class="quiet">manual</span>`}` },
      { name: 'Result', by: row => row.status, cell: row => html`<${Status} of=${row.status} />
        ${row.fireTimes > 1 && ` ${count(Number(row.fireTimes), 'time')}`}${row.attempts > 1 && ` in attempt ${row.attempts}`}` },
      { name: 'Duration', cell: row => row.startedAt && (row.endedAt ? duration(row.endedAt - row.startedAt) : html`<${Age} of=${row.startedAt} />`) },
      { name: 'Exit code', cell: row => String(row.exitCode ?? '') },
      { name: 'Tasks', cell: row => (row.taskArns ?? []).map(arn => html`<div><a href=${to('task', clusterOf(arn), short(arn))}>${brief(arn)}</a></div>`) },
      { name: 'Reason', cell: row => html`<span class="text">${row.reason}</span>` },
    ]} />
    <${Commands} commands=${[command('history', name)]} />`}<//>`;
}
