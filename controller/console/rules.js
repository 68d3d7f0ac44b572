// EventBridge rules, with the deliveries to their targets that are pending or have failed.

import { html } from './view.js';
import { all, ifAllowed, unlessDenied } from './api.js';
import { Table } from './table.js';
import { Age, Commands, Loaded, OFTEN_MS, Status, aws, useData, useDenial } from './ui.js';

const EVENTS = 'events.v1.EventBridge';

async function rules() {
  const buses = await all(`${EVENTS}/ListEventBuses`, {}, 'EventBuses');
  return (await Promise.all(buses.map(bus => all(`${EVENTS}/ListRules`, { EventBusName: bus.Name }, 'Rules').catch(unlessDenied([]))))).flat();
}

const visibleRules = () => ifAllowed(`${EVENTS}/ListEventBuses`, rules);

const lastError = ({ Deliveries: { LastErrorCode = '', LastErrorMessage = '' } = {} }) => [LastErrorCode, LastErrorMessage].filter(Boolean).join(': ');
const state = rule => rule.Deliveries?.IsFailing ? 'FAILING' : rule.State.startsWith('ENABLED') ? 'ENABLED' : rule.State;

/** The same for a rule and for one of its targets. */
const DELIVERIES = [
  ...['Delivered', 'Pending', 'Failed', 'Dropped'].map(name =>
    ({ name, number: true, by: row => Number(row.Deliveries?.[name] ?? 0), cell: row => Number(row.Deliveries?.[name] ?? 0).toLocaleString('en') })),
  { name: 'Last error', cell: row => row.Deliveries?.LastErrorTime
    ? html`<span class="text"><${Age} of=${row.Deliveries.LastErrorTime} /> ago, ${lastError(row)}</span>` : '–' },
];

function Rule({ rule }) {
  const request = { Rule: rule.Name, EventBusName: rule.EventBusName };
  const found = useData(() => all(`${EVENTS}/ListTargetsByRule`, request, 'Targets'), [rule.Arn, JSON.stringify(rule.Deliveries)], () => false);
  return html`${rule.Description && html`<p>${rule.Description}</p>`}
    <p><code class="text">${[rule.ScheduleExpression, rule.EventPattern].filter(Boolean).join(' ')}</code></p>
    <${Loaded} from=${found}>${targets => html`<${Table} label=${`Targets of ${rule.Name}`} rows=${targets} id=${row => row.Id} empty="It has no targets." columns=${[
      { name: 'Target', cell: row => html`${row.Id} <code class="text">${row.Arn}</code>` }, ...DELIVERIES]} />`}<//>
    <${Commands} commands=${[aws('events', 'ListTargetsByRule', request)]} />`;
}

/** Nothing for a user who may not list rules. */
export function Rules() {
  const denial = useDenial([`${EVENTS}/ListEventBuses`]);
  const found = useData(visibleRules, [], change => change.kind === 'history', OFTEN_MS);
  return !denial && html`<h2>Event rules</h2><${Loaded} from=${found}>${rows => html`
    <${Table} label="Event rules" rows=${rows} id=${row => row.Arn} called=${row => `rule ${row.Name}`} detail=${row => html`<${Rule} rule=${row} />`}
      empty=${html`No rules. <code>berth notify add URL</code> creates one that reports failures to a chat webhook.`} columns=${[
        { name: 'Rule', by: row => row.Name, cell: row => html`${row.Name}${row.EventBusName !== 'default' && html` <span class="quiet">${row.EventBusName}</span>`}` },
        { name: 'State', by: state, cell: row => html`<${Status} of=${state(row)} />` },
        ...DELIVERIES,
      ]} />`}<//>`;
}
