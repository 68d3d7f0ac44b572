// Creating and resizing Auto Scaling groups. The requests are those of `berth capacity`, so either can finish what the other began.

import { html, useState } from './view.js';
import { call } from './api.js';
import { Check, Choice, Count, Fields, Text, option, useForm } from './forms.js';
import { Action, berth, quoted, to } from './ui.js';
import { undoOnFailure } from './undo.js';

export const CAPACITY = 'capacity.v1.Capacity';
const GROUPS = 'asg.v1.Groups';
const TEMPLATES = 'ec2.v1.LaunchTemplates';
const PROVIDERS = 'ecs.v1.CapacityProviders';
/** What a capacity provider may be called. */
const NAME = '(?![aA][wW][sS]|[eE][cC][sS]|[fF][aA][rR][gG][aA][tT][eE])[\\w\\-]{1,100}';

const templateName = name => `berth-capacity-${name}`;
const describe = async name => (await call(`${CAPACITY}/DescribeCapacityGroup`, { name })).group;
const split = text => text.split(',').map(word => word.trim()).filter(Boolean);

async function activeCluster(name) {
  const { clusters = [] } = await call('ecs.v1.Clusters/DescribeClusters', { clusters: [name] });
  if (clusters[0]?.status !== 'ACTIVE') throw new Error(`Cluster ${name} does not exist.`);
  return clusters[0];
}

/** Creates the launch template, or adds a version to one that an interrupted attempt left. */
async function putTemplate(form, clusterName, undo) {
  const LaunchTemplateName = templateName(form.name);
  const userData = btoa(`#!/bin/sh\nmkdir -p /etc/ecs\necho ECS_CLUSTER=${clusterName} >> /etc/ecs/ecs.config\n`);
  const filter = { Name: 'launch-template-name', Value: [LaunchTemplateName] };
  const { launchTemplates: known = [] } = await call(`${TEMPLATES}/DescribeLaunchTemplates`, { Filter: [filter] });
  await call(`${TEMPLATES}/CreateLaunchTemplate${known.length ? 'Version' : ''}`, { LaunchTemplateName, LaunchTemplateData: { userData } });
  if (!known.length) undo.push([`${TEMPLATES}/DeleteLaunchTemplate`, { LaunchTemplateName }]);
}

/** The group starts empty and gets its minimum last, so that undoing it needs no wait for machines. */
async function createParts(form, driver, undo) {
  const { name } = form;
  if (await describe(name)) throw new Error(`Group ${name} already exists.`);
  const { clusterName } = await activeCluster(form.cluster);
  const AvailabilityZones = split(form.zones);
  await putTemplate(form, clusterName, undo);
  const template = { LaunchTemplateName: templateName(name), Version: '$Latest' };
  const launch = !form.shape ? { LaunchTemplate: template }
    : { MixedInstancesPolicy: { LaunchTemplate: { LaunchTemplateSpecification: template, Overrides: [{ InstanceType: form.shape }] } } };
  const Tags = [['berth:driver', driver.name], ['berth:fargate', String(form.fargate)]]
    .map(([Key, Value]) => ({ Key, Value, PropagateAtLaunch: false }));
  await call(`${GROUPS}/CreateAutoScalingGroup`, { AutoScalingGroupName: name, MinSize: 0, MaxSize: form.max, AvailabilityZones, Tags, ...launch });
  undo.push([`${GROUPS}/DeleteAutoScalingGroup`, { AutoScalingGroupName: name, ForceDelete: true }]);
  const autoScalingGroupProvider = {
    autoScalingGroupArn: (await describe(name)).arn, managedScaling: { status: 'ENABLED', targetCapacity: 100 },
    managedTerminationProtection: 'DISABLED', managedDraining: 'ENABLED',
  };
  await call(`${PROVIDERS}/CreateCapacityProvider`, { name, autoScalingGroupProvider });
  undo.push([`${PROVIDERS}/DeleteCapacityProvider`, { capacityProvider: name }]);
  const { capacityProviders = [], defaultCapacityProviderStrategy: strategy = [] } = await activeCluster(clusterName);
  await call(`${PROVIDERS}/PutClusterCapacityProviders`, {
    cluster: clusterName, capacityProviders: [...capacityProviders, name],
    defaultCapacityProviderStrategy: form.isDefault ? [{ capacityProvider: name, weight: 1, base: 0 }] : strategy,
  });
}

