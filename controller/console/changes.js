// Creating and updating a stack: the template and its parameters become a change set, which is reviewed and then executed.

import { html, useEffect, useState } from './view.js';
import { all, call } from './api.js';
import { Area, Check, Choice, Section, Text, newToken, useForm } from './forms.js';
import { Table } from './table.js';
import { Commands, Fault, Loaded, Status, count, quoted, to, useData, useDenial } from './ui.js';

export const STACKS = 'cloudformation.v1.Stacks';
/** Stacks are not in the change feed, so their pages poll: quickly during an operation. */
export const pollPeriod = state => /(?<!REVIEW)_IN_PROGRESS$/.test(state) ? 1000 : 5000;
export const never = () => false;
/** The limit of the API for a template in the request. */
const TEMPLATE_BYTES = 51200;
const TYPING_MS = 400;

export const describeStack = async StackName => (await call(`${STACKS}/DescribeStacks`, { StackName })).Stacks[0];
export const changeSetsOf = StackName => all(`${STACKS}/ListChangeSets`, { StackName }, 'Summaries');

/** Deletes a change set, and the empty stack that existed only for it. */
async function discard({ ChangeSetId, StackId }) {
  await call(`${STACKS}/DeleteChangeSet`, { ChangeSetName: ChangeSetId, StackName: StackId });
  const isEmpty = (await describeStack(StackId)).StackStatus === 'REVIEW_IN_PROGRESS' && !(await changeSetsOf(StackId)).length;
  if (isEmpty) await call(`${STACKS}/DeleteStack`, { StackName: StackId });
}

async function describeChangeSet(request) {
  const first = await call(`${STACKS}/DescribeChangeSet`, request);
  return { ...first, Changes: first.NextToken ? await all(`${STACKS}/DescribeChangeSet`, request, 'Changes') : first.Changes ?? [] };
}

const REPLACEMENTS = { True: 'replaced', Conditional: 'may be replaced' };

/** What a change set would do, with the buttons that execute and discard it. */
export function ChangeSet({ id, stack, executed = undefined, discarded, discardLabel = 'Discard' }) {
  const request = { ChangeSetName: id, StackName: stack };
  const found = useData(() => describeChangeSet(request), [id], never, pollPeriod(''));
  const denials = [useDenial([`${STACKS}/ExecuteChangeSet`, request]), useDenial([`${STACKS}/DeleteChangeSet`, request])];
  const [state, setState] = useState({});
  const run = (act, then) => async () => {
    setState({ isBusy: true });
    await act().then(() => { setState({}); then?.(); }, fault => setState({ fault }));
  };
  return html`<${Loaded} from=${found}>${set => html`
    ${set.Status === 'FAILED' ? html`<p class="fault lines" role="alert">${set.StatusReason}</p>` : html`
      <p role="status">${set.Status === 'CREATE_COMPLETE' ? `${count(set.Changes.length, 'resource changes', 'resources change')}.` : 'Working out the changes…'}</p>
      <${Table} label="Changes" rows=${set.Changes.map(one => one.ResourceChange)} id=${row => row.LogicalResourceId} empty="" columns=${[
        { name: 'Action', by: row => row.Action, cell: row => html`<span class=${row.Action === 'Remove' ? 'bad' : ''}>${row.Action}</span>
          ${row.Replacement in REPLACEMENTS && html` <b class="bad">${REPLACEMENTS[row.Replacement]}</b>`}` },
        { name: 'Logical ID', by: row => row.LogicalResourceId, cell: row => row.LogicalResourceId },
        { name: 'Type', by: row => row.ResourceType, cell: row => row.ResourceType },
        { name: 'Properties', cell: row => html`<span class="text">${[...new Set((row.Details ?? []).map(one => one.Target?.Name))].filter(Boolean).join(', ')}</span>` },
      ]} />`}
    ${state.fault && html`<${Fault} fault=${state.fault} />`}
    <p class="buttons">
      <button type="button" class="primary" disabled=${state.isBusy || set.ExecutionStatus !== 'AVAILABLE' || Boolean(denials[0])} title=${denials[0] || undefined}
        onClick=${run(() => call(`${STACKS}/ExecuteChangeSet`, request), executed)}>Execute</button>
      <button type="button" disabled=${state.isBusy || Boolean(denials[1])} title=${denials[1] || undefined} onClick=${run(() => discard(set), discarded)}>${discardLabel}</button></p>`}<//>`;
}

