// Tables: sorted, narrowed down by words, and as long as need be. Only rows in sight are in the page.

import { html, useEffect, useMemo, useRef, useState } from './view.js';
import { Careful, brief, count } from './ui.js';

const SHORT = 150;
/** So many rows on both sides of what is in sight are there already, and are seen to when only half of them are left. */
const MARGIN = 30;

/** The words in a row, as `find` sees them. */
const words = value => value && typeof value === 'object' ? Object.values(value).map(words).join(' ') : String(value ?? '');

function compare(left, right) {
  if (typeof left === 'number' && typeof right === 'number') return left - right;
  return String(left ?? '').localeCompare(String(right ?? ''), 'en', { numeric: true });
}

/** The part of a long list that is in sight, by where the page is scrolled to. */
function useSight(body, length) {
  const [sight, setSight] = useState({ first: 0, last: SHORT, height: 33 });
  useEffect(() => {
    if (length <= SHORT) return undefined;
    let frame = 0;
    const look = () => {
      frame = 0;
      const box = body.current?.getBoundingClientRect();
      const row = body.current?.querySelector('tr.row');
      if (!box || !row) return;
      const height = row.getBoundingClientRect().height || 33;
      const [top, end] = [Math.max(0, Math.floor(-box.top / height)), Math.ceil((innerHeight - box.top) / height)];
      setSight(before => before.first <= Math.max(0, top - MARGIN / 2) && end + MARGIN / 2 <= before.last && before.height === height ? before
        : { first: Math.max(0, top - MARGIN), last: end + MARGIN, height });
    };
    const later = () => { frame ||= requestAnimationFrame(look); };
    look();
    addEventListener('scroll', later, { passive: true });
    addEventListener('resize', later);
    return () => {
      cancelAnimationFrame(frame);
      removeEventListener('scroll', later);
      removeEventListener('resize', later);
    };
  }, [length]);
  return length <= SHORT ? { first: 0, last: length, height: 0 } : sight;
}

/** A word that stands in the address, so that what is seen can be sent to others. */
export function useKept(name) {
  const [word, setWord] = useState(() => new URLSearchParams(location.hash.split('?')[1]).get(name) || '');
  const keep = next => {
    const [path, query] = location.hash.split('?');
    const asked = new URLSearchParams(query);
    if (next) asked.set(name, next);
    else asked.delete(name);
    history.replaceState(null, '', [path || '#/', asked.toString()].filter(Boolean).join('?'));
    setWord(next);
  };
  return [word, keep];
}

/**
 * `columns` have a `name`, a `cell` that shows a row and, to be sorted by, a value `by`. `detail` is what a row has below it when
 * it is opened, and `called` how that is told.
 */
export function Table({ label, columns, rows, id, detail, called = row => brief(id(row)), empty = 'None.', sorted, opened }) {
  const own = label.toLowerCase().replace(/\W+/g, '-');
  const [find, setFind] = useKept(`${own}.find`);
  // `3` is up by the fourth column, and `-3` down.
  const [order, setOrder] = useKept(`${own}.by`);
  const sort = useMemo(() => order ? { column: Math.abs(order), down: order.startsWith('-') } : sorted || { column: -1 }, [order]);
  const [kept, keep] = useKept(`${own}.open`);
  const [open, setOpen] = useState(() => new Set(kept ? kept.split('\n') : opened ? [opened] : []));
  const body = useRef();
  const shown = useMemo(() => {
    const wanted = find.toLowerCase().split(/\s+/).filter(Boolean);
    const found = wanted.length
      ? rows.filter(row => { const all = words(row).toLowerCase(); return wanted.every(word => all.includes(word)); })
      : rows;
    const { by } = columns[sort.column] || {};
    return by ? [...found].sort((left, right) => compare(by(left), by(right)) * (sort.down ? -1 : 1)) : found;
  }, [rows, find, sort]);
  const { first, last, height } = useSight(body, shown.length);
  if (!rows.length) return html`<p class="quiet">${empty}</p>`;
  const toggle = key => {
    const after = new Set(open);
    if (!after.delete(key)) after.add(key);
    keep([...after].join('\n'));
    setOpen(after);
  };
  const width = columns.length + (detail ? 1 : 0);
  const gap = rows => rows > 0 && height > 0 && html`<tr class="gap" aria-hidden="true"><td colspan=${width} style=${{ height: `${rows * height}px` }}></td></tr>`;
  return html`
    ${rows.length > 10 && html`<p class="find"><input type="search" aria-label=${`Find in ${label}`} placeholder="Find…" value=${find}
      onInput=${event => setFind(event.target.value)} />
      <span class="quiet" role="status">${find ? `${shown.length.toLocaleString('en')} of ` : ''}${count(rows.length, 'row')}</span></p>`}
    <div class="wide"><table aria-label=${label} aria-rowcount=${shown.length + 1} class=${height ? 'long' : ''}>
      <thead><tr>
        ${detail && html`<th><span class="unseen">More</span></th>`}
        ${columns.map(({ name, by, number }, column) => html`<th scope="col" class=${number ? 'number' : ''}
          aria-sort=${sort.column === column ? (sort.down ? 'descending' : 'ascending') : undefined}>
          ${by ? html`<button class="plain" onClick=${() => setOrder(`${sort.column === column && !sort.down ? '-' : ''}${column}`)}>${name}</button>` : name}
        </th>`)}
      </tr></thead>
      <tbody ref=${body}>
        ${gap(first)}
        ${shown.slice(first, last).map((row, at) => {
          const key = id(row);
          const isOpen = open.has(key);
          return [
            html`<${Row} key=${key} row=${row} at=${first + at} columns=${columns} isOpen=${isOpen} called=${detail && called} turn=${() => toggle(key)} />`,
            isOpen && html`<tr class="detail" key=${`${key} more`}><td colspan=${width}><${Careful}>${detail(row)}<//></td></tr>`,
          ];
        })}
        ${gap(shown.length - last)}
      </tbody>
    </table></div>`;
}

/** What is only moved is not made again. */
function Row({ row, at, columns, isOpen, called, turn }) {
  const latest = useRef();
  latest.current = turn;
  return useMemo(() => html`<tr class="row" aria-rowindex=${at + 2}>
    ${called && html`<td><button class="plain turn" aria-expanded=${isOpen} aria-label=${`More about ${called(row)}`}
      onClick=${() => latest.current()}><span aria-hidden="true">${isOpen ? '▾' : '▸'}</span></button></td>`}
    ${columns.map(({ name, cell, number, bar }) => html`<td data-label=${name} class=${number ? 'number' : bar ? 'bar' : ''}><${Cell} cell=${cell} row=${row} /></td>`)}
  </tr>`, [row, at, columns, isOpen]);
}

/** A value that cannot be shown is a dash, and the others are there. */
function Cell({ cell, row }) {
  try {
    return html`${cell(row)}`;
  } catch (fault) {
    console.error(fault, row);
    return '–';
  }
}
