// A shell in a container, on a screen that the page draws.

import { html, useEffect, useRef, useState } from './view.js';
import { chosenRegion } from './api.js';
import { Commands, berth, brief, to } from './ui.js';
import { Screen, keyOf } from './screen.js';

const NOT_ENABLED = 'execute command was not enabled';

export function Terminal({ path: [cluster, task], query }) {
  const [attempt, setAttempt] = useState({ command: 'sh', force: false, count: 0 });
  const [state, setState] = useState({ word: 'connecting' });
  const box = useRef();
  const field = useRef();
  useEffect(() => {
    const screen = new Screen(box.current);
    const socket = new WebSocket(`${location.protocol.replace('http', 'ws')}//${location.host}/console/terminal`);
    socket.binaryType = 'arraybuffer';
    const send = text => socket.readyState === WebSocket.OPEN && socket.send(new TextEncoder().encode(text));
    const size = () => ({ columns: screen.columns, rows: screen.rows });
    socket.onopen = () => {
      const command = attempt.command.split(/\s+/).filter(Boolean);
      socket.send(JSON.stringify({ region: chosenRegion(), cluster, task, container: query.container || '', command, force: attempt.force, ...size() }));
      setState({ word: 'open' });
      field.current.focus();
    };
    socket.onmessage = ({ data }) => {
      if (typeof data !== 'string') return void screen.write(new Uint8Array(data), send);
      const { exitCode, error } = JSON.parse(data);
      setState({ word: 'ended', error, exitCode });
    };
    socket.onclose = () => setState(before => before.word === 'ended' ? before : { word: 'ended', error: 'The connection to the controller was lost.' });
    const typed = event => {
      // Tab is the container's, and there has to be a way out.
      if (event.ctrlKey && event.shiftKey && event.code === 'KeyX') return void box.current.focus();
      const key = keyOf(event, screen);
      if (key === undefined || socket.readyState !== WebSocket.OPEN) return;
      event.preventDefault();
      send(key);
    };
    // What an input method or a telephone's keyboard writes has no keys.
    const written = event => {
      if (event.isComposing) return;
      send(event.target.value);
      event.target.value = '';
    };
    const pasted = event => {
      event.preventDefault();
      send(screen.pasted(event.clipboardData.getData('text')));
    };
    const watcher = new ResizeObserver(() => screen.fit() && socket.readyState === WebSocket.OPEN && socket.send(JSON.stringify(size())));
    const input = field.current;
    const listeners = { keydown: typed, input: written, compositionend: written, paste: pasted };
    Object.entries(listeners).forEach(([name, listener]) => input.addEventListener(name, listener));
    watcher.observe(box.current);
    return () => {
      Object.entries(listeners).forEach(([name, listener]) => input.removeEventListener(name, listener));
      watcher.disconnect();
      socket.onclose = null;
      socket.close();
    };
  }, [cluster, task, query.container, attempt.count]);
  const again = force => setAttempt(before => ({ ...before, force, count: before.count + 1 }));
  const submit = event => {
    event.preventDefault();
    again(attempt.force);
  };
  const enter = event => {
    if (event.key !== 'Enter') return;
    event.preventDefault();
    field.current.focus();
  };
  return html`
    <p class="way"><a href="#/tasks">Tasks</a> / <a href=${to('task', cluster, task)}>${brief(task)}</a></p>
    <div class="head"><h1>Shell in ${query.container || brief(task)}</h1>
      <form onSubmit=${submit}><label>Command <input value=${attempt.command} onInput=${event => setAttempt({ ...attempt, command: event.target.value })} /></label>
        <button>${state.word === 'ended' ? 'Reconnect' : 'Restart'}</button></form></div>
    <p role="status">${state.error || (state.exitCode !== undefined ? `Exited with code ${state.exitCode}.` : state.word === 'open'
      ? 'All input goes to the container. Ctrl+Shift+X moves the focus out of the terminal, and Enter moves it back.' : 'Connecting…')}
      ${state.error?.includes(NOT_ENABLED) && html` <button onClick=${() => again(true)}>Open anyway</button>`}</p>
    <div class="terminal" onClick=${() => getSelection().isCollapsed && field.current.focus()}>
      <pre ref=${box} role="log" tabindex="0" aria-label="Terminal" onKeyDown=${enter}></pre>
      <textarea ref=${field} tabindex="-1" aria-label="Terminal input" autocapitalize="off" autocomplete="off" spellcheck=${false}></textarea></div>
    <${Commands} commands=${[berth(cluster, 'exec', '-it', task, ...(query.container ? ['-c', query.container] : []), '--', ...attempt.command.split(/\s+/))]} />`;
}
