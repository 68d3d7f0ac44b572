// What pages are made of.

import { html, useEffect, useLayoutEffect, useRef, useState, useErrorBoundary } from './view.js';
import { denials, life, listen, now } from './api.js';

/** The last part of an ARN or path. */
export const short = arn => (arn || '').split('/').pop();
export const brief = id => short(id).slice(0, 12);
export const clusterOf = arn => (arn || '').split('/')[1] || 'default';
export const count = (number, one, many = `${one}s`) => `${number.toLocaleString('en')} ${number === 1 ? one : many}`;

/** The address of a state of the console. */
export const to = (...path) => {
  const query = typeof path.at(-1) === 'object' ? path.pop() : {};
  const asked = new URLSearchParams(Object.entries(query).filter(([, value]) => value)).toString();
  return `#/${path.map(encodeURIComponent).join('/')}${asked && `?${asked}`}`;
};

// --- data ---

/** For what is measured, and is no change of the state. */
export const OFTEN_MS = 10000;

/**
 * What `load` gives, and again whenever something changes that `concerns` says matters, or after a `period`. What was there stays
 * until the new is there, and a page that is hard to load is loaded less often.
 */
export function useData(load, depends, concerns = change => Boolean(change), period_ms = 0) {
  const [state, setState] = useState({});
  const reload = useRef(() => {});
  useEffect(() => {
    let [isOver, isLoading, isStale, timer] = [false, false, false, 0];
    const run = async () => {
      if (isLoading) return void (isStale = true);
      [isLoading, isStale] = [true, false];
      const began = performance.now();
      const next = await load().then(data => ({ data, at: now() }), fault => ({ fault }));
      if (isOver) return;
      setState(before => next.fault ? { ...before, fault: next.fault } : next);
      const isPassing = next.fault?.isPassing;
      timer = setTimeout(() => {
        isLoading = false;
        if (isStale || isPassing) run();
      }, isPassing ? 2000 : Math.max(250, 4 * (performance.now() - began)));
    };
    reload.current = run;
    setState(before => before.data && { ...before, fault: undefined } || {});
    run();
    const stop = listen(changes => (!changes || changes.some(concerns)) && run());
    const again = period_ms && setInterval(() => document.hidden || run(), period_ms);
    return () => {
      isOver = true;
      clearTimeout(timer);
      clearInterval(again);
      stop();
    };
  }, depends);
  return { ...state, reload: () => reload.current() };
}

/** Shows what was loaded; until then, or if it cannot be, says so. */
export function Loaded({ from, children }) {
  if (from.data === undefined) {
    return from.fault ? html`<${Fault} fault=${from.fault} />` : html`<p class="quiet" role="status">Loading…</p>`;
  }
  return html`${from.fault && html`<${Fault} fault=${from.fault} />`}<${Careful}>${children(from.data)}<//>`;
}

/** Keeps what cannot be shown from taking the rest of the page with it. */
export function Careful({ children }) {
  const [fault, again] = useErrorBoundary(fault => console.error(fault));
  if (!fault) return children;
  return html`<p class="fault">This part cannot be shown: ${fault.message} <button onClick=${again}>Try again</button></p>`;
}

const DENIED = 'AccessDeniedException';
export const Fault = ({ fault }) => html`<p class="fault lines" role="alert">${fault.name !== 'Error' && html`<b>${fault.name}</b>`} ${fault.message}
  ${fault.name === DENIED && html`<br />Your policies do not allow this. An administrator can change them.`}</p>`;

/**
 * Says that a part is missing from a page that can do without it.
 * @type {(props: { part: string, from: { fault?: Error } }) => unknown}
 */
export const Unread = ({ part, from: { fault } }) => fault && html`<p class="quiet change" title=${fault.message}>
  ${fault.name === DENIED ? `You may not read its ${part}.` : `Its ${part} cannot be read: ${fault.message}`}</p>`;

/** Why the user may make none of the requests in `[operation, ...bodies]`. The API has the last word, so an unknown result allows it. */
export function useDenial(needs) {
  const [denial, setDenial] = useState(null);
  useEffect(() => {
    let isOver = false;
    const [operation, ...bodies] = needs || [];
    if (!operation) setDenial(null);
    else denials(operation, bodies.length ? bodies : [{}]).then(found => isOver || setDenial(found.every(Boolean) ? found[0] : null), () => {});
    return () => { isOver = true; };
  }, [JSON.stringify(needs)]);
  return denial;
}

// --- small things ---

/** Looked at again as time goes by. */
function useClock(period_ms) {
  const [, tick] = useState(0);
  useEffect(() => {
    const timer = setInterval(() => tick(count => count + 1), period_ms);
    return () => clearInterval(timer);
  }, [period_ms]);
}

