// The fields of forms. A field is bound to one value of a form with `...${bind('name')}`.

import { html, useState } from './view.js';

/**
 * Returns the values, a function that binds a field to one of them, and a function that forgets all edits. `defaults` may be a function of
 * the edits, so that a field follows another until it is edited itself.
 * @returns {[any, (name: string, ...dependents: string[]) => { value: any, change: (value: any) => void }, () => void]}
 */
export function useForm(defaults) {
  const [edits, setEdits] = useState({});
  const form = { ...typeof defaults === 'function' ? defaults(edits) : defaults, ...edits };
  const bind = (name, ...dependents) => ({
    value: form[name],
    change: value => setEdits(before => ({ ...Object.fromEntries(Object.entries(before).filter(([key]) => !dependents.includes(key))), [name]: value })),
  });
  return [form, bind, () => setEdits({})];
}

/** What may name a cluster, a service or a task definition family. */
export const NAME = { pattern: '[\\w\\-]{1,255}', hint: 'Letters, digits, - and _' };

const Field = ({ label, hint = undefined, isWide = false, children }) => html`<label class=${isWide ? 'field whole' : 'field'}>
  <span>${label}</span>${children}${hint && html`<small>${hint}</small>`}</label>`;

export const Text = ({ label, hint, isWide, value, change, ...input }) => html`<${Field} label=${label} hint=${hint} isWide=${isWide}>
  <input spellcheck=${false} autocomplete="off" ...${input} value=${value ?? ''} onInput=${event => change(event.target.value)} /><//>`;

/** Its value is a number, or undefined while it is empty. */
export function Count({ label, hint, value, change, ...input }) {
  const [typed, setTyped] = useState('');
  const parse = text => text === '' ? undefined : Number(text);
  const edit = event => {
    setTyped(event.target.value);
    change(parse(event.target.value));
  };
  // `0.0` is on the way to `0.05`, and must not become `0`.
  return html`<${Field} label=${label} hint=${hint}>
    <input type="number" required min="0" ...${input} value=${parse(typed) === value ? typed : value ?? ''} onInput=${edit} /><//>`;
}

export const Area = ({ label, hint, value, change, ...input }) => html`<${Field} label=${label} hint=${hint} isWide>
  <textarea class="code" rows="3" spellcheck=${false} ...${input} value=${value ?? ''} onInput=${event => change(event.target.value)}></textarea><//>`;

/** An option is a value, or a list of a value, its text and why it is disabled. */
export const Choice = ({ label, hint, value, change, options, ...input }) => html`<${Field} label=${label} hint=${hint}>
  <select ...${input} value=${value} onChange=${event => change(event.target.value)}>${options.map(option => {
    const [key, text = key, denial = ''] = [option].flat();
    return html`<option key=${key} value=${key} disabled=${Boolean(denial)} title=${denial || undefined}>${text}</option>`;
  })}</select><//>`;

export const Check = ({ label, value, change, denial = undefined }) => html`<label class="check" title=${denial || undefined}>
  <input type="checkbox" checked=${Boolean(value)} disabled=${Boolean(denial)} onChange=${event => change(event.target.checked)} /> ${label}</label>`;

/** Several of `options`, each a list of a value and its text. */
export const Checks = ({ label, value, change, options }) => html`<fieldset class="checks whole"><legend>${label}</legend>
  ${options.map(([key, text]) => html`<${Check} key=${key} label=${text} value=${value.includes(key)}
    change=${isOn => change(isOn ? [...value, key] : value.filter(other => other !== key))} />`)}</fieldset>`;

export const Fields = ({ children }) => html`<div class="fields">${children}</div>`;

export const Section = ({ title, children }) => html`<fieldset class="section"><legend>${title}</legend><${Fields}>${children}<//></fieldset>`;

/** An option of a command, if it has a value. */
export const option = (name, value) => value === undefined || value === '' ? [] : [name, value];

/** A token with which a repeated request has no second effect. `crypto.randomUUID` needs HTTPS. */
export const newToken = () => [...crypto.getRandomValues(new Uint8Array(16))].map(byte => byte.toString(16).padStart(2, '0')).join('');
