// What containers logged by `awslogs`: it is kept when their tasks are long gone.

import { html, useEffect, useRef, useState } from './view.js';
import { call } from './api.js';
import { Fault, quoted } from './ui.js';

/** Lines that are looked for at a time. */
const PAGE = 200;

/** Where the containers of a task definition log to. */
async function groupsOf(taskDefinition) {
  const { taskDefinition: described } = await call('ecs.v1.TaskDefinitions/DescribeTaskDefinition', { taskDefinition });
  const kept = described.containerDefinitions.filter(one => one.logConfiguration?.logDriver === 'awslogs');
  const places = kept.map(({ name, logConfiguration: { options } }) => ({
    group: options['awslogs-group'],
    region: options['awslogs-region'],
    prefix: options['awslogs-stream-prefix'] && `${options['awslogs-stream-prefix']}/${name}/`,
  }));
  return [...new Map(places.map(place => [JSON.stringify(place), place])).values()];
}

/** Finds the newest lines that have these words in them, and older ones each time it is called again. */
function searcher(places, words) {
  const open = places.map(place => ({ ...place, token: undefined }));
  const filterPattern = `"${words.replace(/["\\]/g, '\\$&')}"`;
  return async () => {
    const found = await Promise.all(open.map(async place => {
      const answer = await call('logs.v1.Logs/FilterLogEvents', {
        logGroupName: place.group, logStreamNamePrefix: place.prefix, filterPattern, startFromHead: false, limit: PAGE, nextToken: place.token,
      }, place.region);
      place.token = answer.nextToken;
      return answer.events || [];
    }));
    for (let at = open.length - 1; at >= 0; at--) if (!open[at].token) open.splice(at, 1);
    return { lines: found.flat(), isAll: !open.length };
  };
}

const newestFirst = (left, right) => right.timestamp - left.timestamp;

/** A search of everything that was kept of the containers of a task definition, if something is. */
export function Kept({ taskDefinition, words }) {
  const [places, setPlaces] = useState([]);
  const [state, setState] = useState({});
  const next = useRef();
  useEffect(() => { groupsOf(taskDefinition).then(setPlaces, () => setPlaces([])); }, [taskDefinition]);
  useEffect(() => { next.current = null; setState({}); }, [taskDefinition, words]);
  if (!places.length || !words) return null;
  const look = async () => {
    const search = next.current ||= searcher(places, words);
    setState(before => ({ ...before, isBusy: true, fault: undefined }));
    const change = await search().then(
      ({ lines, isAll }) => before => ({ lines: [...(before.lines || []), ...lines].sort(newestFirst), isAll }),
      fault => before => ({ ...before, isBusy: false, fault }));
    if (next.current === search) setState(change);
  };
  const { lines, isAll, isBusy, fault } = state;
  return html`<section aria-label="Stored logs">
    ${!lines && html`<p><button type="button" disabled=${isBusy} onClick=${look}>Search stored logs</button>
      <span class="quiet"> in ${[...new Set(places.map(place => place.group))].join(', ')}, including stopped tasks</span></p>`}
    ${fault && html`<${Fault} fault=${fault} />`}
    ${lines && html`<p role="status">${lines.length ? `${lines.length.toLocaleString('en')} stored lines contain “${words}”, newest first` : `No stored line contains “${words}”.`}</p>
      ${lines.length > 0 && html`<ol class="log" tabindex="0" aria-label="Stored lines">${lines.map(line => html`<li>
        <time datetime=${new Date(line.timestamp).toISOString()}>${new Date(line.timestamp).toLocaleString()}</time>
        <span class="origin">${line.logStreamName}</span><span class="said">${line.message}</span></li>`)}</ol>`}
      ${!isAll && html`<button type="button" disabled=${isBusy} onClick=${look}>Load older lines</button>`}
      <p class="quiet"><code>aws logs filter-log-events --log-group-name ${quoted(places[0].group)} --filter-pattern ${quoted(`"${words}"`)}</code></p>`}
  </section>`;
}