/** @type {[number, string][]} */
const UNITS = [[86400, 'd'], [3600, 'h'], [60, 'min'], [1, 's']];
export function duration(seconds) {
  const [unit, name] = UNITS.find(([unit]) => seconds >= unit) || [1, 's'];
  return `${Math.max(0, Math.floor(seconds / unit))} ${name}`;
}

/** How long ago. */
export function Age({ of }) {
  useClock(now() - of < 120 ? 1000 : 20000);
  if (!of) return null;
  const date = new Date(of * 1000);
  return html`<time datetime=${date.toISOString()} title=${date.toLocaleString()}>${duration(now() - of)}</time>`;
}

/** Whether the page is live, or how old it is. Told aloud when that changes, and not each second. */
export function Life() {
  useClock(1000);
  const [sign, text, told] = life.isLive ? ['●', 'live', 'The page is live']
    : ['▲', life.heard_ms ? `${duration((Date.now() - life.heard_ms) / 1000)} old` : 'connecting', 'The page is not live'];
  return html`<span class=${`life ${life.isLive ? 'good' : 'bad'}`}><span class="unseen" role="status">${told}</span>
    <span aria-hidden="true">${sign} ${text}</span></span>`;
}

const GOOD = /^(RUNNING|ACTIVE|IN_SERVICE|COMPLETED|SUCCESSFUL|SUCCEEDED|HEALTHY|OK|ENABLED|IN_USE|FOUND|(CREATE|UPDATE|IMPORT)_COMPLETE|steady|connected|healthy|leader|follower)$/;
const BAD = /FAIL|ROLLBACK|UNHEALTHY|ALARM|IMPAIRED|^down$|OVERDUE|UNVERIFIED|EXPIRED|NO_ROUTE|MISSING|DIFFERENT|lost|degraded|no capacity|unreachable|disconnected|TIMED_OUT|NO_CAPACITY|DENIED|MISSED|DECLINED/i;
/** A state, by its word, a sign and a colour. */
export function Status({ of, title }) {
  if (!of) return null;
  const [kind, sign] = GOOD.test(of) ? ['good', '●'] : BAD.test(of) ? ['bad', '▲'] : ['busy', '◐'];
  const isOver = /^(STOPPED|INACTIVE|DEPROVISIONING|CANCELLED|SUPERSEDED|DISABLED|DELETE_COMPLETE|DELETE_SKIPPED|DELETED|OVERLAP|REPLACED|OBSOLETE|UNCHECKED|QUARANTINED|sleeping)$/.test(of);
  return html`<span class=${`status ${isOver ? 'over' : kind}`} title=${title}>
    <i aria-hidden="true">${isOver ? '○' : sign}</i> ${of.replaceAll('_', ' ').toLowerCase()}</span>`;
}

/** How much of something is taken, and how much of that is used. */
export function Meter({ name, used, reserved, of, unit }) {
  const share = value => `${Math.min(100, (100 * (value || 0)) / (of || 1))}%`;
  const said = `${name}: ${amount(reserved, unit)} of ${amount(of, unit)} reserved`
    + (used === undefined ? '' : `, ${amount(used, unit)} used`);
  return html`<span class="meter" role="img" aria-label=${said} title=${said}>
    <span class="reserved" style=${{ width: share(reserved) }}></span>
    ${used !== undefined && html`<span class="used" style=${{ width: share(used) }}></span>`}</span>`;
}

/**
 * A bar that illustrates the figure beside it.
 * @type {(props: { percent: number, isHigh?: boolean }) => unknown}
 */
export const Level = ({ percent, isHigh }) => html`<span class="meter" aria-hidden="true">
  <span class=${isHigh ? 'level high' : 'level'} style=${{ width: `${Math.min(100, percent)}%` }}></span></span>`;

/**
 * Usage beside its reservation. Without a reservation there is nothing to fill, and so no meter.
 * @type {(props: { used?: number, reserved?: number, unit?: string }) => unknown}
 */
export const Usage = ({ used, reserved, unit }) => html`
  ${reserved > 0 && html`<${Level} percent=${100 * (used ?? 0) / reserved} />`}
  ${amount(used, unit)} used, ${reserved ? amount(reserved, unit) : 'none'} reserved`;

export function amount(value, unit) {
  if (value === undefined) return '–';
  if (unit === 'cpu') return `${(value / 1024).toFixed(value < 1024 ? 2 : 1)} vCPU`;
  return value >= 1024 ? `${(value / 1024).toFixed(1)} GiB` : `${Math.round(value)} MiB`;
}

/** Names and values in a row. Empty values are left out. */
export const Facts = ({ of }) => html`<dl class="facts">${Object.entries(of).filter(([, value]) => value).map(([name, value]) => html`
  <div><dt>${name}</dt><dd>${value}</dd></div>`)}</dl>`;

