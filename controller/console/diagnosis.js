// The controllers' diagnosis of a service: the cause, the container's output and the cure.

import { html } from './view.js';

/** @type {(props: { of?: { message: string, cure: string, output?: string[] } }) => unknown} */
export function Diagnosis({ of: diagnosis }) {
  if (!diagnosis) return null;
  return html`<section aria-label="Diagnosis">
    <p class="notice fault"><b>Cause:</b> ${diagnosis.message}. <b>Cure:</b> ${diagnosis.cure}.</p>
    <${Output} of=${diagnosis} /></section>`;
}

/** @type {(props: { of?: { output?: string[] } }) => unknown} */
export function Output({ of: diagnosis }) {
  const lines = diagnosis?.output ?? [];
  return lines.length > 0 && html`<pre class="log" tabindex="0" aria-label="Last output">${lines.join('\n')}</pre>`;
}
