// CloudFormation stacks: the list, and a stack with its events, resources, outputs, parameters, template and change sets.

import { html, useRef, useState } from './view.js';
import { all, call, ifAllowed } from './api.js';
import { ChangeSets, STACKS, changeSetsOf, describeStack, never, pollPeriod } from './changes.js';
import { Checks } from './forms.js';
import { List } from './others.js';
import { Table } from './table.js';
import { Action, Address, Age, Commands, Facts, LinkButton, Loaded, Status, Tabs, aws, quoted, short, to, useData } from './ui.js';

const TABS = { '': 'Events', resources: 'Resources', outputs: 'Outputs', parameters: 'Parameters', template: 'Template', changes: 'Change sets' };
/** The newest events are in these pages. */
const EVENT_PAGES = 5;
const UPDATABLE = ['CREATE_COMPLETE', 'UPDATE_COMPLETE', 'UPDATE_ROLLBACK_COMPLETE', 'CREATE_FAILED', 'UPDATE_FAILED'];

const nameOf = stackId => stackId.split('/')[1];
const ago = time => time && html`<${Age} of=${time} /> ago`;
const reason = text => html`<span class="text lines">${text}</span>`;
const stackLink = stackId => html`<a href=${to('stack', nameOf(stackId))}>${nameOf(stackId)}</a>`;
const stacks = async () => (await all(`${STACKS}/ListStacks`, {}, 'StackSummaries')).filter(one => one.StackStatus !== 'DELETE_COMPLETE');
export const visibleStacks = () => ifAllowed(`${STACKS}/ListStacks`, stacks);

export const Stacks = () => html`<${List} title="Stacks" load=${stacks} concerns=${never} period_ms=${pollPeriod('')} id=${row => row.StackId}
  buttons=${() => html`<${LinkButton} href=${to('new-stack')} needs=${[`${STACKS}/CreateChangeSet`, { StackName: 'new', ChangeSetName: 'new' }]}>Create stack<//>`}
  empty=${html`No stacks. Create one from a CloudFormation template, or with <code>cdk deploy</code>.`} commands=${['berth stack list', 'aws cloudformation describe-stacks']} columns=${[
    { name: 'Stack', by: row => row.StackName, cell: row => html`${stackLink(row.StackId)}${row.ParentId && html` <span class="quiet">nested</span>`}` },
    { name: 'State', by: row => row.StackStatus, cell: row => html`<${Status} of=${row.StackStatus} />` },
    { name: 'Changed', by: row => -(row.LastUpdatedTime ?? row.CreationTime), cell: row => ago(row.LastUpdatedTime ?? row.CreationTime) },
    { name: 'Description', cell: row => html`<span class="text">${row.TemplateDescription}</span>` },
  ]} />`;

export function Stack({ path: [name], query }) {
  // Once it is deleted, only its id finds it.
  const id = useRef(name);
  const [period_ms, setPeriod] = useState(pollPeriod(''));
  const found = useData(async () => {
    const stack = await describeStack(id.current);
    id.current = stack.StackId;
    setPeriod(pollPeriod(stack.StackStatus));
    return { stack, resources: await all(`${STACKS}/ListStackResources`, { StackName: stack.StackId }, 'StackResourceSummaries') };
  }, [name, period_ms], never, period_ms);
  return html`<p class="way"><a href=${to('stacks')}>Stacks</a></p><${Loaded} from=${found}>${({ stack, resources }) => {
    const tab = query.tab ?? (stack.StackStatus === 'REVIEW_IN_PROGRESS' ? 'changes' : '');
    const finished = resources.filter(one => !one.ResourceStatus.endsWith('IN_PROGRESS')).length;
    return html`
      <div class="head"><h1>${name}</h1><span role="status"><${Status} of=${stack.StackStatus} /></span>
        <span class="buttons"><${Actions} stack=${stack} resources=${resources} done=${found.reload} /></span></div>
      ${stack.Description && html`<p>${stack.Description}</p>`}
      ${stack.StackStatusReason && html`<p class=${/FAILED|ROLLBACK/.test(stack.StackStatus) ? 'fault lines' : 'quiet'}>${stack.StackStatusReason}</p>`}
      <${Facts} of=${{
        Resources: finished < resources.length ? `${resources.length}, ${resources.length - finished} in progress` : String(resources.length),
        Created: ago(stack.CreationTime), Updated: ago(stack.LastUpdatedTime), Role: short(stack.RoleARN),
        'Parent stack': stack.ParentId && stackLink(stack.ParentId), 'Termination protection': stack.EnableTerminationProtection && 'on',
      }} />
      <${Tabs} label="About the stack" tabs=${TABS} current=${tab === 'events' ? '' : tab} href=${path => to('stack', name, { tab: path || 'events' })} />
      ${['', 'events'].includes(tab) && html`<${Events} stack=${stack} />`}
      ${tab === 'resources' && html`<${Resources} resources=${resources} />`}
      ${tab === 'outputs' && html`<${Outputs} outputs=${stack.Outputs ?? []} />`}
      ${tab === 'parameters' && html`<${Parameters} parameters=${stack.Parameters ?? []} />`}
      ${tab === 'template' && html`<${Template} stack=${stack} />`}
      ${tab === 'changes' && html`<${Changes} stack=${stack} />`}
      <${Commands} commands=${['describe', 'events'].map(verb => `berth stack ${verb} ${quoted(name)}`)} />`;
  }}<//>`;
}

