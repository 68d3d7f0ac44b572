// The controllers' diagnosis of a service: the cause, the container's output and the cure.

import { html } from './view.js';
import { namingHosts, reworded } from './cluster.js';
import { clusterOf, to } from './ui.js';

/**
 * A message of the controllers, with what it has in backticks as code.
 * @type {(props: { of?: string }) => unknown}
 */
export const Message = ({ of }) => reworded(of).split(/`([^`\n]+)`/).map((part, at) => at % 2 ? html`<code>${part}</code>` : part);

/**
 * Why a service does not work or its deployment does not advance, if anything says so. `isNamed` is for a page of several services.
 * @type {(props: { service: Record<string, any>, isNamed?: boolean }) => unknown}
 */
export function Obstacle({ service, isNamed }) {
  const { diagnosis, serviceName } = service;
  const lastFailure = !service.steady && service.deployments?.find(one => one.status === 'PRIMARY')?.lastFailureReason;
  const cause = diagnosis?.message || service.capacityObstacle || service.placementFailure || service.failingCheck || lastFailure
    || (isNamed && service.outage?.reason);
  if (!cause) return null;
  const sentence = text => html`<${Message} of=${namingHosts(text).replace(/\.?$/, '.')} />`;
  return html`<section aria-label=${isNamed ? `Diagnosis of ${serviceName}` : 'Diagnosis'} class="notice fault">
    <p>${isNamed && html`<a href=${to('service', clusterOf(service.serviceArn), serviceName)}>${serviceName}</a>${' '}`}<b>Cause:</b> ${sentence(cause)}</p>
    ${diagnosis && html`<p><b>Cure:</b> ${sentence(diagnosis.cure)}</p>`}
    <${Output} of=${diagnosis} /></section>`;
}

/** @type {(props: { of?: { output?: string[] } }) => unknown} */
export function Output({ of: diagnosis }) {
  const lines = diagnosis?.output ?? [];
  return lines.length > 0 && html`<pre class="log" tabindex="0" aria-label="Last output">${lines.join('\n')}</pre>`;
}
