// What containers print, cut into lines, from any number of tasks over one connection.

import { now, parts } from './api.js';

const LIMIT = 20000;
/** The logs that have ended are read this many at a time. */
const AT_ONCE = 10;

const decoder = new TextDecoder();
const bytesOf = base64 => Uint8Array.from(atob(base64 || ''), char => char.charCodeAt(0));

/** Colours and other commands to a terminal are nothing that a page shows. */
// eslint-disable-next-line no-control-regex
const plain = text => text.replace(/\x1b(\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b]*(\x07|\x1b\\)?|.)/g, '').replace(/\r$/, '');

const byTime = (left, right) => (left.time || 0) - (right.time || 0) || left.id - right.id;

/**
 * The newest lines of some logs, and what comes after them. A source is `{ task, service }`. Without a task, it stands for
 * those tasks of the service that the controllers have forgotten.
 */
export class Lines {
  /** The controllers know `tail` and `since`. They send the lines after `until`, and those without `words`, too. */
  constructor(cluster, { tail, since, until, words = '' }) {
    Object.assign(this, { cluster, tail, since, until, words: words.toLowerCase(), changed: () => {} });
    Object.assign(this, { lines: [], count: 0, isCut: false, rest: new Map(), newest: new Map(), ended: new Set(), faults: new Set() });
  }

  /** Reads logs until they end, or until `signal`. What was read before is not added again. */
  async read(sources, follow, signal) {
    if (!sources.length) return;
    const seen = new Map(this.newest);
    const requests = sources.map(({ task, service }) => {
      const latest = task && Math.max(0, ...[...seen].filter(([key]) => key.startsWith(task)).map(([, time]) => time));
      const since = latest || this.since;
      return { cluster: this.cluster, ...task ? { task, follow } : { service }, tail: latest ? undefined : this.tail,
        sinceSeconds: since ? Math.max(0, Math.ceil(now() - since)) + 2 : undefined };
    });
    for await (const chunk of parts('admin.v1.Admin/ReadLogs', requests, signal)) {
      const { service } = sources.find(source => source.task === chunk.taskId) ?? (sources.length === 1 ? sources[0] : {});
      if (chunk.message || chunk.error) this.noteFault(service, chunk.message || chunk.error);
      else if (!(chunk.time <= seen.get(`${chunk.taskId}/${chunk.container}`))) this.add(chunk, service);
      this.changed();
    }
  }

  /** Reads each of these logs once. */
  async readEnded(sources, signal) {
    const nameOf = source => source.task ?? source.service;
    const unread = sources.filter(source => !this.ended.has(nameOf(source)));
    // Only its request tells the service of a forgotten task, so each service has its own.
    const batches = unread.filter(source => !source.task).map(source => [source]);
    const known = unread.filter(source => source.task);
    while (known.length) batches.push(known.splice(0, AT_ONCE));
    for (const batch of batches) {
      try {
        await this.read(batch, false, signal);
        batch.forEach(source => this.ended.add(nameOf(source)));
      } catch (fault) {
        if (signal.aborted) return;
        // One log that cannot be opened, such as that of a lost host, fails the whole request.
        if (batch.length > 1) batches.push(...batch.map(source => [source]));
        else this.noteFault(batch[0].service, fault.message);
      }
    }
  }

  noteFault(service, message) {
    if (this.faults.size < LIMIT) this.faults.add(service ? `Logs of ${service}: ${message}` : message);
  }

  add({ taskId, container, source, time, bytes }, service) {
    if (time) this.newest.set(`${taskId}/${container}`, time);
    const key = `${taskId}/${container}/${source}`;
    const texts = ((this.rest.get(key) || '') + decoder.decode(bytesOf(bytes))).split('\n');
    this.rest.set(key, texts.pop());
    if (time < this.since || time > this.until) return;
    for (const text of texts.map(plain).filter(text => text.toLowerCase().includes(this.words))) {
      this.lines.push({ id: this.count++, service, taskId, container, isError: source === 'LOG_SOURCE_STDERR', time, text });
    }
    if (this.lines.length > LIMIT) Object.assign(this, { lines: this.sorted().slice(-LIMIT / 2), isCut: true });
  }

  sorted() {
    return this.lines.toSorted(byTime);
  }
}