/** If a request is rejected, the earlier ones are undone. If that is not possible, the error says so. */
async function create(form, driver) {
  const undo = [];
  await undoOnFailure(undo, () => createParts(form, driver, undo),
    `Parts of the group may exist. Finish it with the command below, or run: berth capacity delete ${form.name}`);
  if (!form.min) return;
  await call(`${GROUPS}/UpdateAutoScalingGroup`, { AutoScalingGroupName: form.name, MinSize: form.min }).catch(fault => {
    fault.message += ' The group was created, with a minimum of 0.';
    throw fault;
  });
}

const open = name => { location.hash = to('group', name); };

/** A group with its launch template and capacity provider. */
export function CreateGroup({ drivers, clusters, groups, label = 'Create group', done = open }) {
  const clusterOf = name => clusters.find(one => one.clusterName === (name ?? 'default')) ?? clusters[0] ?? {};
  const [form, bind] = useForm(edits => {
    const cluster = clusterOf(edits.cluster);
    const isFirst = !cluster.registeredContainerInstancesCount && !cluster.defaultCapacityProviderStrategy?.length
      && !groups.some(group => group.cluster === cluster.clusterName);
    return { name: '', min: 0, max: 4, shape: '', zones: '', fargate: isFirst, isDefault: isFirst, cluster: cluster.clusterName ?? 'default',
      driver: (drivers.find(one => one.isDefault) ?? drivers[0])?.name };
  });
  const driver = drivers.find(one => one.name === form.driver) ?? {};
  const command = berth(form.cluster, 'capacity', 'create', form.name || 'NAME', '--max', form.max, ...option('--min', form.min || ''), '--driver', driver.name,
    ...option('--shape', form.shape), ...option('--zone', split(form.zones).join(',')), `--default=${form.isDefault}`, `--fargate=${form.fargate}`);
  return html`<${Action} name="Create" to="a group of machines" label=${label} act=${() => create(form, driver)} commands=${[command]}
    needs=${[`${GROUPS}/CreateAutoScalingGroup`]} done=${() => done(form.name)}
    unavailable=${!drivers.length && 'No machine driver is configured. Start the controllers with --drivers FILE.'}><${Fields}>
    <${Text} label="Name" required autofocus pattern=${NAME} hint="It cannot begin with aws, ecs or fargate" ...${bind('name')} />
    <${Count} label="Minimum machines" max=${form.max} ...${bind('min')} />
    <${Count} label="Maximum machines" ...${bind('max')} />
    <${Choice} label="Cluster" options=${clusters.map(one => one.clusterName)} ...${bind('cluster')} />
    <${Choice} label="Driver" options=${drivers.map(one => one.name)} ...${bind('driver', 'shape')} />
    <${Choice} label="Shape" options=${[['', 'Any that fits'], ...(driver.shapes ?? []).map(shape => shape.name)]} ...${bind('shape')} />
    <${Text} label="Zones" placeholder="automatic, or a,b" ...${bind('zones')} />
    <${Check} label="Make it the cluster's default capacity provider strategy" ...${bind('isDefault')} />
    <${Check} label="Grow for Fargate tasks" ...${bind('fargate')} />
  <//><//>`;
}

/** Only sizes that were edited are sent, because managed scaling changes the desired capacity meanwhile. */
export function Resize({ group }) {
  const [given, setGiven] = useState({});
  const sizes = [
    ['MinSize', 'Minimum machines', group.minSize, '--min', '--min-size'],
    ['MaxSize', 'Maximum machines', group.maxSize, '--max', '--max-size'],
    ['DesiredCapacity', 'Desired machines', group.desiredCapacity, '--desired', '--desired-capacity'],
  ];
  const changed = sizes.filter(([field]) => field in given);
  const options = column => changed.flatMap(size => [size[column], given[size[0]]]);
  const request = { AutoScalingGroupName: group.name };
  const commands = [
    ['berth', 'capacity', 'update', group.name, ...options(3)],
    ['aws', 'autoscaling', 'update-auto-scaling-group', '--auto-scaling-group-name', group.name, ...options(4)],
  ];
  return html`<${Action} name="Resize" to=${group.name} needs=${[`${GROUPS}/UpdateAutoScalingGroup`, request]}
    act=${() => call(`${GROUPS}/UpdateAutoScalingGroup`, { ...request, ...given })} done=${() => setGiven({})}
    commands=${commands.map(words => words.map(quoted).join(' '))}>
    <${Fields}>${sizes.map(([field, title, current]) => html`<${Count} label=${title} value=${field in given ? given[field] : current ?? 0}
      change=${value => setGiven(before => ({ ...before, [field]: value }))} />`)}<//>
    ${group.provider?.managedScaling && html`<p>Managed scaling changes the desired number as tasks need, between the minimum and the maximum.</p>`}
  <//>`;
}
