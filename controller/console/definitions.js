// Task definitions: the families, and a revision beside another.

import { html } from './view.js';
import { all, call } from './api.js';
import { CreateService } from './actions.js';
import { clusters } from './cluster.js';
import { Register, written } from './register.js';
import { RunTask } from './run.js';
import { Age, Commands, Loaded, Status, aws, quoted, short, to, useData } from './ui.js';
import { Table } from './table.js';

const LIST = 'ecs.v1.TaskDefinitions/ListTaskDefinitions';
const isDefinition = change => change.kind === 'taskDefinition';

export function Definitions() {
  const found = useData(async () => {
    const newest = new Map();
    for (const arn of await all(LIST, { status: 'ACTIVE' }, 'taskDefinitionArns')) {
      const [family, revision] = short(arn).split(':');
      const seen = newest.get(family) || { family, revision: 0, count: 0 };
      newest.set(family, { family, revision: Math.max(seen.revision, Number(revision)), count: seen.count + 1 });
    }
    return [...newest.values()];
  }, [], isDefinition);
  return html`<div class="head"><h1>Task definitions</h1><span class="buttons"><${Register} label="Register task definition" /></span></div>
    <${Loaded} from=${found}>${families => html`<${Table} label="Task definitions" rows=${families} id=${row => row.family}
      empty="No task definitions are registered." columns=${[
        { name: 'Family', by: row => row.family, cell: row => html`<a href=${to('definition', row.family)}>${row.family}</a>` },
        { name: 'Newest', number: true, by: row => row.revision, cell: row => row.revision },
        { name: 'Active revisions', number: true, by: row => row.count, cell: row => row.count },
      ]} />`}<//>`;
}

export function Definition({ path: [named, revision], query }) {
  const [family, ofName] = named.split(':');
  const wanted = revision || ofName;
  const describe = async taskDefinition => (await call('ecs.v1.TaskDefinitions/DescribeTaskDefinition', { taskDefinition })).taskDefinition;
  const found = useData(async () => {
    const arns = await all(LIST, { familyPrefix: family, sort: 'DESC' }, 'taskDefinitionArns', 5);
    const revisions = arns.map(short).filter(name => name.split(':')[0] === family).map(name => Number(name.split(':')[1]));
    const [shown, other] = await Promise.all([describe(wanted ? `${family}:${wanted}` : family), query.with && describe(`${family}:${query.with}`)]);
    return { shown, other, revisions, known: await clusters() };
  }, [family, wanted, query.with], change => isDefinition(change) && change.id.startsWith(`${family}:`));
  const choose = name => event => {
    const chosen = { revision: wanted, with: query.with, [name]: event.target.value };
    location.hash = to(...['definition', family, chosen.revision].filter(Boolean), { with: chosen.with });
  };
  return html`<${Loaded} from=${found}>${({ shown, other, revisions, known }) => html`
    <p class="way"><a href="#/definitions">Task definitions</a></p>
    <div class="head"><h1>${family}:${shown.revision}</h1> <${Status} of=${shown.status} />
      <span>registered <${Age} of=${shown.registeredAt} /> ago by ${short(shown.registeredBy)}</span>
      <span class="buttons"><${RunTask} key=${shown.revision} taskDefinition=${`${family}:${shown.revision}`} />
        <${CreateService} clusters=${known} definition=${`${family}:${shown.revision}`} />
        <${Register} key=${shown.taskDefinitionArn} name="New revision" to=${`of ${family}`} from=${shown} /></span></div>
    <p class="find"><label>Revision <select onChange=${choose('revision')}>${revisions.map(one => html`
        <option selected=${one === shown.revision}>${one}</option>`)}</select></label>
      <label>Compared with <select onChange=${choose('with')}><option value="">none</option>${revisions.filter(one => one !== shown.revision).map(one => html`
        <option selected=${String(one) === query.with}>${one}</option>`)}</select></label></p>
    ${other ? html`<${Difference} before=${written(other)} after=${written(shown)} />`
      : html`<pre class="code" tabindex="0" aria-label="The task definition">${written(shown)}</pre>`}
    <${Commands} commands=${[`berth task-definition describe ${quoted(`${family}:${shown.revision}`)}`,
      aws('ecs', 'DescribeTaskDefinition', { taskDefinition: `${family}:${shown.revision}` })]} />`}<//>`;
}

/** Lines that both have, that only one has, in their order. */
function difference(before, after) {
  const common = Array.from({ length: before.length + 1 }, () => new Uint16Array(after.length + 1));
  for (let left = before.length - 1; left >= 0; left--) {
    for (let right = after.length - 1; right >= 0; right--) {
      common[left][right] = before[left] === after[right] ? common[left + 1][right + 1] + 1 : Math.max(common[left + 1][right], common[left][right + 1]);
    }
  }
  const lines = [];
  for (let left = 0, right = 0; left < before.length || right < after.length;) {
    if (before[left] === after[right]) lines.push([' ', before[left++], right++]);
    else if (right >= after.length || (left < before.length && common[left + 1][right] >= common[left][right + 1])) lines.push(['-', before[left++]]);
    else lines.push(['+', after[right++]]);
  }
  return lines;
}

function Difference({ before, after }) {
  const lines = difference(before.split('\n'), after.split('\n'));
  if (lines.every(([sign]) => sign === ' ')) return html`<p>They are the same.</p>`;
  return html`<pre class="code" tabindex="0" aria-label="Differences">${lines.map(([sign, text]) => {
    const line = `${sign} ${text}\n`;
    return sign === '+' ? html`<ins>${line}</ins>` : sign === '-' ? html`<del>${line}</del>` : line;
  })}</pre>`;
}
