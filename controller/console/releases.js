// The releases of a project, with their rollback and cancellation.

import { html } from './view.js';
import { call } from './api.js';
import { Diagnosis, Output } from './diagnosis.js';
import { Action, Age, Commands, Loaded, Status, berth, short, to, useData } from './ui.js';
import { Table } from './table.js';

const ROLL_BACK = 'admin.v1.Projects/RollBackProject';
const CANCEL = 'admin.v1.Projects/CancelRelease';
const POLL_MS = 2000;

/** Is part of the host name of the cluster's registry, to which built images are pushed. */
const OWN_REGISTRY = '.dkr.ecr.';

/** @typedef {Record<string, any>} Release A release as the API describes it. */

/** @type {(props: { of?: string[] }) => unknown} */
const Lines = ({ of = [] }) => html`<span class="text lines">${of.join('\n')}</span>`;

/**
 * Shortens the digests in a line. A built image also loses its name, which is long and the same for every build.
 * @type {(line: string) => string}
 */
const withShortDigests = line => line.split(' ').map(word => word.replace(/^(.*?)sha256:([\da-f]{12})[\da-f]*/,
  (_, name, digest) => name.includes(OWN_REGISTRY) ? digest : name + digest)).join(' ');

/** @type {(props: { of?: string[] }) => unknown} */
const Differences = ({ of = [] }) => html`<${Lines} of=${of.map(withShortDigests)} />`;

/** @type {(props: { of: { phase?: string, description?: string }[] }) => unknown} */
const Steps = ({ of }) => html`<ol>${of.map(({ phase = '', description = '' }) =>
  html`<li class="text"><span class="quiet">${phase.toLowerCase()}</span> ${withShortDigests(description)}</li>`)}</ol>`;

/** @type {(props: { release: Release }) => unknown} */
const Commit = ({ release: { commit, commitSubject } }) => commit && html`<code title=${commit}>${commit.replace(/^([\da-f]{12})[\da-f]+/, '$1')}</code>
  ${commitSubject && html`${' '}<span class="text">${commitSubject}</span>`}`;

/** @type {(release: Release) => string} */
function title({ number, undoes, rollbackTo }) {
  if (undoes) return `${number}, undoes ${undoes}`;
  return rollbackTo ? `${number}, back to ${rollbackTo}` : `${number}`;
}

/**
 * What a rollback would change, or why it would be rejected.
 * @type {(props: { request: Record<string, unknown> }) => unknown}
 */
function Plan({ request }) {
  const dryRun = useData(() => call(ROLL_BACK, { ...request, dryRun: true }), [], () => false);
  return html`<${Loaded} from=${dryRun}>${({ steps = [], differences = [], plan = [], notes = [], warnings = [] }) => {
    const changes = steps.filter(step => step.change !== 'none').map(step => `${step.change} ${step.kind} ${step.name}`);
    return html`<p><${Lines} of=${[...changes.length ? changes : ['No changes.'], ...notes, ...warnings]} /></p>
      ${differences.length > 0 && html`<p><${Differences} of=${differences} /></p>`}
      ${plan.length > 0 && html`<${Steps} of=${plan} />`}`;
  }}<//>`;
}

/** @type {(props: { release: Release, done: () => void }) => unknown} */
function Change({ release: { cluster, project, number, status, applied }, done }) {
  const request = { cluster, project, release: number };
  const action = (operation, verb) => ({ done, act: () => call(operation, request), needs: [operation, request],
    commands: [berth(cluster, 'compose', '-p', project, verb, number)] });
  // The keys close an open dialog when the release ends, so that its button cannot turn into a rollback.
  if (status === 'IN_PROGRESS') {
    return html`<${Action} key="cancel" name="Cancel release" to=${number} danger ...${action(CANCEL, 'cancel')}>
      <p>What it has changed stays, and deployments that have started continue.</p><//>`;
  }
  return applied && html`<${Action} key="rollback" name="Roll back" to=${`to release ${number}`} ...${action(ROLL_BACK, 'rollback')}>
    <p>This starts a new release that returns to what ran after release ${number}. It restores no data.</p><${Plan} request=${request} /><//>`;
}

/** @type {(props: { path: string[] }) => unknown} */
export function Releases({ path: [cluster, project] }) {
  const found = useData(() => call('admin.v1.Projects/ListReleases', { cluster, project }), [], () => false, POLL_MS);
  return html`<p class="way"><a href="#/">Overview</a> / <a href=${to('cluster', cluster)}>${cluster}</a></p><h1>Releases of ${project}</h1>
    <${Loaded} from=${found}>${({ releases = [] }) => html`<${Table} label="Releases" rows=${releases} id=${row => row.number}
      empty="No releases. Each berth apply, berth compose up and berth up makes one." columns=${[
        { name: 'Release', cell: title },
        { name: 'Result', cell: row => html`<${Status} of=${row.status} /> <${Lines} of=${[row.reason, row.hint].filter(Boolean)} />
          ${(row.services ?? []).map(service => html`<${row.status === 'FAILED' ? Output : Diagnosis} of=${service.diagnosis} />`)}` },
        { name: 'Age', cell: row => html`<${Age} of=${row.createdAt} />` },
        { name: 'By', cell: row => html`<span class="text" title=${row.createdBy}>${row.createdByName || short(row.createdBy).split(':').pop()}</span>` },
        { name: 'Commit', cell: row => html`<${Commit} release=${row} />` },
        { name: 'Differences', cell: row => html`<${Differences} of=${row.differences} />
          ${row.plan?.length > 0 && html`<details><summary>Plan</summary><${Steps} of=${row.plan} /></details>`}` },
        { name: 'Actions', cell: row => html`<span class="actions"><${Change} release=${row} done=${found.reload} /></span>` },
      ]} />`}<//>
    <${Commands} commands=${[berth(cluster, 'compose', '-p', project, 'history')]} />`;
}
