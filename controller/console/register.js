// Registering a task definition. The form and the JSON are two views of one document, so fields that the form lacks are preserved.

import { html, useState } from './view.js';
import { call, regionName } from './api.js';
import { Area, Check, Choice, Count, Fields, NAME, Section, Text } from './forms.js';
import { Action, to } from './ui.js';

const REGISTER = 'ecs.v1.TaskDefinitions/RegisterTaskDefinition';
/** Fields that the API adds and does not accept. */
const ADDED = ['taskDefinitionArn', 'revision', 'status', 'requiresAttributes', 'compatibilities', 'registeredAt', 'registeredBy', 'deregisteredAt', 'deleteRequestedAt'];
const FIRST = { family: '', networkMode: 'bridge', containerDefinitions: [{ name: 'app', image: '', cpu: 128, memory: 256, portMappings: [{ containerPort: 80 }] }] };

/** @type {(definition: Record<string, any>) => Record<string, any>} */
const registrable = definition => Object.fromEntries(Object.entries(definition).filter(([name]) => !ADDED.includes(name)));

/** A task definition as JSON that can be registered. */
export const written = definition => JSON.stringify(registrable(definition), (_name, value) => Array.isArray(value) && !value.length ? undefined : value, 2);

const isObject = value => value && typeof value === 'object' && !Array.isArray(value);

/** The document, or why the form cannot show it. */
function parse(text) {
  try {
    const definition = JSON.parse(text);
    const isList = list => list === undefined || (Array.isArray(list) && list.every(isObject));
    const fits = isObject(definition) && isList(definition.containerDefinitions) && (definition.containerDefinitions ?? [])
      .every(one => [one.portMappings, one.environment, one.secrets].every(isList) && Array.isArray(one.command ?? []));
    return fits ? { definition } : { problem: 'This JSON is not a task definition.' };
  } catch (fault) {
    return { problem: `Invalid JSON: ${fault.message}` };
  }
}

/** Binds fields to the properties of `object`. An empty field removes its property. */
const binder = (object, change) => name => ({ value: object[name], change: value => change({ ...object, [name]: value === '' ? undefined : value }) });

/** A list of objects, with buttons to add and remove them. */
function Rows({ noun, value = [], change, blank, children }) {
  return html`<div class="rows whole">${value.map((row, at) => html`<div class="fields">
      ${children(binder(row, next => change(value.with(at, next))))}
      <button type="button" aria-label=${`Remove ${noun} ${at + 1}`} onClick=${() => change(value.toSpliced(at, 1))}>Remove</button></div>`)}
    <button type="button" onClick=${() => change([...value, blank])}>Add ${noun}</button></div>`;
}

function Container({ container, change, remove, family, isSized }) {
  const bind = binder(container, change);
  const [command, setCommand] = useState('');
  const words = text => text.split('\n').filter(Boolean);
  const current = (container.command ?? []).join('\n');
  const editCommand = text => {
    setCommand(text);
    bind('command').change(text ? words(text) : undefined);
  };
  const driver = container.logConfiguration?.logDriver;
  const options = { 'awslogs-group': `/ecs/${family || 'tasks'}`, 'awslogs-region': regionName(), 'awslogs-stream-prefix': 'ecs', 'awslogs-create-group': 'true' };
  return html`<${Section} title=${`Container ${container.name ?? ''}`}>
    <${Text} label="Container name" required pattern=${NAME.pattern} ...${bind('name')} />
    <${Text} label="Image" required placeholder="nginx:1.27" ...${bind('image')} />
    <${Count} label="Memory limit, MiB" required=${!isSized && !container.memoryReservation} min="6" ...${bind('memory')} />
    <${Count} label="CPU units" hint="1,024 are one vCPU" required=${false} ...${bind('cpu')} />
    <${Area} label="Command" hint="One argument per line. Empty: the image’s own" rows="2" value=${words(command).join('\n') === current ? command : current} change=${editCommand} />
    <${Rows} noun="port" blank=${{}} ...${bind('portMappings')}>${of => html`
      <${Count} label="Container port" min="1" max="65535" required=${!of('containerPortRange').value} ...${of('containerPort')} />
      <${Choice} label="Protocol" options=${['tcp', 'udp']} ...${of('protocol')} value=${of('protocol').value ?? 'tcp'} />`}<//>
    <${Rows} noun="variable" blank=${{ value: '' }} ...${bind('environment')}>${of => html`
      <${Text} label="Variable" required ...${of('name')} /><${Text} label="Value" ...${of('value')} />`}<//>
    <${Rows} noun="secret" blank=${{}} ...${bind('secrets')}>${of => html`
      <${Text} label="Variable" required ...${of('name')} /><${Text} label="Secret ARN or parameter" required ...${of('valueFrom')} />`}<//>
    ${(!driver || driver === 'awslogs') && html`<${Check} label="Store its logs after the task is gone (awslogs)" value=${driver}
      change=${isOn => bind('logConfiguration').change(isOn ? { logDriver: 'awslogs', options } : undefined)} />`}
    ${remove && html`<${Check} label="Essential: the task stops if this container does" ...${bind('essential')} value=${container.essential !== false} />
      <p class="whole"><button type="button" onClick=${remove}>Remove container ${container.name}</button></p>`}<//>`;
}

