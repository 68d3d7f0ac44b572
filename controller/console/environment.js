// The variables and secrets of a service. An edit registers a revision of its task definition and deploys it, as `berth config` does.

import { html, useState } from './view.js';
import { call } from './api.js';
import { projectOf } from './cluster.js';
import { Area, Choice, Fields, Text, option, useForm } from './forms.js';
import { Action, Commands, Loaded, berth, clusterOf, useData } from './ui.js';
import { Table } from './table.js';

const UPDATE = 'ecs.v1.Services/UpdateService';

/** @typedef {Record<string, any>} Resource A resource as the API describes it. */
/** @typedef {{ cluster: string, service: string, container: string, flags: string[], unavailable?: string, tell: (notes: string[]) => void }} Target What is edited. */
/** @typedef {{ name: string, value?: string, valueFrom?: string }} Entry */

/** @type {(taskDefinition: string) => Promise<Resource>} */
const describe = taskDefinition => call('ecs.v1.TaskDefinitions/DescribeTaskDefinition', { taskDefinition });

/** @type {(target: Target, changes: Resource) => Promise<void>} */
async function deploy({ cluster, service, container, tell }, changes) {
  const { notes = [] } = await call('admin.v1.ServiceSetup/ConfigureService', { cluster, service, container, changes });
  tell(notes);
}

/**
 * A button that edits and deploys. `words` are the verb and the arguments of `berth config`.
 * @type {(props: { target: Target, changes: Resource, words: string[], children: unknown }) => unknown}
 */
const Edit = ({ target, changes, words: [verb, ...words], children, ...action }) => html`<${Action} ...${action} act=${() => deploy(target, changes)}
  needs=${[UPDATE, { cluster: target.cluster, service: target.service }]} unavailable=${target.unavailable}
  commands=${[berth(target.cluster, 'config', verb, target.service, ...words, ...target.flags)]}>
  ${children}<p>This deploys ${target.service} with a new revision of its task definition.</p><//>`;

/** @type {(noun: string, entry?: Entry) => Record<string, string>} */
const wording = (noun, entry) => entry ? { name: 'Change', to: `${noun} ${entry.name}` } : { name: 'Add', to: `a ${noun}`, label: `Add ${noun}` };

/** @type {(props: { target: Target, entry?: Entry }) => unknown} */
function SetVariable({ target, entry }) {
  const [form, bind, reset] = useForm({ name: '', value: '', ...entry });
  return html`<${Edit} ...${wording('variable', entry)} target=${target} closed=${reset} changes=${{ environment: [{ name: form.name, value: form.value }] }}
    words=${['set', `${form.name || 'NAME'}=${form.value}`]}><${Fields}>
      ${!entry && html`<${Text} label="Name" required autofocus pattern=${'[^=\\s]+'} hint="Without spaces or =" ...${bind('name')} />`}
      <${Area} label="Value" hint="Viewers can read it. It replaces a variable or secret of the same name." ...${bind('value')} /><//><//>`;
}

/** @type {(props: { target: Target, entry?: Entry }) => unknown} */
function SetSecret({ target, entry }) {
  const [form, bind, reset] = useForm({ name: '', source: 'new', value: '', valueFrom: '', ...entry });
  const [isNew, name] = [form.source === 'new', form.name || 'NAME'];
  const changes = isNew ? { secretValues: [{ name, value: form.value }] } : { secrets: [{ name, valueFrom: form.valueFrom.trim() }] };
  return html`<${Edit} ...${wording('secret', entry)} target=${target} closed=${reset} changes=${changes}
    words=${isNew ? ['set', '--secret', name] : ['set', '--secret-from', `${name}=${form.valueFrom || 'ARN'}`]}><${Fields}>
      ${!entry && html`<${Text} label="Name" required autofocus pattern=${'[\\w.\\-]+'} hint="Letters, digits, _, . and -" ...${bind('name')} />`}
      <${Choice} label="Source" options=${[['new', 'A new value'], ['stored', 'A stored value']]} ...${bind('source')} />
      ${isNew ? html`<${Area} label="Value" required autocomplete="off" ...${bind('value')}
        hint=${`Stored as the secret ${target.cluster}/${target.service}/${name}. The console never shows it again.`} />`
      : html`<${Text} label="ARN of a secret or parameter" isWide required ...${bind('valueFrom')} />`}<//><//>`;
}