/** A link if it is an HTTP URL without a wildcard, and otherwise text. */
export const Address = ({ of }) => /^https?:\/\/[^\s*]+$/.test(of) ? html`<a class="address" href=${of} target="_blank" rel="noreferrer">${of}</a>`
  : html`<span class="address">${of}</span>`;

/** The tabs of a page. `href` gives the address of a tab. */
export const Tabs = ({ label, tabs, current, href }) => html`<nav class="tabs" aria-label=${label}>${Object.entries(tabs).map(([path, title]) => html`
  <a href=${href(path)} aria-current=${current === path ? 'page' : undefined}>${title}</a>`)}</nav>`;

/** Commands that do the same. */
export function Commands({ commands }) {
  const [copied, setCopied] = useState();
  // Without HTTPS there is no clipboard, so the command is selected instead.
  const copy = (command, button) => navigator.clipboard ? navigator.clipboard.writeText(command).then(() => setCopied(command))
    : getSelection().selectAllChildren(button.previousElementSibling);
  return html`<div class="commands">${commands.filter(Boolean).map(command => html`<div>
    <code>${command}</code>
    <button type="button" class="plain" onClick=${event => copy(command, event.currentTarget)} aria-label=${`Copy: ${command}`}>
      ${copied === command ? 'copied' : 'copy'}</button></div>`)}</div>`;
}

/** Quotes a word for a shell. */
export const quoted = word => /^[\w@%+=:,./-]+$/.test(word) ? word : `'${String(word).replaceAll("'", `'\\''`)}'`;

/** A command for something in a cluster. */
export const berth = (cluster, ...words) => ['berth', '-C', cluster, ...words].map(quoted).join(' ');

/** `aws SERVICE OPERATION` with the members of a request as its options. */
export function aws(service, operation, request) {
  const dashed = name => name.replace(/(?<=.)[A-Z]/g, '-$&').toLowerCase();
  const value = given => quoted(typeof given === 'object' ? JSON.stringify(given) : String(given));
  const option = ([name, given]) => {
    if (typeof given === 'boolean') return given ? `--${dashed(name)}` : `--no-${dashed(name)}`;
    if (Array.isArray(given) && given.every(one => typeof one === 'string')) {
      return `--${dashed(name)} ${given.map(quoted).join(' ')}`;
    }
    return `--${dashed(name)} ${value(given)}`;
  };
  const options = Object.entries(request).filter(([, given]) => given !== undefined).map(option);
  return [`aws ${service} ${dashed(operation)}`, ...options].join(' ');
}

// --- actions ---

/** A link that looks like a button, disabled if the user may not make the request in `needs`. */
export function LinkButton({ href, needs, children }) {
  const denial = useDenial(needs);
  return denial ? html`<button type="button" disabled title=${denial}>${children}</button>` : html`<a class="button" href=${href}>${children}</a>`;
}

/**
 * A button, and the dialog in which it is done `to` something: the fields in `children`, the equivalent commands, and the API's error.
 * The button has the text `label` if that differs from `name`. It is disabled if the user may not make the request in `needs`, or for the
 * reason in `unavailable`. With `result`, the dialog stays open and shows what that makes of the response.
 */
export function Action({ name, to, label, title = `${name} ${to}`, act, commands, children, done, closed, result, danger, needs, unavailable }) {
  const denial = useDenial(needs) || unavailable;
  const [isOpen, setOpen] = useState(false);
  const [state, setState] = useState({});
  const dialog = useRef();
  useLayoutEffect(() => {
    if (isOpen && !dialog.current.open) dialog.current.showModal();
  }, [isOpen]);
  useLayoutEffect(() => {
    if (state.response) dialog.current?.querySelector('.buttons button').focus();
  }, [state.response]);
  const close = () => {
    dialog.current?.close();
    setOpen(false);
    setState({});
    closed?.();
  };
  const submit = async event => {
    event.preventDefault();
    setState({ isBusy: true });
    try {
      const response = await act();
      if (result) setState({ response });
      else close();
      done?.(response);
    } catch (fault) {
      setState({ fault });
    }
  };
  return html`<button type="button" aria-label=${label && label !== name ? undefined : title} disabled=${Boolean(denial)} title=${denial || undefined}
    onClick=${() => setOpen(true)}>${label || name}</button>
    ${isOpen && html`<dialog ref=${dialog} onClose=${close} aria-label=${title}>
      <form onSubmit=${submit}>
        <h2>${title}</h2>
        ${state.response ? html`${result(state.response)}<div class="buttons"><button type="button" onClick=${close}>Close</button></div>` : html`
          ${children}
          ${state.fault && html`<${Fault} fault=${state.fault} />`}
          <div class="buttons">
            <button class=${danger ? 'danger' : 'primary'} disabled=${state.isBusy}>${name}</button>
            <button type="button" onClick=${close}>Cancel</button>
          </div>
          <details open><summary>Equivalent commands</summary><${Commands} commands=${commands} /></details>`}
      </form></dialog>`}`;
}
