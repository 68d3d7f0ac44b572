// A chart of values over time, drawn by uPlot: axes with units, values under the pointer, thresholds and markers.

import { html, useEffect, useRef, useState } from './view.js';
import { loadUplot } from './libraries.js';
import { Fault } from './ui.js';

const HEIGHT = 190;
const FONT = '12px system-ui, sans-serif';
const DARK = matchMedia('(prefers-color-scheme: dark)');
/** Lines differ in more than their colour. */
const DASHES = [[], [6, 3], [2, 3]];

const digits = value => value.toLocaleString('en', { maximumSignificantDigits: 3 });
const compact = value => value.toLocaleString('en', { maximumSignificantDigits: 3, notation: 'compact' });

function bytes(value) {
  const power = Math.max(0, Math.min(Math.floor(Math.log2(Math.abs(value) || 1) / 10), 4));
  return `${digits(value / 1024 ** power)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][power]}`;
}

/** How values are written, and the least that the axis shows, so that nearly nothing looks like nearly nothing. */
export const UNITS = {
  percent: { format: value => `${digits(value)} %`, top: 100 },
  perMinute: { format: value => `${compact(value)}/min`, top: 4 },
  seconds: { format: value => Math.abs(value) < 1 ? `${digits(value * 1000)} ms` : `${digits(value)} s`, top: 0.01 },
  cpu: { format: value => `${digits(value)} vCPU`, top: 0.04 },
  bytes: { format: bytes, top: 1024 },
  count: { format: compact, top: 4 },
  number: { format: compact, top: 0 },
};

const clock = time => new Date(time * 1000).toTimeString().slice(0, 5);
const day = time => new Date(time * 1000).toLocaleDateString('en', { month: 'short', day: 'numeric' });
export const moment = time => `${day(time)}, ${clock(time)}`;
const latest = values => values.findLastIndex(value => value !== null);

/** A canvas does not know the variables of the style sheet. */
function colours(box) {
  const colour = name => {
    box.style.color = `var(--${name})`;
    return getComputedStyle(box).color;
  };
  const found = { text: colour('quiet'), grid: colour('line'), alarm: colour('bad'), lines: ['link', 'second', 'third'].map(colour) };
  box.style.color = '';
  return found;
}

/** Draws thresholds across the plot, and markers down it. Labels that would overlap are left out. */
function annotate(plot, { thresholds, markers }, palette) {
  const { ctx: pen, bbox: { left, top, width, height } } = plot;
  const ratio = devicePixelRatio;
  const line = (colour, [fromX, fromY], [toX, toY]) => {
    pen.strokeStyle = pen.fillStyle = colour;
    pen.beginPath();
    pen.moveTo(fromX, fromY);
    pen.lineTo(toX, toY);
    pen.stroke();
  };
  pen.save();
  Object.assign(pen, { font: FONT.replace('12', String(11 * ratio)), lineWidth: ratio, textBaseline: 'bottom', textAlign: 'left' });
  pen.setLineDash([4 * ratio, 4 * ratio]);
  let taken = Infinity;
  for (const { value, label } of thresholds.toSorted((one, other) => one.value - other.value)) {
    const y = plot.valToPos(value, 'y', true);
    line(palette.alarm, [left, y], [left + width, y]);
    if (y > taken) continue;
    pen.fillText(label, left + 4 * ratio, y - ratio, width / 2);
    taken = y - 13 * ratio;
  }
  taken = Infinity;
  for (const { time, label } of markers.toSorted((one, other) => other.time - one.time)) {
    const x = plot.valToPos(time, 'x', true);
    if (x < left || x > left + width + 1) continue;
    line(palette.text, [x, top], [x, top + height]);
    const length = pen.measureText(label).width;
    const start = Math.max(left, Math.min(x - length / 2, left + width - length));
    if (start + length > taken) continue;
    pen.fillText(label, start, top - 2 * ratio);
    taken = start - 6 * ratio;
  }
  pen.restore();
}

