// Container instances: how full each host is, by zone, and what runs there.

import { html } from './view.js';
import { clusters, faultsOf, instances, load, room, zoneOf } from './cluster.js';
import { Drain } from './actions.js';
import { DiskUse, hostState as state, withStatus } from './host-status.js';
import { AddHost } from './hosts.js';
import { Commands, Facts, Loaded, Meter, OFTEN_MS, Status, amount, berth, brief, clusterOf, count, short, to, useData } from './ui.js';
import { Table } from './table.js';

async function everything() {
  const each = await Promise.all((await clusters()).map(async ({ clusterName }) => {
    const [hosts, { tasks = [] }] = await Promise.all([instances(clusterName), load(clusterName)]);
    const on = Map.groupBy ? Map.groupBy(tasks, task => task.containerInstanceId) : grouped(tasks);
    return hosts.map(host => {
      const running = on.get(short(host.containerInstanceArn)) || [];
      const used = member => running.reduce((sum, task) => sum + (task[member] || 0), 0);
      return { ...host, ...room(host), running, usedCpu: used('usedCpuUnits'), usedMemory: used('usedMemoryMib'), zone: zoneOf(host) };
    });
  }));
  return withStatus(each.flat());
}

function grouped(tasks) {
  const groups = new Map();
  for (const task of tasks) groups.set(task.containerInstanceId, [...(groups.get(task.containerInstanceId) || []), task]);
  return groups;
}

const fullness = host => Math.max(host.reservedCpu / (host.cpu || 1), host.reservedMemory / (host.memory || 1));

export function Instances({ query }) {
  const found = useData(everything, [], change => change.kind === 'instance' || change.kind === 'task', OFTEN_MS);
  const known = useData(clusters, [], change => change.kind === 'cluster');
  return html`<div class="head"><h1>Instances</h1><span class="buttons">${known.data && html`<${AddHost} clusters=${known.data} />`}</span></div><${Loaded} from=${found}>${hosts => {
    const zones = [...new Set(hosts.map(host => host.zone))].sort();
    const opened = hosts.find(host => brief(host.containerInstanceArn) === query.open)?.containerInstanceArn;
    return html`
      <ul class="tags">${zones.map(zone => {
        const there = hosts.filter(host => host.zone === zone);
        const sum = member => there.reduce((sum, host) => sum + host[member], 0);
        return html`<li><b>Zone ${zone}</b> ${count(there.length, 'instance')}, ${count(there.reduce((sum, host) => sum + host.running.length, 0), 'task')}
          <${Meter} name=${`Memory of zone ${zone}`} used=${sum('usedMemory')} reserved=${sum('reservedMemory')} of=${sum('memory')} /></li>`;
      })}</ul>
      <${Table} label="Instances, the fullest first" rows=${hosts} id=${row => row.containerInstanceArn} sorted=${{ column: 5, down: true }} opened=${opened} called=${row => row.name}
        empty=${html`No instances. Add a host, or a <a href="#/capacity">capacity provider</a> that starts machines.`}
        detail=${row => html`<${OnHost} host=${row} />`} columns=${[
          { name: 'Host', by: row => row.name, cell: row => html`${row.name}<small>${row.address}</small>` },
          { name: 'Zone', by: row => row.zone, cell: row => row.zone },
          { name: 'State', by: state, cell: row => html`<${Status} of=${state(row)} /> ${faultsOf(row)}` },
          { name: 'Tasks', number: true, by: row => row.running.length, cell: row => row.running.length },
          { name: 'CPU', bar: true, by: row => row.reservedCpu / row.cpu, cell: row => html`
            <${Meter} name="CPU" unit="cpu" used=${row.usedCpu} reserved=${row.reservedCpu} of=${row.cpu} /><small>${(row.reservedCpu / 1024).toFixed(2)} of ${amount(row.cpu, 'cpu')}</small>` },
          { name: 'Reserved', number: true, by: fullness, cell: row => `${Math.round(100 * fullness(row))} %` },
          { name: 'Memory', bar: true, by: row => row.reservedMemory / row.memory, cell: row => html`
            <${Meter} name="Memory" used=${row.usedMemory} reserved=${row.reservedMemory} of=${row.memory} /><small>${amount(row.reservedMemory)} of ${amount(row.memory)}</small>` },
          { name: 'Disk', bar: true, by: row => row.disk?.usedPercent ?? 0, cell: row => html`<${DiskUse} of=${row.disk} />` },
          { name: 'Version', by: row => row.versionInfo?.agentVersion ?? '', cell: row => html`
            <span title=${row.versionInfo?.agentHash}>${row.versionInfo?.agentVersion ?? '–'}</span>` },
          { name: 'Actions', cell: row => html`<${Drain} instance=${row} />` },
        ]} />
      <p class="quiet">Bars show reservations of CPU and memory, with usage as a thinner bar.</p>
      <${Commands} commands=${['berth instance list', 'berth top']} />`;
  }}<//>`;
}

function OnHost({ host }) {
  const cluster = clusterOf(host.containerInstanceArn);
  const facts = { 'Container instance': short(host.containerInstanceArn), Cluster: cluster, Load: host.load?.toFixed(2), Docker: host.versionInfo?.dockerVersion?.replace('DockerVersion: ', '') };
  return html`<${Facts} of=${facts} /><${Table} label="Tasks on this instance" rows=${host.running} id=${row => row.taskId} empty="No running tasks." columns=${[
    { name: 'Task', cell: row => html`<a href=${to('task', cluster, row.taskId)}>${brief(row.taskId)}</a>` },
    { name: 'Service', by: row => row.service || '', cell: row => row.service && html`<a href=${to('service', cluster, row.service)}>${row.service}</a>` },
    { name: 'CPU used', number: true, by: row => row.usedCpuUnits || 0, cell: row => amount(row.usedCpuUnits, 'cpu') },
    { name: 'CPU reserved', number: true, by: row => row.reservedCpuUnits || 0, cell: row => amount(row.reservedCpuUnits || 0, 'cpu') },
    { name: 'Memory used', number: true, by: row => row.usedMemoryMib || 0, cell: row => amount(row.usedMemoryMib) },
    { name: 'Memory reserved', number: true, by: row => row.reservedMemoryMib || 0, cell: row => amount(row.reservedMemoryMib || 0) },
  ]} />
  <${Commands} commands=${[berth(cluster, 'instance', 'describe', short(host.containerInstanceArn))]} />`;
}
