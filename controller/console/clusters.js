// Clusters: the list, creating and deleting one, and a cluster's own page.

import { html } from './view.js';
import { call } from './api.js';
import { CreateService } from './actions.js';
import { groupsOf } from './capacity.js';
import { clusters, services } from './cluster.js';
import { Check, Fields, NAME, Text, useForm } from './forms.js';
import { AddHost } from './hosts.js';
import { List } from './others.js';
import { ServiceTable } from './start.js';
import { FirstSteps } from './steps.js';
import { Action, Commands, Facts, Loaded, OFTEN_MS, Status, aws, quoted, to, useData } from './ui.js';

const CLUSTERS = 'ecs.v1.Clusters';
const describe = async name => (await call(`${CLUSTERS}/DescribeClusters`, { clusters: [name] })).clusters?.find(one => one.status !== 'INACTIVE');

function CreateCluster() {
  const [form, bind] = useForm({ name: '', hasInsights: false });
  const request = { clusterName: form.name, settings: form.hasInsights ? [{ name: 'containerInsights', value: 'enabled' }] : undefined };
  const create = async () => {
    // The API would return the existing one.
    if (await describe(form.name)) throw new Error(`Cluster ${form.name} already exists.`);
    return call(`${CLUSTERS}/CreateCluster`, request);
  };
  return html`<${Action} name="Create" to="a cluster" label="Create cluster" act=${create} needs=${[`${CLUSTERS}/CreateCluster`, { clusterName: 'new' }]}
    done=${() => { location.hash = to('cluster', form.name); }}
    commands=${[`berth cluster create ${quoted(form.name || 'NAME')}${form.hasInsights ? ' --setting containerInsights=enabled' : ''}`, aws('ecs', 'CreateCluster', request)]}>
    <${Fields}><${Text} label="Name" required autofocus ...${NAME} ...${bind('name')} />
      <${Check} label="Collect Container Insights metrics" ...${bind('hasInsights')} /><//><//>`;
}

const DeleteCluster = ({ cluster }) => html`<${Action} name="Delete" to=${`cluster ${cluster}`} danger act=${() => call(`${CLUSTERS}/DeleteCluster`, { cluster })}
  needs=${[`${CLUSTERS}/DeleteCluster`, { cluster }]} done=${() => { location.hash = to('clusters'); }}
  commands=${[`berth cluster delete ${quoted(cluster)}`, aws('ecs', 'DeleteCluster', { cluster })]}>
  <p>Only a cluster without services, tasks and instances can be deleted.</p><//>`;

const COUNTS = { Services: 'activeServicesCount', 'Running tasks': 'runningTasksCount', 'Pending tasks': 'pendingTasksCount', Instances: 'registeredContainerInstancesCount' };

export const Clusters = () => html`<${List} title="Clusters" load=${clusters} id=${row => row.clusterArn} buttons=${() => html`<${CreateCluster} />`}
  empty="No clusters. A cluster groups hosts and the services that run on them." commands=${['berth cluster list', 'aws ecs list-clusters']} columns=${[
    { name: 'Cluster', by: row => row.clusterName, cell: row => html`<a href=${to('cluster', row.clusterName)}>${row.clusterName}</a>` },
    { name: 'State', cell: row => html`<${Status} of=${row.status} />` },
    ...Object.entries(COUNTS).map(([name, field]) => ({ name, number: true, by: row => row[field] || 0, cell: row => row[field] || 0 })),
  ]} />`;

export function Cluster({ path: [name] }) {
  const found = useData(async () => {
    const cluster = await describe(name);
    if (!cluster) throw new Error(`There is no cluster ${name}.`);
    const [own, groups] = await Promise.all([services(name), groupsOf([cluster]).catch(() => [])]);
    return { cluster, own, groups };
  }, [name], undefined, OFTEN_MS);
  return html`<p class="way"><a href=${to('clusters')}>Clusters</a></p><${Loaded} from=${found}>${({ cluster, own, groups }) => html`
    <div class="head"><h1>${name}</h1><${Status} of=${cluster.status} /><span class="buttons">
      ${own.length > 0 && html`<${AddHost} clusters=${[cluster]} /><${CreateService} clusters=${[cluster]} />`}<${DeleteCluster} cluster=${name} /></span></div>
    <${Facts} of=${{ ...Object.fromEntries(Object.entries(COUNTS).map(([title, field]) => [title, String(cluster[field] ?? 0)])),
      'Capacity providers': cluster.capacityProviders?.join(', ') || 'none' }} />
    ${own.length ? html`<h2>Services</h2><${ServiceTable} services=${own} />` : html`<${FirstSteps} cluster=${cluster} groups=${groups} />`}
    <${Commands} commands=${[`berth cluster describe ${quoted(name)}`]} />`}<//>`;
}
