// A shell in a container: xterm.js, connected to the controller by a WebSocket.

import { html, useEffect, useRef, useState } from './view.js';
import { chosenRegion } from './api.js';
import { loadXterm, redirectInlineStyles } from './libraries.js';
import { Commands, berth, brief, to } from './ui.js';

const NOT_ENABLED = 'execute command was not enabled';
/** Below the controller's limit for a frame. */
const FRAME_BYTES = 32 << 10;
/** A WebSocket cannot be paused, so output beyond this backlog is dropped. xterm.js fails at 50 MB. */
const BACKLOG_BYTES = 16 << 20;
const OPTIONS = {
  fontFamily: 'ui-monospace, "DejaVu Sans Mono", monospace', fontSize: 13, scrollback: 5000, minimumContrastRatio: 4.5,
  theme: { background: '#10141a', foreground: '#dfe5ea' },
};

/** Connects a terminal to a command. Returns the function that disconnects it. */
function connect(terminal, opening, setState) {
  const socket = new WebSocket(`${location.protocol.replace('http', 'ws')}//${location.host}/console/terminal`);
  socket.binaryType = 'arraybuffer';
  const send = frame => socket.readyState === WebSocket.OPEN && socket.send(frame);
  const sendBytes = bytes => {
    for (let at = 0; at < bytes.length; at += FRAME_BYTES) send(bytes.subarray(at, at + FRAME_BYTES));
  };
  const size = () => ({ columns: terminal.cols, rows: terminal.rows });
  terminal.onData(text => sendBytes(new TextEncoder().encode(text)));
  terminal.onBinary(text => sendBytes(Uint8Array.from(text, letter => letter.charCodeAt(0))));
  terminal.onResize(() => send(JSON.stringify(size())));
  socket.onopen = () => {
    send(JSON.stringify({ ...opening, ...size() }));
    setState({ word: 'open' });
    terminal.focus();
  };
  let backlog = 0;
  socket.onmessage = ({ data }) => {
    if (typeof data === 'string') return void setState({ word: 'ended', ...JSON.parse(data) });
    if (backlog > BACKLOG_BYTES) return void setState({ word: 'open', error: 'Some output was skipped, because it arrived too fast.' });
    backlog += data.byteLength;
    terminal.write(new Uint8Array(data), () => { backlog -= data.byteLength; });
  };
  socket.onclose = () => setState(before => before.word === 'ended' ? before : { word: 'ended', error: 'The connection to the controller was lost.' });
  return () => {
    socket.onclose = socket.onmessage = null;
    socket.close();
  };
}

/** Draws a terminal that fills `box`. */
function draw({ Terminal, FitAddon }, box, screenReaderMode) {
  const restore = redirectInlineStyles();
  const [terminal, fit] = [new Terminal({ ...OPTIONS, screenReaderMode }), new FitAddon()];
  terminal.loadAddon(fit);
  terminal.open(box);
  // Tab belongs to the container, so the keyboard passes the terminal, enters it with Enter and leaves it with Ctrl+Shift+X.
  terminal.textarea.tabIndex = -1;
  terminal.attachCustomKeyEventHandler(event => {
    const leaves = event.ctrlKey && event.shiftKey && event.code === 'KeyX';
    if (leaves) box.focus();
    return !leaves;
  });
  fit.fit();
  const watcher = new ResizeObserver(() => fit.fit());
  watcher.observe(box);
  const remove = () => {
    watcher.disconnect();
    terminal.dispose();
    restore();
  };
  return { terminal, remove };
}

export function Terminal({ path: [cluster, task], query }) {
  const [attempt, setAttempt] = useState({ command: 'sh', force: false, count: 0 });
  const [state, setState] = useState({ word: 'connecting' });
  const [isSpoken, setSpoken] = useState(false);
  const box = useRef();
  const shown = useRef();
  useEffect(() => {
    let [isOver, close] = [false, () => {}];
    setState({ word: 'connecting' });
    loadXterm().then(library => {
      if (isOver) return;
      const { terminal, remove } = draw(library, box.current, isSpoken);
      const command = attempt.command.split(/\s+/).filter(Boolean);
      const opening = { region: chosenRegion(), cluster, task, container: query.container || '', command, force: attempt.force };
      const disconnect = connect(terminal, opening, setState);
      shown.current = terminal;
      close = () => {
        shown.current = undefined;
        disconnect();
        remove();
      };
    }, fault => setState({ word: 'ended', error: fault.message }));
    return () => {
      isOver = true;
      close();
    };
  }, [cluster, task, query.container, attempt.count]);
  useEffect(() => {
    if (shown.current) shown.current.options.screenReaderMode = isSpoken;
  }, [isSpoken]);
  const again = force => setAttempt(before => ({ ...before, force, count: before.count + 1 }));
  const submit = event => {
    event.preventDefault();
    again(attempt.force);
  };
  const enter = event => {
    if (event.key !== 'Enter' || event.target !== box.current) return;
    event.preventDefault();
    shown.current?.focus();
  };
  return html`
    <p class="way"><a href="#/tasks">Tasks</a> / <a href=${to('task', cluster, task)}>${brief(task)}</a></p>
    <div class="head"><h1>Shell in ${query.container || brief(task)}</h1>
      <form class="find" onSubmit=${submit}>
        <label>Command <input value=${attempt.command} onInput=${event => setAttempt({ ...attempt, command: event.target.value })} /></label>
        <button>${state.word === 'ended' ? 'Reconnect' : 'Restart'}</button></form>
      <label><input type="checkbox" checked=${isSpoken} onChange=${event => setSpoken(event.target.checked)} /> Screen reader mode</label></div>
    <p role="status">${state.error || (state.exitCode !== undefined ? `Exited with code ${state.exitCode}.` : state.word === 'open'
      ? 'All input goes to the container. Ctrl+Shift+X moves the focus out of the terminal, and Enter moves it back.' : 'Connecting…')}
      ${state.error?.includes(NOT_ENABLED) && html` <button onClick=${() => again(true)}>Open anyway</button>`}</p>
    <div class="shell"><div ref=${box} role="group" tabindex="0" aria-label="Terminal" onKeyDown=${enter}></div></div>
    <${Commands} commands=${[berth(cluster, 'exec', '-it', task, ...(query.container ? ['-c', query.container] : []), '--', ...attempt.command.split(/\s+/))]} />`;
}