/** With `?stack=NAME`, it updates that stack. */
export function NewStack({ query: { stack: name } }) {
  const found = useData(async () => name ? { stack: await describeStack(name), ...await call(`${STACKS}/GetTemplate`, { StackName: name }) } : {}, [name], never);
  return html`<p class="way"><a href=${to('stacks')}>Stacks</a>${name && html` / <a href=${to('stack', name)}>${name}</a>`}</p>
    <h1>${name ? `Update ${name}` : 'Create a stack'}</h1>
    <${Loaded} from=${found}>${({ stack, TemplateBody = '' }) => html`<${StackForm} key=${stack?.StackId} stack=${stack} current=${TemplateBody} />`}<//>`;
}

/** The parameters and capabilities of a template, read when typing pauses. */
function useSummary(request) {
  const [state, setState] = useState({});
  const key = JSON.stringify(request);
  useEffect(() => {
    let isOver = false;
    const keep = next => isOver || setState({ key, ...next });
    const timer = request && setTimeout(() => call(`${STACKS}/GetTemplateSummary`, request).then(summary => keep({ summary }), fault => keep({ fault })), TYPING_MS);
    return () => {
      isOver = true;
      clearTimeout(timer);
    };
  }, [key]);
  return request ? { ...state, isCurrent: state.key === key } : {};
}

function Parameter({ declared, isKept, value, change }) {
  const { ParameterKey: label, Description, NoEcho, DefaultValue, ParameterType = '', ParameterConstraints: { AllowedValues = [] } = {} } = declared;
  const isList = ParameterType.includes('List');
  const hint = [Description, isList && 'Separate the values with commas.', isKept && NoEcho && 'Empty: unchanged.'].filter(Boolean).join(' ');
  const required = DefaultValue === undefined && !isKept;
  return AllowedValues.length && !isList ? html`<${Choice} ...${{ label, hint, value, change, required }} options=${[...new Set([value, ...AllowedValues])]} />`
    : html`<${Text} ...${{ label, hint, value, change }} type=${NoEcho ? 'password' : 'text'} autocomplete=${NoEcho ? 'new-password' : 'off'} />`;
}

