// What to do next in a cluster that runs nothing yet.

import { html } from './view.js';
import { call, unlessDenied } from './api.js';
import { families } from './cluster.js';
import { CreateService } from './actions.js';
import { CAPACITY, CreateGroup } from './groups.js';
import { AddHost } from './hosts.js';
import { Register } from './register.js';
import { Loaded, count, to, useData } from './ui.js';

async function progress() {
  const [names, { drivers = [] }] = await Promise.all([
    families().catch(unlessDenied([])), call(`${CAPACITY}/DescribeMachineDrivers`).catch(unlessDenied({}))]);
  return { names, drivers };
}

const Step = ({ title, done, children }) => html`<li class=${done ? 'done' : ''}><h3>${title}${done && html` <span class="good">✓ ${done}</span>`}</h3>${children}</li>`;

export function FirstSteps({ cluster, groups }) {
  const found = useData(progress, [], change => ['taskDefinition', 'driver'].includes(change.kind));
  const [name, hosts] = [cluster.clusterName, cluster.registeredContainerInstancesCount ?? 0];
  const group = groups.find(one => one.cluster === name);
  return html`<h2>Deploy the first service in ${name}</h2><${Loaded} from=${found}>${({ names, drivers }) => html`<ol class="steps">
    <${Step} title="Add capacity" done=${hosts ? count(hosts, 'host') : group && `capacity provider ${group.name}`}>
      <p>Tasks run on hosts. Add a machine that you have, or a capacity provider that starts machines when tasks need them.</p>
      <div class="buttons"><${AddHost} clusters=${[cluster]} />
        <${CreateGroup} label="Add capacity provider" drivers=${drivers} clusters=${[cluster]} groups=${groups} done=${() => {}} /></div><//>
    <${Step} title="Register a task definition" done=${names.length > 0 && count(names.length, 'family', 'families')}>
      <p>It names the image, ports, memory and environment of your containers.</p>
      <div class="buttons"><${Register} label="Register task definition" done=${found.reload} /></div><//>
    <${Step} title="Create a service">
      <p>It keeps tasks running behind a load balancer, and gives you their URL. If you have a CloudFormation template, create
        a <a href=${to('stacks')}>stack</a> instead.</p>
      <div class="buttons"><${CreateService} clusters=${[cluster]} /></div><//></ol>`}<//>`;
}
