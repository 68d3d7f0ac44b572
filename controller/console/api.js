// What the page asks of its controller: the API's operations, and what changes.

const THROTTLED = 'ThrottlingException';
/** Operations that change nothing. */
const QUESTION = /\/(Describe|Explain|Filter|Get|List|Lookup|Read|Validate|WhatIf)/;
let region = '';
/** Those that are served here. */
let regions = [];
let homeRegion = '';
let ahead_ms = 0;
let isAdministrator = true;
let whenLoggedOut = () => {};

/** A refusal, in the API's own words. */
export class Refusal extends Error {
  constructor(status, { __type = '', message = '' } = {}) {
    super(message || `The controller responded with ${status}.`);
    this.status = status;
    this.name = __type || 'Error';
    /** Another try may go well. */
    this.isPassing = !status || status >= 500;
  }
}

export const chosenRegion = () => region;
export const regionName = () => region || homeRegion;
export const chooseRegion = name => { region = name; };
export const onLoggedOut = then => { whenLoggedOut = then; };

/** The time at the controller: clocks of browsers are wrong. In seconds, as the API has it. */
export const now = () => (Date.now() + ahead_ms) / 1000;

async function post(path, body, { signal = undefined, within = region } = {}) {
  const headers = { 'x-berth-console': '1', 'content-type': 'application/json', 'x-berth-region': within };
  const answer = await fetch(path, { method: 'POST', headers, body: JSON.stringify(body), signal }).catch(error => {
    throw signal?.aborted ? error : new Refusal(0, { __type: 'No response', message: 'The controller cannot be reached.' });
  });
  if (answer.ok) return answer;
  const refusal = new Refusal(answer.status, await answer.json().catch(() => ({})));
  if (answer.status === 401 && path.startsWith('call/')) whenLoggedOut();
  throw refusal;
}

const entered = who => {
  ({ regions, isAdministrator, region: homeRegion } = who);
  return who;
};
export const login = async proof => entered(await (await post('login', proof)).json());
export const startLogin = async page => (await post('sso', page)).json();
export const logout = () => post('logout', {});

/** Who is logged in, or `null`. A controller that is only just starting does not know. */
export async function session() {
  const answer = await fetch('session');
  if (answer.status === 401) return null;
  if (!answer.ok) throw new Refusal(answer.status, await answer.json().catch(() => ({})));
  return entered(await answer.json());
}

/**
 * Calls an operation, such as `ecs.v1.Services/UpdateService`. One that comes too often waits for its turn, and a question that was lost on
 * its way, as when a browser changes networks, is asked again. What names another region is
 * there if that is served here.
 */
export async function call(operation, body = {}, named = region) {
  const within = regions.includes(named) ? named : region;
  for (let wait_ms = 250; ; wait_ms *= 2) {
    try {
      return await (await post(`call/berth.${operation}`, body, { within })).json();
    } catch (refusal) {
      const isLost = refusal.status === 0 && QUESTION.test(operation);
      if (wait_ms > (isLost ? 1000 : refusal.name === THROTTLED ? 4000 : 0)) throw refusal;
      await new Promise(then => setTimeout(then, wait_ms));
    }
  }
}

/** For each request of an operation, why the user may not make it, or `null`. Nothing is called. */
export async function denials(operation, requests) {
  if (isAdministrator) return requests.map(() => null);
  const found = [];
  for (let at = 0; at < requests.length; at += 100) {
    found.push(...await (await post(`may/berth.${operation}`, requests.slice(at, at + 100))).json());
  }
  return found;
}

/** What `load` gives, or an empty list if the user may not call `operation`. A dry run leaves no denial in the audit trail. */
export const ifAllowed = async (operation, load) => (await denials(operation, [{}]))[0] ? [] : load();

/** Like `call`, for what a page asks again and again: a denial is found by a dry run, and so does not fill the audit trail. */
export async function callIfAllowed(operation, body) {
  const [message] = await denials(operation, [body]);
  if (message) throw new Refusal(403, { __type: 'AccessDeniedException', message });
  return call(operation, body);
}

/** Handles a denial of something that a page can do without. */
export const unlessDenied = instead => refusal => {
  if (refusal.name !== 'AccessDeniedException') throw refusal;
  return instead;
};

/** All of a list that comes in pages. */
export async function all(operation, body, member, most = 100) {
  const found = [];
  for (let nextToken, page = 0; page === 0 || (nextToken && page < most); page++) {
    // Some services of AWS write it large.
    const answer = await call(operation, { ...body, nextToken, NextToken: nextToken });
    found.push(...(answer[member] || []));
    nextToken = answer.nextToken ?? answer.NextToken;
  }
  return found;
}

/** Describes what is named, so many at a time as the API takes. What the user may not describe is left out. */
export async function described(operation, body, listed, list, member, atOnce = 100) {
  const denied = await denials(operation, listed.map(name => ({ ...body, [list]: [name] })));
  const names = listed.filter((_, at) => !denied[at]);
  const parts = [];
  for (let at = 0; at < names.length; at += atOnce) {
    parts.push(call(operation, { ...body, [list]: names.slice(at, at + atOnce) }));
  }
  return (await Promise.all(parts)).flatMap(answer => answer[member] || []);
}

/** Yields the responses of a streaming operation, until the stream ends or `signal` aborts it. */
export async function* parts(operation, requests, signal) {
  const answer = await post(`call/berth.${operation}`, requests, { signal });
  const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = ''; ;) {
    const { value, done } = await reader.read();
    if (done) return;
    const lines = (rest + value).split('\n');
    rest = lines.pop();
    for (const line of lines) yield JSON.parse(line);
  }
}

// --- what changes ---

const listeners = new Set();
/** When the controller was last heard, and whether it is now. */
export const life = { heard_ms: 0, isLive: false };
let source = null;
let silence;
/** Something is heard every three seconds. */
const SILENCE_MS = 8000;

/** Tells `listener` of every batch of changes; `null` means that anything may have changed. */
export function listen(listener) {
  listeners.add(listener);
  return () => listeners.delete(listener);
}

const tell = changes => listeners.forEach(listener => listener(changes));

function heard({ data }) {
  const told = JSON.parse(data);
  Object.assign(life, { heard_ms: Date.now(), isLive: true });
  if (told.now) ahead_ms = told.now - Date.now();
  expect();
  return told;
}

/** A connection may be gone without a word: after a silence, another is made. */
function expect() {
  clearTimeout(silence);
  silence = setTimeout(() => {
    life.isLive = false;
    follow();
  }, SILENCE_MS);
}

/** Follows the changes for as long as the page is looked at: browsers open few connections to a host. */
export function follow() {
  source?.close();
  expect();
  source = new EventSource(`live?region=${encodeURIComponent(region)}`);
  source.addEventListener('begun', event => heard(event).resumed || tell(null));
  source.addEventListener('changed', event => {
    const { changes, everything } = heard(event);
    tell(everything ? null : changes);
  });
  source.addEventListener('beat', heard);
  source.onerror = () => {
    life.isLive = false;
    // The browser tries again by itself, unless it was refused.
    if (source.readyState === EventSource.CLOSED) setTimeout(again, 2000);
  };
}

async function again() {
  const who = await session().catch(() => undefined);
  if (who === null) whenLoggedOut();
  else if (!document.hidden) follow();
}

export function pause() {
  clearTimeout(silence);
  source?.close();
  source = null;
  life.isLive = false;
}
