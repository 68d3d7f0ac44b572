// The releases of a project, with their rollback and cancellation.

import { html } from './view.js';
import { call, callIfAllowed } from './api.js';
import { titleOf } from './cluster.js';
import { Message, Obstacle, Output } from './diagnosis.js';
import { Action, Age, Commands, Loaded, Status, berth, count, short, useData, useDenial } from './ui.js';
import { Table } from './table.js';

const ROLL_BACK = 'admin.v1.Projects/RollBackProject';
const CANCEL = 'admin.v1.Projects/CancelRelease';
const POLL_MS = 2000;
/** More differences than this are folded. */
const DIFFERENCES = 4;

/** @typedef {Record<string, any>} Release A release as the API describes it. */

/** @type {(props: { of?: string[] }) => unknown} */
const Lines = ({ of = [] }) => html`<span class="text lines">${of.join('\n')}</span>`;

/**
 * An image without its registry and its path, and with 12 digits of a digest or of a commit in its tag.
 * @type {(image: string) => string}
 */
export const shortImage = image => short(image).replace('sha256:', '').replace(/([\da-f]{12})[\da-f]{20,}/g, '$1');

/**
 * Shortens the images and the ids in a line.
 * @type {(line: string) => string}
 */
const shortened = line => line.replace(/(?<!\S)(?:[\w-]+[.:][\w.:-]+\/[\w./-]+[:@]\S+|\S*[\da-f]{32}\S*)/g,
  word => word.includes('://') || word.startsWith('/') ? word : shortImage(word));

/** @type {(props: { of?: string[] }) => unknown} */
const Differences = ({ of = [] }) => of.map(line => html`<div class="change" title=${line}>${shortened(line).replace(' -> ', ' → ')}</div>`);

/** @type {(props: { of: { phase?: string, description?: string }[] }) => unknown} */
const Steps = ({ of }) => html`<ol>${of.map(({ phase = '', description = '' }) =>
  html`<li class="change"><span class="quiet">${phase.toLowerCase()}</span> ${shortened(description)}</li>`)}</ol>`;

/**
 * What a release is about: the release that it returns to, and its commit.
 * @type {(props: { release: Release }) => unknown}
 */
function Subject({ release: { commit, commitSubject, undoes, rollbackTo } }) {
  const target = commitSubject ? `“${commitSubject}”` : rollbackTo > 0 && `release ${rollbackTo}`;
  const subject = undoes ? `Undoes release ${undoes}${target ? `, back to ${target}` : ''}`
    : rollbackTo ? `Back to release ${rollbackTo}${commitSubject ? `, ${target}` : ''}` : commitSubject;
  return html`<b>${subject}</b>
    ${commit && html`${' '}<code class="quiet" title=${commit}>${commit.replace(/^([\da-f]{7})[\da-f]+/, '$1')}</code>`}`;
}

/**
 * The user or the session in a caller's ARN. The id of an access key says nothing to a reader.
 * @type {(arn: string) => string}
 */
const callerOf = arn => /\/[A-Z\d]{20}$/.test(arn) ? 'an access key' : short(arn).split(':').pop();

/**
 * The name of a key without a description ends with the start of its id, which is left to the tooltip.
 * @type {(props: { release: Release }) => unknown}
 */
const Author = ({ release: { createdBy, createdByName = '' } }) => html`<span title=${createdBy}>
  ${createdByName.replace(` ${short(createdBy).slice(0, 8)}`, '') || callerOf(createdBy)}</span>`;

/**
 * What a release waits for, or why it has not succeeded.
 * @type {(props: { release: Release }) => unknown}
 */
function Reason({ release: { status, successor, reason = '', hint } }) {
  if (status === 'SUPERSEDED' && successor) return html`<div class="change">by release ${successor}</div>`;
  return html`${reason && html`<div class="change lines"><${Message} of=${shortened(reason.replace(/\barn:aws:(iam|sts):\S+/g, callerOf))} /></div>`}
    ${hint && html`<div class="change lines"><b>Cure:</b> <${Message} of=${shortened(hint)} /></div>`}`;
}

/** @type {(props: { release: Release }) => unknown} */
const Outputs = ({ release }) => release.status === 'FAILED' && (release.services ?? []).map(service => html`<${Output} of=${service.diagnosis} />`);

/**
 * What a rollback would change, or why it would be rejected.
 * @type {(props: { request: Record<string, unknown> }) => unknown}
 */
function Plan({ request }) {
  const dryRun = useData(() => call(ROLL_BACK, { ...request, dryRun: true }), [], () => false);
  return html`<${Loaded} from=${dryRun}>${({ steps = [], differences = [], plan = [], notes = [], warnings = [] }) => {
    const changes = steps.filter(step => step.change !== 'none').map(step => `${step.change} ${step.kind} ${step.name}`);
    return html`<p><${Lines} of=${[...changes.length ? changes : ['No changes.'], ...notes, ...warnings]} /></p>
      ${differences.length > 0 && html`<${Differences} of=${differences} />`}
      ${plan.length > 0 && html`<${Steps} of=${plan} />`}`;
  }}<//>`;
}

