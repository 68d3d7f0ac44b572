// The audit trail: who changed or read what, and who was denied.

import { html, useState } from './view.js';
import { call } from './api.js';
import { Age, Commands, Fault, Loaded, quoted, to, useData } from './ui.js';
import { Table } from './table.js';

/** Each filter's name in the address and in `berth audit`, its label, and its lookup attribute. */
const FILTERS = [['user', 'User or role', 'Username'], ['action', 'Operation', 'EventName'], ['resource', 'Resource', 'ResourceName']];

/** The next events that match the filters. A page of the API can be empty although more follow. */
async function lookUp(query, token) {
  const LookupAttributes = FILTERS.filter(([name]) => query[name])
    .map(([name, , AttributeKey]) => ({ AttributeKey, AttributeValue: query[name] }));
  const request = { LookupAttributes, DeniedOnly: Boolean(query.denied), NextToken: token };
  const { Events = [], NextToken } = await call('cloudtrail.v1.Trails/LookupEvents', request);
  const rows = Events.map(event => ({ at: event.EventTime, record: JSON.parse(event.CloudTrailEvent) }));
  return rows.length || !NextToken ? { rows, token: NextToken } : lookUp(query, NextToken);
}

const user = ({ record: { userIdentity } }) => userIdentity.principalId || userIdentity.accessKeyId || '–';
const resources = ({ record }) => record.resources.map(({ ARN }) => ARN.replace(/^([^:]*:){5}/, '')).join(', ');

const COLUMNS = [
  { name: 'Time', cell: row => html`<${Age} of=${row.at} /> ago` },
  { name: 'User', cell: user },
  { name: 'Operation', cell: row => row.record.eventName },
  { name: 'Resources', cell: row => html`<span class="text">${resources(row)}</span>` },
  { name: 'Result', cell: row => row.record.errorCode ? html`<span class="bad">${row.record.errorCode}</span>` : 'OK' },
  { name: 'Address', cell: row => row.record.sourceIPAddress || '–' },
];

/** The first page, and those that were asked for after it. */
function Events({ query, first }) {
  const [older, setOlder] = useState({ rows: [], token: first.token, fault: null });
  const more = () => lookUp(query, older.token).then(
    page => setOlder({ rows: [...older.rows, ...page.rows], token: page.token, fault: null }),
    fault => setOlder({ ...older, fault }));
  return html`
    <${Table} label="Audit events" rows=${[...first.rows, ...older.rows]} id=${row => row.record.eventID} columns=${COLUMNS}
      called=${row => row.record.eventName} empty="No events found."
      detail=${row => html`<pre class="code" tabindex="0">${JSON.stringify(row.record, null, 2)}</pre>`} />
    ${older.fault && html`<${Fault} fault=${older.fault} />`}
    ${older.token && html`<p><button onClick=${more}>Older events</button></p>`}`;
}

export function Audit({ query }) {
  const filters = FILTERS.map(([name]) => query[name]);
  const found = useData(() => lookUp(query), [...filters, query.denied], () => false);
  const submit = event => {
    event.preventDefault();
    const next = to('audit', Object.fromEntries(new FormData(event.target)));
    if (next === location.hash) found.reload();
    else location.hash = next;
  };
  const options = FILTERS.filter(([name]) => query[name]).map(([name]) => quoted(`--${name}=${query[name]}`));
  const command = ['berth audit', ...options, ...(query.denied ? ['--denied'] : [])].join(' ');
  return html`<h1>Audit trail</h1>
    <form class="find" key=${command} onSubmit=${submit}>
      ${FILTERS.map(([name, label]) => html`<input name=${name} aria-label=${label} placeholder=${label} defaultValue=${query[name]} />`)}
      <label><input type="checkbox" name="denied" defaultChecked=${Boolean(query.denied)} /> Denied only</label>
      <button>Search</button>
    </form>
    <${Loaded} from=${found}>${first => html`<${Events} key=${found.at} query=${query} first=${first} />`}<//>
    <${Commands} commands=${[command, 'aws cloudtrail lookup-events']} />`;
}
