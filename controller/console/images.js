// The registry: repositories, their images, and the services that use them.

import { html } from './view.js';
import { all, call, unlessDenied } from './api.js';
import { clusters } from './cluster.js';
import { Check, Fields, Text, useForm } from './forms.js';
import { Action, Age, Commands, Loaded, OFTEN_MS, aws, brief, quoted, to, useData } from './ui.js';
import { Table } from './table.js';

/** Summaries need a request for each repository. With more repositories, only opened rows load their images. */
const SUMMARIZED = 100;
const PARALLEL_REQUESTS = 4;
/** Tags in a repository's row. */
const TAGS = 3;
const UNITS = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];

const concerns = change => change.kind === 'repository';

function size(bytes = 0) {
  const power = Math.min(Math.floor(Math.log2(bytes || 1) / 10), UNITS.length - 1);
  return `${(bytes / 1024 ** power).toFixed(power ? 1 : 0)} ${UNITS[power]}`;
}

/** Newest first, without the platforms of multi-platform images. */
async function imagesOf(repositoryName) {
  const found = await all('ecr.v1.Registries/DescribeImages', { repositoryName, maxResults: 1000 }, 'imageDetails');
  return found.filter(image => !image.isInIndex || image.imageTags?.length).sort((one, other) => other.imagePushedAt - one.imagePushedAt);
}

async function repositories() {
  const found = await all('ecr.v1.Registries/DescribeRepositories', { maxResults: 1000 }, 'repositories');
  const unlessGone = refusal => refusal.name === 'RepositoryNotFoundException' ? [] : unlessDenied([])(refusal);
  for (let at = 0; found.length <= SUMMARIZED && at < found.length; at += PARALLEL_REQUESTS) {
    await Promise.all(found.slice(at, at + PARALLEL_REQUESTS).map(async repository => {
      const images = await imagesOf(repository.repositoryName).catch(unlessGone);
      repository.tags = images.flatMap(image => image.imageTags ?? []);
      repository.users = images.flatMap(image => image.usedBy ?? []).filter(user => !user.isRollback);
    }));
  }
  return found;
}

function user({ cluster, service, taskId, isRollback, schedule, rule }) {
  if (schedule) return `schedule ${schedule}`;
  if (rule) return `rule ${rule}`;
  if (!service) return html`<a href=${to('task', cluster, taskId)}>task ${brief(taskId)}</a>`;
  return html`<a href=${to('service', cluster, service)}>${cluster}/${service}</a>${isRollback && ' (rollback)'}`;
}

function users(list = []) {
  const distinct = [...new Map(list.map(one => [JSON.stringify(one), one])).values()];
  return distinct.length ? html`<span class="text">${distinct.map((one, at) => [at > 0 && ', ', user(one)])}</span>` : '–';
}

function tags(list = [], most = Infinity) {
  const more = list.length > most && html` <span class="quiet">and ${list.length - most} more</span>`;
  return list.length ? html`<span class="text">${list.slice(0, most).join(', ')}${more}</span>` : '–';
}

function Repository({ of: { repositoryName: name, berthUri } }) {
  const found = useData(() => imagesOf(name), [name], change => concerns(change) && change.id === name, OFTEN_MS);
  return html`<p>In task definitions: <code class="text">${berthUri}</code></p>
    <${Loaded} from=${found}>${rows => html`<${Table} label=${`Images of ${name}`} rows=${rows} id=${row => row.imageDigest} empty="No images." columns=${[
      { name: 'Tags', cell: row => tags(row.imageTags) },
      { name: 'Digest', cell: row => html`<code title=${row.imageDigest}>${brief(row.imageDigest.split(':')[1])}</code>` },
      { name: 'Size', number: true, by: row => row.imageSizeInBytes ?? 0, cell: row => size(row.imageSizeInBytes) },
      { name: 'Pushed', by: row => -row.imagePushedAt, cell: row => html`<${Age} of=${row.imagePushedAt} /> ago` },
      { name: 'Used by', cell: row => users(row.usedBy) },
    ]} />`}<//>
    <${Commands} commands=${[`berth image list ${quoted(name)}`, `aws ecr describe-images --repository-name ${quoted(name)}`]} />`;
}

function CreateRepository() {
  const operation = 'ecr.v1.Registries/CreateRepository';
  const [form, bind, reset] = useForm({ name: '', isImmutable: false });
  const request = { repositoryName: form.name, imageTagMutability: form.isImmutable ? 'IMMUTABLE' : 'MUTABLE' };
  // A key that is limited to a cluster may create repositories under the cluster's name.
  const samples = ['new', ...(useData(clusters, [], () => false).data ?? []).map(one => `${one.clusterName}/new`)];
  return html`<${Action} name="Create" to="a repository" label="Create repository" act=${() => call(operation, request)} done=${reset}
    needs=${[operation, ...samples.map(repositoryName => ({ repositoryName }))]} commands=${[aws('ecr', 'CreateRepository', request)]}><${Fields}>
      <${Text} label="Name" required autofocus placeholder="shop/web" ...${bind('name')} />
      <${Check} label="Tags cannot be moved to another image" ...${bind('isImmutable')} /><//><//>`;
}

export function Images() {
  const found = useData(repositories, [], concerns, OFTEN_MS);
  return html`<div class="head"><h1>Images</h1><span class="buttons"><${CreateRepository} /></span></div><${Loaded} from=${found}>${rows => html`
    <${Table} label="Repositories" rows=${rows} id=${row => row.repositoryName} called=${row => row.repositoryName}
      empty=${html`No repositories. Add one with <code>berth image push IMAGE</code> or <code>berth up NAME .</code>`}
      detail=${row => html`<${Repository} of=${row} />`} columns=${[
        { name: 'Repository', by: row => row.repositoryName, cell: row => row.repositoryName },
        { name: 'Tags', cell: row => tags(row.tags, TAGS) },
        { name: 'Images', number: true, by: row => row.imageCount ?? 0, cell: row => row.imageCount ?? 0 },
        { name: 'Size', number: true, by: row => row.sizeInBytes ?? 0, cell: row => size(row.sizeInBytes) },
        { name: 'Used by', cell: row => users(row.users) },
      ]} />
    <${Commands} commands=${['berth image list', 'aws ecr describe-repositories']} />`}<//>`;
}
