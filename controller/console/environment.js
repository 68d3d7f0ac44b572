// The variables and secrets of a service. An edit registers a revision of its task definition and deploys it, as `berth config` does.

import { html, useState } from './view.js';
import { call } from './api.js';
import { projectOf } from './cluster.js';
import { Area, Choice, Fields, Text, newToken, option, useForm } from './forms.js';
import { registrable } from './register.js';
import { Action, Commands, Loaded, berth, clusterOf, short, useData } from './ui.js';
import { Table } from './table.js';
import { unlessMissing } from './undo.js';

const SECRETS = 'secretsmanager.v1.Secrets';
const UPDATE = 'ecs.v1.Services/UpdateService';

/** @typedef {Record<string, any>} Resource A resource as the API describes it. */
/** @typedef {{ cluster: string, service: string, container: string, flags: string[], unavailable?: string }} Target What is edited. */
/** @typedef {{ name: string, value?: string, valueFrom?: string }} Entry */

/** @type {(taskDefinition: string) => Promise<Resource>} */
const describe = taskDefinition => call('ecs.v1.TaskDefinitions/DescribeTaskDefinition', { taskDefinition, include: ['TAGS'] });

/**
 * Edits the container and deploys the result. The service is read again, so that a deployment since the page was loaded is not undone.
 * @type {(target: Target, edit: (container: Resource, definition: Resource) => unknown) => Promise<void>}
 */
async function deploy({ cluster, service, container: name }, edit) {
  const { services: [current] = [] } = await call('ecs.v1.Services/DescribeServices', { cluster, services: [service] });
  if (current?.status !== 'ACTIVE') throw new Error(`Service ${service} has been deleted.`);
  const { taskDefinition, tags = [] } = await describe(current.taskDefinition);
  const container = taskDefinition.containerDefinitions.find(one => one.name === name);
  if (!container) throw new Error(`${short(current.taskDefinition)} has no container ${name}.`);
  await edit(container, taskDefinition);
  // Without the checksum, `berth apply` sees that this revision is not that of its file.
  const kept = tags.filter(({ key }) => key !== 'berth:checksum' && !key.startsWith('aws:'));
  const registered = await call('ecs.v1.TaskDefinitions/RegisterTaskDefinition', { ...registrable(taskDefinition), tags: kept.length ? kept : undefined });
  await call(UPDATE, { cluster, service, taskDefinition: registered.taskDefinition.taskDefinitionArn });
}

/** @type {(container: Resource, name: string) => void} */
function unset(container, name) {
  for (const list of ['environment', 'secrets']) container[list] = container[list]?.filter(entry => entry.name !== name);
}

/**
 * A name is either a variable or a secret.
 * @type {(container: Resource, list: 'environment' | 'secrets', entry: Entry) => void}
 */
function set(container, list, entry) {
  unset(container, entry.name);
  container[list] = [...container[list] ?? [], entry];
}

/**
 * Lets a role read the secret with this ARN. An existing resource policy is never replaced.
 * @type {(SecretId: string, role: string) => Promise<void>}
 */
async function grant(SecretId, role) {
  const [, partition, , , account] = SecretId.split(':');
  const AWS = role.startsWith('arn:') ? role : `arn:${partition}:iam::${account}:role/${role}`;
  const { ResourcePolicy: known } = await call(`${SECRETS}/GetResourcePolicy`, { SecretId });
  if (known?.includes(`"${AWS}"`)) return;
  if (known) throw new Error('The secret has another resource policy.');
  const Statement = [{ Effect: 'Allow', Principal: { AWS }, Action: 'secretsmanager:GetSecretValue', Resource: '*' }];
  await call(`${SECRETS}/PutResourcePolicy`, { SecretId, ResourcePolicy: JSON.stringify({ Version: '2012-10-17', Statement }) });
}

/**
 * Stores a value, and returns a reference to this version of it, so that a rollback gets the previous value.
 * @type {(target: Target, entry: Entry, role: string | undefined, warn: (text: string) => void) => Promise<string>}
 */
async function store({ cluster, service }, { name, value }, role, warn) {
  const [SecretId, version] = [`${cluster}/${service}/${name}`, { SecretString: value, ClientRequestToken: newToken() }];
  const stored = await call(`${SECRETS}/PutSecretValue`, { SecretId, ...version }).catch(unlessMissing(null))
    ?? await call(`${SECRETS}/CreateSecret`, { Name: SecretId, ...version, Tags: [{ Key: 'berth:cluster', Value: cluster }] });
  if (role) await grant(stored.ARN, role)
    .catch(fault => warn(`New tasks start only if the role ${short(role)} may read the secret ${SecretId}. Granting that failed: ${fault.message}`));
  return `${stored.ARN}:::${stored.VersionId}`;
}

/**
 * A button that edits and deploys. `words` are the verb and the arguments of `berth config`.
 * @type {(props: { target: Target, edit: (container: Resource, definition: Resource) => unknown, words: string[], children: unknown }) => unknown}
 */
const Edit = ({ target, edit, words: [verb, ...words], children, ...action }) => html`<${Action} ...${action} act=${() => deploy(target, edit)}
  needs=${[UPDATE, { cluster: target.cluster, service: target.service }]} unavailable=${target.unavailable}
  commands=${[berth(target.cluster, 'config', verb, target.service, ...words, ...target.flags)]}>
  ${children}<p>This deploys ${target.service} with a new revision of its task definition.</p><//>`;