function Form({ definition, change }) {
  const bind = binder(definition, change);
  const containers = definition.containerDefinitions ?? [];
  const setContainers = bind('containerDefinitions').change;
  const isFargate = Array.isArray(definition.requiresCompatibilities) && definition.requiresCompatibilities.includes('FARGATE');
  const setFargate = isOn => change(isOn ? { cpu: '256', memory: '512', ...definition, networkMode: 'awsvpc', requiresCompatibilities: ['FARGATE'] }
    : { ...definition, requiresCompatibilities: undefined });
  return html`<${Fields}>
      <${Text} label="Family" required autofocus ...${NAME} ...${bind('family')} />
      <${Choice} label="Network mode" disabled=${isFargate} ...${bind('networkMode')} value=${definition.networkMode ?? 'bridge'}
        options=${['bridge', 'awsvpc', 'host', 'none']} hint="With awsvpc, each task has its own address" /><//>
    ${containers.map((container, at) => html`<${Container} container=${container} family=${definition.family} isSized=${Boolean(definition.memory)}
      change=${next => setContainers(containers.with(at, next))} remove=${containers.length > 1 && (() => setContainers(containers.toSpliced(at, 1)))} />`)}
    <p><button type="button" onClick=${() => setContainers([...containers, { name: `app${containers.length + 1}`, memory: 128 }])}>Add container</button></p>
    <details><summary>Task size, Fargate and roles</summary><${Fields}>
      <${Text} label="Task CPU units" required=${isFargate} ...${bind('cpu')} /><${Text} label="Task memory, MiB" required=${isFargate} ...${bind('memory')} />
      <${Text} label="Task role" hint="What the application may call" ...${bind('taskRoleArn')} />
      <${Text} label="Execution role" hint="Reads its secrets and images" ...${bind('executionRoleArn')} />
      <${Check} label="Must run on Fargate" value=${isFargate} change=${setFargate} /><//></details>`;
}

const open = ({ taskDefinition }) => { location.hash = to('definition', taskDefinition.family, taskDefinition.revision); };

export function Register({ name = 'Register', to: what = 'a task definition', label = undefined, from = FIRST, done = open }) {
  const [text, setText] = useState(() => written(from));
  const [isJson, setJson] = useState(false);
  const { definition, problem } = parse(text);
  const act = () => problem ? Promise.reject(new Error(problem)) : call(REGISTER, definition);
  const finish = response => {
    setText(written(from));
    done(response);
  };
  return html`<${Action} name=${name} to=${what} label=${label} act=${act} done=${finish} needs=${[REGISTER, { family: from.family || 'web' }]}
    commands=${['berth task-definition register -f FILE', 'aws ecs register-task-definition --cli-input-json file://FILE']}>
    <div class="ranges" role="group" aria-label="Editor">
      <button type="button" aria-pressed=${!isJson} disabled=${Boolean(problem)} onClick=${() => setJson(false)}>Form</button>
      <button type="button" aria-pressed=${isJson} onClick=${() => setJson(true)}>JSON</button></div>
    ${isJson ? html`<${Area} label="Task definition JSON" rows="20" value=${text} change=${setText} /><p class="quiet" role="status">${problem}</p>`
      : html`<${Form} definition=${definition} change=${next => setText(written(next))} />`}<//>`;
}