/** The actions that the state of a stack allows. A nested stack changes with its parent. */
function Actions({ stack, resources, done }) {
  const { StackName, StackStatus: state } = stack;
  const [skipped, setSkipped] = useState([]);
  const action = (name, operation, more, text, props = {}) => html`<${Action} key=${operation} name=${name} to=${props.to ?? StackName} done=${done} ...${props}
    act=${() => call(`${STACKS}/${operation}`, { StackName: stack.StackId, ...more })} needs=${[`${STACKS}/${operation}`, { StackName }]}
    commands=${[aws('cloudformation', operation, { StackName, ...more })]}>${text}<//>`;
  const failed = resources.filter(one => one.ResourceStatus.endsWith('FAILED')).map(one => one.LogicalResourceId);
  const chosen = skipped.filter(one => failed.includes(one));
  const choose = label => failed.length > 0 && html`<${Checks} label=${label} options=${failed.map(one => [one, one])} value=${chosen} change=${setSkipped} />`;
  const list = chosen.length ? chosen : undefined;
  if (stack.ParentId || ['DELETE_IN_PROGRESS', 'DELETE_COMPLETE'].includes(state)) return null;
  return [
    UPDATABLE.includes(state) && html`<${LinkButton} key="update" href=${to('new-stack', { stack: StackName })}
      needs=${[`${STACKS}/CreateChangeSet`, { StackName, ChangeSetName: 'new' }]}>Update<//>`,
    state === 'UPDATE_IN_PROGRESS' && action('Cancel update', 'CancelUpdateStack', {},
      html`<p>The update stops, and the stack rolls back to its previous template.</p>`, { to: `of ${StackName}`, danger: true }),
    state === 'UPDATE_ROLLBACK_FAILED' && action('Continue rollback', 'ContinueUpdateRollback', { ResourcesToSkip: list },
      html`<p>The rollback is tried again.</p>${choose('Skip these resources')}`, { to: `of ${StackName}` }),
    ['CREATE_FAILED', 'UPDATE_FAILED'].includes(state) && action('Roll back', 'RollbackStack', {}, html`<p>The stack returns to its last stable state.</p>`),
    action('Delete', 'DeleteStack', state === 'DELETE_FAILED' ? { RetainResources: list } : {}, html`
      <p>${state === 'CREATE_IN_PROGRESS' && 'This cancels its creation. '}Its resources and their data are deleted, except those whose deletion policy is Retain.</p>
      ${state === 'DELETE_FAILED' && choose('Retain these resources')}`,
    { danger: true, unavailable: stack.EnableTerminationProtection && 'Termination protection is on.' }),
  ];
}

