// Secrets and parameters. The console can create, change and delete them, and never shows a value.

import { html } from './view.js';
import { all, call } from './api.js';
import { clusters } from './cluster.js';
import { Area, Choice, Fields, Text, newToken, option, useForm } from './forms.js';
import { List } from './others.js';
import { Action, Age, quoted, useData } from './ui.js';

const CREATE_SECRET = 'secretsmanager.v1.Secrets/CreateSecret';
const PUT_PARAMETER = 'ssm.v1.Parameters/PutParameter';

async function names() {
  const [secrets, parameters] = await Promise.all([
    all('secretsmanager.v1.Secrets/ListSecrets', {}, 'SecretList'), all('ssm.v1.Parameters/DescribeParameters', {}, 'Parameters')]);
  return [...secrets.map(one => ({ kind: 'Secret', name: one.Name, arn: one.ARN, at: one.LastChangedDate, about: one.Description })),
    ...parameters.map(one => ({ kind: one.Type, name: one.Name, arn: one.ARN || one.Name, at: one.LastModifiedDate, about: one.Description }))];
}

/** `samples` are names, of which the user must be allowed one. */
function Create({ noun, samples, done }) {
  const [form, bind, reset] = useForm({ name: '', value: '', description: '', type: 'SecureString' });
  const common = { Name: form.name, Description: form.description || undefined };
  const isSecret = noun === 'secret';
  const create = () => isSecret ? call(CREATE_SECRET, { ...common, SecretString: form.value, ClientRequestToken: newToken() })
    : call(PUT_PARAMETER, { ...common, Value: form.value, Type: form.type });
  const command = ['berth', noun, isSecret ? 'create' : 'put', form.name || 'NAME', '-f', 'FILE', ...isSecret ? [] : ['--type', form.type], ...option('--description', form.description)];
  return html`<${Action} name="Create" to=${`a ${noun}`} label=${`Create ${noun}`} act=${create} done=${done} closed=${reset}
    needs=${[isSecret ? CREATE_SECRET : PUT_PARAMETER, ...samples.map(Name => ({ Name }))]} commands=${[command.map(quoted).join(' ')]}><${Fields}>
      <${Text} label="Name" required autofocus placeholder=${isSecret ? 'shop/database' : '/shop/database/url'} ...${bind('name')} />
      ${!isSecret && html`<${Choice} label="Type" options=${['SecureString', 'String', 'StringList']} ...${bind('type')} />`}
      <${Text} label="Description" ...${bind('description')} />
      <${Area} label="Value" required autocomplete="off" ...${bind('value')} /><//><//>`;
}

/** @type {(props: { of: { kind: string, name: string }, done: () => void }) => unknown} */
function RowActions({ of: { kind, name }, done }) {
  const [{ value }, bind, reset] = useForm({ value: '' });
  const isSecret = kind === 'Secret';
  const [noun, named] = isSecret ? ['secret', { SecretId: name }] : ['parameter', { Name: name }];
  const [put, remove] = isSecret ? ['secretsmanager.v1.Secrets/PutSecretValue', 'secretsmanager.v1.Secrets/DeleteSecret']
    : [PUT_PARAMETER, 'ssm.v1.Parameters/DeleteParameter'];
  const change = () => call(put, { ...named, ...isSecret ? { SecretString: value, ClientRequestToken: newToken() } : { Value: value, Type: kind, Overwrite: true } });
  const command = (...words) => [['berth', noun, ...words].map(quoted).join(' ')];
  return html`<span class="buttons"><${Action} name="Change" to=${`${noun} ${name}`} act=${change} done=${done} closed=${reset} needs=${[put, named]}
      commands=${command('put', name, '-f', 'FILE', ...isSecret ? [] : ['--type', kind])}>
      <${Fields}><${Area} label="New value" required autofocus autocomplete="off" ...${bind('value')} /><//>
      <p>Running tasks keep the old value until their service is deployed again.</p><//>
    <${Action} name="Delete" to=${`${noun} ${name}`} danger act=${() => call(remove, named)} done=${done} needs=${[remove, named]} commands=${command('delete', name)}>
      <p>A task that needs it can no longer start. ${isSecret ? 'It can be restored for 30 days.' : 'It cannot be restored.'}</p><//></span>`;
}

/** A key that is limited to a cluster may create names under the cluster's name. */
function Buttons({ done }) {
  const prefixes = ['new', ...(useData(clusters, [], () => false).data ?? []).map(one => one.clusterName)];
  return html`<${Create} noun="secret" samples=${prefixes.map(prefix => `${prefix}/new`)} done=${done} />
    <${Create} noun="parameter" samples=${prefixes.map(prefix => `/${prefix}/new`)} done=${done} />`;
}

export const Values = () => html`<${List} title="Secrets and parameters" id=${row => row.arn} empty="No secrets or parameters." load=${names}
  actions=${(row, reload) => html`<${RowActions} of=${row} done=${reload} />`}
  buttons=${reload => html`<${Buttons} done=${reload} />`} commands=${['berth secret list', 'berth parameter list']} columns=${[
    { name: 'Name', by: row => row.name, cell: row => row.name },
    { name: 'Kind', by: row => row.kind, cell: row => row.kind },
    { name: 'Changed', by: row => -row.at, cell: row => row.at && html`<${Age} of=${row.at} /> ago` },
    { name: 'Description', cell: row => html`<span class="text">${row.about}</span>` },
    { name: 'ARN', cell: row => html`<code class="text">${row.arn}</code>` },
  ]} />`;
