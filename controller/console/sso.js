// Single sign-on: the button that leads to the identity provider, the return from it, and the choice of a role.

import { html, useEffect, useState } from './view.js';
import { login, startLogin } from './api.js';

/** Session storage belongs to one tab, so a redirect that this tab did not start finds no ticket. */
const ATTEMPT = 'berth-login';

/** @returns {Promise<void>} */
async function leave() {
  const { url, ticket } = await startLogin(location.origin + location.pathname);
  sessionStorage.setItem(ATTEMPT, JSON.stringify({ ticket, hash: location.hash }));
  location.assign(url);
}

/**
 * Returns the login request if the provider has redirected here, and restores the address at which the login started.
 * @returns {{ticket: string, callbackQuery: string} | null}
 */
export function takeCallback() {
  if (!new URLSearchParams(location.search).has('state')) return null;
  const { ticket = '', hash = '' } = JSON.parse(sessionStorage.getItem(ATTEMPT) ?? '{}');
  const callbackQuery = location.search.slice(1);
  sessionStorage.removeItem(ATTEMPT);
  history.replaceState(null, '', location.pathname + hash);
  return { ticket, callbackQuery };
}

/** @returns {boolean} Whether an identity provider is configured. */
export function useSso() {
  const [isEnabled, setEnabled] = useState(false);
  useEffect(() => {
    // If this fails, the button is offered and reports the cause.
    fetch('sso').then(response => response.json()).then(sso => setEnabled(sso.enabled), () => setEnabled(true));
  }, []);
  return isEnabled;
}

/** @param {{failed: (fault: Error) => void}} properties */
export const SsoButton = ({ failed }) => html`
  <button type="button" class="primary sso" onClick=${() => leave().catch(failed)}>Log in with single sign-on</button>
  <p class="quiet">Or use an access key:</p>`;

/** @param {{who: {role: string, roles: string[]}}} properties */
export const Role = ({ who }) => who.roles.length < 2 ? html`<p>Role ${who.role}</p>` : html`
  <p><label>Role <select value=${who.role} onChange=${event => login({ role: event.target.value }).finally(() => location.reload())}>
    ${who.roles.map(role => html`<option value=${role}>${role}</option>`)}</select></label></p>`;