function Events({ stack: { StackId, StackStatus } }) {
  const found = useData(() => all(`${STACKS}/DescribeStackEvents`, { StackName: StackId }, 'StackEvents', EVENT_PAGES),
    [StackId, StackStatus], never, pollPeriod(StackStatus));
  return html`<${Loaded} from=${found}>${events => html`<${Table} label="Events" rows=${events} id=${row => row.EventId} empty="No events." columns=${[
    { name: 'Time', cell: row => html`<span class="status">${ago(row.Timestamp)}</span>` },
    { name: 'Logical ID', by: row => row.LogicalResourceId, cell: row => html`<span title=${row.ResourceType}>${row.LogicalResourceId}</span>` },
    { name: 'State', by: row => row.ResourceStatus, cell: row => html`<${Status} of=${row.ResourceStatus} />` },
    { name: 'Reason', cell: row => reason(row.ResourceStatusReason) },
  ]} />`}<//>`;
}

/** The console's page for a resource, if it has one. */
function pageOf({ ResourceType: type, PhysicalResourceId: id = '', ResourceStatus: state }) {
  if (!id || state === 'DELETE_COMPLETE') return undefined;
  return {
    'AWS::ECS::Service': () => to('service', ...id.split('/').slice(-2)),
    'AWS::ECS::Cluster': () => to('cluster', short(id)),
    'AWS::ECS::TaskDefinition': () => to('definition', short(id)),
    'AWS::AutoScaling::AutoScalingGroup': () => to('group', id),
    'AWS::CloudFormation::Stack': () => to('stack', nameOf(id)),
    'AWS::ElasticLoadBalancingV2::LoadBalancer': () => to('balancers', { 'load-balancers.open': id }),
  }[type]?.();
}

const Resources = ({ resources }) => html`<${Table} label="Resources" rows=${resources} id=${row => row.LogicalResourceId} empty="No resources." columns=${[
  { name: 'Logical ID', by: row => row.LogicalResourceId, cell: row => pageOf(row) ? html`<a href=${pageOf(row)}>${row.LogicalResourceId}</a>` : row.LogicalResourceId },
  { name: 'Type', by: row => row.ResourceType, cell: row => row.ResourceType.replace(/^AWS::/, '') },
  { name: 'State', by: row => row.ResourceStatus, cell: row => html`<${Status} of=${row.ResourceStatus} />
    ${row.ResourceStatus.endsWith('FAILED') && html`<div>${reason(row.ResourceStatusReason)}</div>`}` },
  { name: 'Physical ID', cell: row => html`<code class="text">${row.PhysicalResourceId}</code>` },
]} />`;

const Outputs = ({ outputs }) => html`<${Table} label="Outputs" rows=${outputs} id=${row => row.OutputKey} empty="No outputs." columns=${[
  { name: 'Output', by: row => row.OutputKey, cell: row => row.OutputKey },
  { name: 'Value', cell: row => html`<${Address} of=${row.OutputValue} />` },
  { name: 'Export name', cell: row => row.ExportName },
  { name: 'Description', cell: row => html`<span class="text">${row.Description}</span>` },
]} />`;

const Parameters = ({ parameters }) => html`<${Table} label="Parameters" rows=${parameters} id=${row => row.ParameterKey} empty="No parameters." columns=${[
  { name: 'Parameter', by: row => row.ParameterKey, cell: row => row.ParameterKey },
  { name: 'Value', cell: row => html`<span class="text">${row.ParameterValue}</span>` },
  { name: 'Resolved value', cell: row => html`<span class="text">${row.ResolvedValue}</span>` },
]} />`;

function Template({ stack }) {
  const found = useData(() => call(`${STACKS}/GetTemplate`, { StackName: stack.StackId }), [stack.StackId, stack.StackStatus, stack.LastUpdatedTime], never);
  return html`<${Loaded} from=${found}>${({ TemplateBody }) => TemplateBody
    ? html`<pre class="code" tabindex="0" aria-label="The template">${TemplateBody}</pre>` : html`<p class="quiet">It has no template until a change set is executed.</p>`}<//>`;
}

function Changes({ stack }) {
  const found = useData(async () => stack.StackStatus === 'DELETE_COMPLETE' ? [] : changeSetsOf(stack.StackId), [stack.StackId, stack.StackStatus], never, pollPeriod(''));
  return html`<${Loaded} from=${found}>${sets => html`<${ChangeSets} stack=${stack} sets=${sets} changed=${found.reload} />`}<//>`;
}