/** `shown` holds the newest properties of the chart, which uPlot reads whenever it draws. */
function options(uPlot, box, shown, setIndex) {
  const palette = colours(box);
  const { series, unit } = shown.current;
  const axis = { stroke: palette.text, font: FONT, grid: { stroke: palette.grid, width: 1 }, ticks: { show: false } };
  const range = (_plot, least, most) => {
    const limits = shown.current.thresholds.map(threshold => threshold.value);
    const [bottom, top] = [Math.min(least ?? 0, 0, ...limits), Math.max(most ?? 0, ...limits)];
    if (bottom === 0 && top <= unit.top * 0.92) return [0, unit.top];
    return [bottom * 1.1, uPlot.rangeNum(0, top || 1, 0.1, true)[1]];
  };
  // A value between two gaps has no line.
  const isolated = (plot, at) => plot.data[at].flatMap((value, index, values) =>
    value !== null && (values[index - 1] ?? null) === null && (values[index + 1] ?? null) === null ? [index] : []);
  return {
    width: box.clientWidth, height: HEIGHT, padding: [18, 16, 0, 0], legend: { show: false },
    cursor: { y: false, drag: { x: false, y: false }, sync: { key: 'time' } },
    scales: { x: { range: () => [shown.current.start, shown.current.end] }, y: { range } },
    axes: [
      { ...axis, size: 28, space: 64, values: (_plot, times) => times.map(time => clock(time) === '00:00' ? day(time) : clock(time)) },
      { ...axis, size: 72, space: 28, values: (_plot, values) => values.map(unit.format) },
    ],
    series: [{}, ...series.map((_, at) => ({
      stroke: palette.lines[at % 3], dash: DASHES[at % 3].map(length => length * devicePixelRatio), width: 1.5,
      points: { show: false, filter: isolated, size: 5, fill: palette.lines[at % 3] },
    }))],
    hooks: { draw: [plot => annotate(plot, shown.current, palette)], setCursor: [plot => setIndex(plot.cursor.idx)] },
  };
}

/**
 * `series` have a `label` and, for each of `times`, one of `values` or null. `thresholds` have a `value` and `markers` a `time`,
 * each with a `label`. The legend shows the values under the pointer, which the arrow keys also move, or else the latest ones.
 */
export function Chart({ title, unit, start, end, times, series, thresholds = [], markers = [] }) {
  const [box, plot, shown] = [useRef(), useRef(), useRef()];
  const [index, setIndex] = useState(null);
  const [fault, setFault] = useState();
  const [isDark, setDark] = useState(DARK.matches);
  const data = [times, ...series.map(one => one.values)];
  shown.current = { unit, start, end, series, thresholds, markers, data };
  useEffect(() => {
    let isOver = false;
    const element = box.current;
    const watcher = new ResizeObserver(() => plot.current?.setSize({ width: element.clientWidth, height: HEIGHT }));
    const recolour = () => setDark(DARK.matches);
    DARK.addEventListener('change', recolour);
    loadUplot().then(uPlot => {
      if (isOver) return;
      plot.current = new uPlot(options(uPlot, element, shown, setIndex), shown.current.data, element);
      watcher.observe(element);
    }, setFault);
    return () => {
      isOver = true;
      DARK.removeEventListener('change', recolour);
      watcher.disconnect();
      plot.current?.destroy();
      plot.current = undefined;
    };
  }, [isDark, unit, series.length]);
  useEffect(() => { plot.current?.setData(data); }, [times, JSON.stringify([thresholds, markers])]);
  const newest = Math.max(-1, ...series.map(one => latest(one.values)));
  const at = index !== null && index < times.length ? index : newest;
  const move = event => {
    const step = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    if (!step || !plot.current) return;
    event.preventDefault();
    const next = Math.max(0, Math.min(at + step, times.length - 1));
    plot.current.setCursor({ left: plot.current.valToPos(times[next], 'x'), top: 10 });
  };
  const written = value => value === null || value === undefined ? '–' : unit.format(value);
  const peaks = series.map(one => `${one.label} at most ${written(Math.max(0, ...one.values))}`);
  const alarms = thresholds.map(one => `${one.label} at ${written(one.value)}`);
  return html`<figure class="chart"><figcaption>${title}</figcaption>
    ${fault && html`<${Fault} fault=${fault} />`}
    <div ref=${box} class="plot" role="img" tabindex="0" aria-label=${`${title}: ${newest < 0 ? 'no data points' : [...peaks, ...alarms].join(', ')}`}
      onKeyDown=${move} onBlur=${() => plot.current?.setCursor({ left: -10, top: -10 })}></div>
    <p class="legend" aria-live=${document.activeElement === box.current ? 'polite' : 'off'}>${newest < 0 ? html`<span class="quiet">No data points in this range.</span>`
      : html`<span class="quiet">${moment(times[at])}</span>${series.map((one, line) => html`
        <span><i class=${`key line-${line % 3}`}></i>${one.label} <b>${written(one.values[at])}</b></span>`)}`}</p></figure>`;
}