/** @type {(props: { target: Target, entry: Entry }) => unknown} */
const Remove = ({ target, entry: { name, valueFrom } }) => html`<${Edit} name="Remove" to=${`${valueFrom ? 'secret' : 'variable'} ${name}`} danger target=${target}
  changes=${{ unset: [name] }} words=${['unset', name]}>${valueFrom && html`<p>The stored value is kept, because a rollback needs it.</p>`}<//>`;

/**
 * A reference to a secret or parameter, without the start of its ARN and its version.
 * @type {(valueFrom: string) => string}
 */
const source = valueFrom => valueFrom.replace(/^arn:.*?:(secret:|parameter)/, '').replace(/:::.*/, '');

/** @type {(service: Resource) => string | undefined} */
function whyFixed(service) {
  if (service.status !== 'ACTIVE') return 'The service has been deleted.';
  return (service.deploymentController?.type ?? 'ECS') === 'ECS' ? undefined : 'CodeDeploy or an external controller deploys this service.';
}

/** @type {(props: { service: Resource }) => unknown} */
export function Environment({ service }) {
  const arn = service.taskDefinition?.includes(':task-definition/') && service.taskDefinition;
  const found = useData(async () => arn ? (await describe(arn)).taskDefinition.containerDefinitions : [], [arn], () => false);
  const [chosen, choose] = useState('Main');
  const [notes, tell] = useState([]);
  const project = projectOf(service);
  return html`<${Loaded} from=${found}>${containers => {
    const container = containers.find(one => one.name === chosen) ?? containers.find(one => one.essential !== false);
    if (!container) return html`<p class="quiet">The service has no task definition of its own.</p>`;
    const target = { cluster: clusterOf(service.serviceArn), service: service.serviceName, container: container.name,
      flags: option('--container', containers.length > 1 ? container.name : ''), unavailable: whyFixed(service), tell };
    const list = (title, rows, Form, column) => html`<div class="head"><h2>${title}</h2><span class="buttons"><${Form} target=${target} /></span></div>
      <${Table} label=${title} rows=${rows} id=${row => row.name} sorted=${{ column: 0 }} columns=${[
        { name: 'Name', by: row => row.name, cell: row => html`<code>${row.name}</code>` },
        column,
        { name: 'Actions', cell: row => html`<span class="actions"><${Form} target=${target} entry=${row} /><${Remove} target=${target} entry=${row} /></span>` },
      ]} />`;
    return html`
      ${project && html`<p class="notice">${project.kind} ${project.name} defines this service. Make the same change in its ${project.kind === 'Stack'
        ? 'template, or a stack update may undo it' : html`file, or the next <code>berth apply</code> undoes it`}.</p>`}
      ${notes.map(note => html`<p class="notice" role="status">${note}</p>`)}
      ${containers.length > 1 && html`<${Fields}><${Choice} label="Container" options=${containers.map(one => one.name)} value=${container.name} change=${choose} /><//>`}
      ${list('Variables', container.environment ?? [], SetVariable, { name: 'Value', cell: row => html`<code class="text lines">${row.value}</code>` })}
      ${container.environmentFiles?.map(file => html`<p>More variables come from <code class="text">${file.value}</code>.</p>`)}
      ${list('Secrets', container.secrets ?? [], SetSecret, { name: 'Stored in', cell: row => html`<span class="text" title=${row.valueFrom}>${source(row.valueFrom)}</span>` })}
      <${Commands} commands=${[berth(target.cluster, 'config', 'show', target.service, ...target.flags)]} />`;
  }}<//>`;
}