/** @type {(props: { release: Release, services: Record<string, any>[], done: () => void }) => unknown} */
function Change({ release: { cluster, project, number, status, applied }, services, done }) {
  // A viewer may call these operations, and is refused only for the changes that they would make.
  const unavailable = useDenial(services.length > 0 && ['ecs.v1.Services/UpdateService', ...services.map(one => ({ cluster, service: one.serviceName }))]);
  const request = { cluster, project, release: number };
  const action = (operation, verb) => ({ done, unavailable, act: () => call(operation, request), needs: [operation, request],
    commands: [berth(cluster, verb, titleOf(project), number)] });
  // The keys close an open dialog when the release ends, so that its button cannot turn into a rollback.
  if (status === 'IN_PROGRESS') {
    return html`<${Action} key="cancel" name="Cancel release" to=${number} danger ...${action(CANCEL, 'cancel')}>
      <p>What it has changed stays, and deployments that have started continue.</p><//>`;
  }
  return applied && html`<${Action} key="rollback" name="Roll back" to=${`to release ${number}`} ...${action(ROLL_BACK, 'rollback')}>
    <p>This starts a new release that returns to what ran after release ${number}. It restores no data.</p><${Plan} request=${request} /><//>`;
}

/**
 * The releases of a project, newest first. They are not announced as changes.
 * @type {(cluster: string, project: string) => Record<string, any>}
 */
export const useReleases = (cluster, project) =>
  useData(async () => (await callIfAllowed('admin.v1.Projects/ListReleases', { cluster, project })).releases ?? [], [], () => false, POLL_MS);

/**
 * The release that tells how a project is doing: one in progress, or the newest. After an automatic rollback, it is the one that failed.
 * @type {(releases: Release[]) => Release | undefined}
 */
export function featured(releases) {
  const [newest] = releases;
  const undone = newest?.undoes && newest.status !== 'FAILED' && releases.find(release => release.number === newest.undoes);
  return undone || releases.find(release => release.status === 'IN_PROGRESS') || newest;
}

/** @type {(props: { releases: Release[], services: Record<string, any>[], done: () => void }) => unknown} */
export function NewestRelease({ releases, services, done }) {
  const release = featured(releases);
  if (!release) return null;
  const undoing = releases.find(other => other.undoes === release.number);
  const isRunning = release.status === 'IN_PROGRESS';
  return html`<section class=${`release ${release.status.toLowerCase()}`} aria-label="Newest release">
    <div class="head"><h2>Release ${release.number}</h2> <${Status} of=${release.status} />
      <span class="change"><${Subject} release=${release} /></span>
      <span class="quiet"><${Age} of=${release.createdAt} /> ago, by <${Author} release=${release} /></span>
      ${isRunning && html`<span class="buttons"><${Change} release=${release} services=${services} done=${done} /></span>`}</div>
    <${Reason} release=${release} /><${Outputs} release=${release} />
    ${isRunning && services.map(service => html`<${Obstacle} service=${service} isNamed />`)}
    ${undoing && html`<p>Release ${undoing.number} undoes it: <${Status} of=${undoing.status} /></p><${Reason} release=${undoing} />`}</section>`;
}

/** @type {(props: { release: Release }) => unknown} */
function Changes({ release }) {
  const { differences = [], plan = [] } = release;
  const folded = differences.slice(DIFFERENCES);
  return html`<div class="change"><${Subject} release=${release} /></div><${Differences} of=${differences.slice(0, DIFFERENCES)} />
    ${folded.length > 0 && html`<details><summary>${count(folded.length, 'more change')}</summary><${Differences} of=${folded} /></details>`}
    ${plan.length > 0 && html`<details><summary>Steps</summary><${Steps} of=${plan} /></details>`}`;
}

/** @type {(props: { cluster: string, project: string, services: Record<string, any>[], releases: Record<string, any> }) => unknown} */
export const History = ({ cluster, project, services, releases }) => html`
  <${Loaded} from=${releases}>${rows => html`<${Table} label="Releases" rows=${rows} id=${row => row.number}
    empty="No releases. Each berth apply, berth compose up and berth up makes one." columns=${[
      { name: 'Release', cell: row => row.number },
      { name: 'Started', cell: row => html`<${Age} of=${row.createdAt} /> ago<small class="lines">by <${Author} release=${row} /></small>` },
      { name: 'Changes', cell: row => html`<${Changes} release=${row} />` },
      { name: 'Result', cell: row => html`<${Status} of=${row.status} /><${Reason} release=${row} />` },
      { name: 'Actions', cell: row => html`<span class="actions"><${Change} release=${row} services=${services} done=${releases.reload} /></span>` },
    ]} />`}<//>
  <${Commands} commands=${[berth(cluster, 'history', titleOf(project))]} />`;