function StackForm({ stack, current }) {
  const [form, bind] = useForm({ name: stack?.StackName ?? '', template: current, role: stack?.RoleARN ?? '', isAcknowledged: false });
  const [edits, setEdits] = useState(new Map());
  const [state, setState] = useState({});
  // A stored template may be larger than a request allows.
  const isSame = stack && form.template === current;
  const isLarge = !isSame && new Blob([form.template]).size > TEMPLATE_BYTES;
  const { summary, fault, isCurrent } = useSummary(isSame ? { StackName: stack.StackId } : form.template.trim() && !isLarge ? { TemplateBody: form.template } : null);
  const previous = key => stack?.Parameters?.find(one => one.ParameterKey === key);
  const shown = ({ ParameterKey: key, NoEcho, DefaultValue }) => edits.get(key) ?? (NoEcho ? '' : previous(key)?.ParameterValue ?? DefaultValue ?? '');
  const parameters = (summary?.Parameters ?? []).flatMap(({ ParameterKey, NoEcho }) => {
    const ParameterValue = edits.get(ParameterKey);
    if (ParameterValue !== undefined && (ParameterValue || !NoEcho)) return [{ ParameterKey, ParameterValue, UsePreviousValue: undefined }];
    return previous(ParameterKey) ? [{ ParameterKey, ParameterValue: undefined, UsePreviousValue: true }] : [];
  });
  const Capabilities = summary?.Capabilities ?? [];
  const submit = async event => {
    event.preventDefault();
    setState({ isBusy: true });
    await call(`${STACKS}/CreateChangeSet`, {
      StackName: form.name, ChangeSetName: `console-${newToken().slice(0, 12)}`, Parameters: parameters, RoleARN: form.role || undefined,
      ChangeSetType: stack && stack.StackStatus !== 'REVIEW_IN_PROGRESS' ? 'UPDATE' : 'CREATE', Capabilities: form.isAcknowledged ? Capabilities : [],
      ...isSame ? { UsePreviousTemplate: true } : { TemplateBody: form.template },
    }).then(created => setState({ created }), failure => setState({ fault: failure }));
  };
  if (state.created) {
    return html`<h2>Review the change set of ${form.name}</h2><${ChangeSet} id=${state.created.Id} stack=${state.created.StackId}
      executed=${() => { location.hash = to('stack', form.name); }} discarded=${() => setState({})} discardLabel="Discard and edit" />`;
  }
  const upload = async ({ target }) => target.files[0] && bind('template').change(await target.files[0].text());
  const overrides = parameters.filter(one => !one.UsePreviousValue).map(({ ParameterKey: key, ParameterValue }) =>
    `${key}=${summary.Parameters.find(one => one.ParameterKey === key).NoEcho ? 'VALUE' : ParameterValue}`);
  const command = ['aws', 'cloudformation', 'deploy', '--stack-name', form.name || 'NAME', '--template-file', 'FILE', ...form.role ? ['--role-arn', form.role] : [],
    ...Capabilities.length ? ['--capabilities', ...Capabilities] : [], ...overrides.length ? ['--parameter-overrides', ...overrides] : []];
  return html`<form class="page" onSubmit=${submit}>
    <${Section} title="Template">
      ${!stack && html`<${Text} label="Stack name" required pattern="[a-zA-Z][a-zA-Z0-9\\-]{0,127}" hint="Letters, digits and -" ...${bind('name')} />`}
      <${Text} label="Role ARN" hint="Empty: your own permissions" ...${bind('role')} />
      <label class="field"><span>Load a file</span><input type="file" accept=".json,.yaml,.yml,.template" onChange=${upload} /></label>
      <${Area} label="Template, JSON or YAML" rows="16" required ...${bind('template')} />
      <div class="whole">${isLarge ? html`<p class="fault" role="alert">The template is larger than ${TEMPLATE_BYTES.toLocaleString('en')} bytes. Deploy it with the
        AWS CLI and <code>--s3-bucket</code>.</p>` : fault ? html`<${Fault} fault=${fault} />` : html`<p class="quiet">${summary?.Description}</p>`}</div><//>
    ${summary?.Parameters?.length > 0 && html`<${Section} title="Parameters">${summary.Parameters.map(one => html`
      <${Parameter} key=${one.ParameterKey} declared=${one} isKept=${Boolean(previous(one.ParameterKey))} value=${shown(one)}
        change=${value => setEdits(new Map(edits).set(one.ParameterKey, value))} />`)}<//>`}
    ${Capabilities.length > 0 && html`<${Check} label=${`Allow the template to create IAM resources or to expand (${Capabilities.join(', ')})`} ...${bind('isAcknowledged')} />`}
    ${state.fault && html`<${Fault} fault=${state.fault} />`}
    <div class="buttons"><button class="primary" disabled=${state.isBusy || !isCurrent || !summary}>Review changes</button>
      <a class="button" href=${stack ? to('stack', form.name) : to('stacks')}>Cancel</a></div>
    <details><summary>Equivalent commands</summary><${Commands} commands=${[command.map(quoted).join(' ')]} /></details></form>`;
}

export const ChangeSets = ({ stack, sets, changed }) => html`<${Table} label="Change sets" rows=${sets} id=${row => row.ChangeSetId} called=${row => row.ChangeSetName}
  empty="No change sets." opened=${sets.length === 1 && sets[0].ChangeSetId}
  detail=${row => html`<${ChangeSet} id=${row.ChangeSetId} stack=${stack.StackId} executed=${() => { location.hash = to('stack', stack.StackName); }} discarded=${changed} />`} columns=${[
    { name: 'Change set', cell: row => row.ChangeSetName },
    { name: 'State', cell: row => html`<${Status} of=${row.Status === 'CREATE_COMPLETE' ? row.ExecutionStatus : row.Status} />` },
    { name: 'Description', cell: row => html`<span class="text">${row.Description}</span>` },
  ]} />`;