/** @type {(noun: string, entry?: Entry) => Record<string, string>} */
const wording = (noun, entry) => entry ? { name: 'Change', to: `${noun} ${entry.name}` } : { name: 'Add', to: `a ${noun}`, label: `Add ${noun}` };

/** @type {(props: { target: Target, entry?: Entry }) => unknown} */
function SetVariable({ target, entry }) {
  const [form, bind, reset] = useForm({ name: '', value: '', ...entry });
  return html`<${Edit} ...${wording('variable', entry)} target=${target} closed=${reset} edit=${container => set(container, 'environment', form)}
    words=${['set', `${form.name || 'NAME'}=${form.value}`]}><${Fields}>
      ${!entry && html`<${Text} label="Name" required autofocus pattern=${'[^=\\s]+'} hint="Without spaces or =" ...${bind('name')} />`}
      <${Area} label="Value" hint="Viewers can read it. It replaces a variable or secret of the same name." ...${bind('value')} /><//><//>`;
}

/** @type {(props: { target: Target, entry?: Entry, warn: (text: string) => void }) => unknown} */
function SetSecret({ target, entry, warn }) {
  const [form, bind, reset] = useForm({ name: '', source: 'new', value: '', valueFrom: '', ...entry });
  const [isNew, name] = [form.source === 'new', form.name || 'NAME'];
  const edit = async (container, { executionRoleArn }) => {
    warn('');
    set(container, 'secrets', { name, valueFrom: isNew ? await store(target, form, executionRoleArn, warn) : form.valueFrom.trim() });
    // The registration then checks that the user may read the secret.
    if (!executionRoleArn) container.dockerLabels = { ...container.dockerLabels, 'berth.execution-role': 'none' };
  };
  return html`<${Edit} ...${wording('secret', entry)} target=${target} closed=${reset} edit=${edit}
    words=${isNew ? ['set', '--secret', name] : ['set', '--secret-from', `${name}=${form.valueFrom || 'ARN'}`]}><${Fields}>
      ${!entry && html`<${Text} label="Name" required autofocus pattern=${'[\\w.\\-]+'} hint="Letters, digits, _, . and -" ...${bind('name')} />`}
      <${Choice} label="Source" options=${[['new', 'A new value'], ['stored', 'A stored value']]} ...${bind('source')} />
      ${isNew ? html`<${Area} label="Value" required autocomplete="off" ...${bind('value')}
        hint=${`Stored as the secret ${target.cluster}/${target.service}/${name}. The console never shows it again.`} />`
      : html`<${Text} label="ARN of a secret or parameter" isWide required ...${bind('valueFrom')} />`}<//><//>`;
}

/** @type {(props: { target: Target, entry: Entry }) => unknown} */
const Remove = ({ target, entry: { name, valueFrom } }) => html`<${Edit} name="Remove" to=${`${valueFrom ? 'secret' : 'variable'} ${name}`} danger target=${target}
  edit=${container => unset(container, name)} words=${['unset', name]}>${valueFrom && html`<p>The stored value is kept, because a rollback needs it.</p>`}<//>`;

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
  const [warning, warn] = useState('');
  const project = projectOf(service);
  return html`<${Loaded} from=${found}>${containers => {
    const container = containers.find(one => one.name === chosen) ?? containers.find(one => one.essential !== false);
    if (!container) return html`<p class="quiet">The service has no task definition of its own.</p>`;
    const target = { cluster: clusterOf(service.serviceArn), service: service.serviceName, container: container.name,
      flags: option('--container', containers.length > 1 ? container.name : ''), unavailable: whyFixed(service) };
    const list = (title, rows, Form, column) => html`<div class="head"><h2>${title}</h2><span class="buttons"><${Form} target=${target} warn=${warn} /></span></div>
      <${Table} label=${title} rows=${rows} id=${row => row.name} sorted=${{ column: 0 }} columns=${[
        { name: 'Name', by: row => row.name, cell: row => html`<code>${row.name}</code>` },
        column,
        { name: 'Actions', cell: row => html`<span class="actions"><${Form} target=${target} entry=${row} warn=${warn} /><${Remove} target=${target} entry=${row} /></span>` },
      ]} />`;
    return html`
      ${project && html`<p class="notice">${project.kind} ${project.name} defines this service. Make the same change in its ${project.kind === 'Stack'
        ? 'template, or a stack update may undo it' : html`file, or the next <code>berth apply</code> undoes it`}.</p>`}
      ${warning && html`<p class="notice fault" role="alert">${warning}</p>`}
      ${containers.length > 1 && html`<${Fields}><${Choice} label="Container" options=${containers.map(one => one.name)} value=${container.name} change=${choose} /><//>`}
      ${list('Variables', container.environment ?? [], SetVariable, { name: 'Value', cell: row => html`<code class="text lines">${row.value}</code>` })}
      ${container.environmentFiles?.map(file => html`<p>More variables come from <code class="text">${file.value}</code>.</p>`)}
      ${list('Secrets', container.secrets ?? [], SetSecret, { name: 'Stored in', cell: row => html`<span class="text" title=${row.valueFrom}>${source(row.valueFrom)}</span>` })}
      <${Commands} commands=${[berth(target.cluster, 'config', 'show', target.service, ...target.flags)]} />`;
  }}<//>`;
}
