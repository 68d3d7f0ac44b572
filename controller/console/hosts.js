// Adding a host: a join token, and the command that uses it.

import { html } from './view.js';
import { call } from './api.js';
import { Check, Choice, Count, Fields, Text, option, useForm } from './forms.js';
import { Action, Commands, berth, count, quoted, useData } from './ui.js';

const HOSTS = 'host.v1.Hosts';
const LIFETIMES = [['1', '1 hour'], ['24', '1 day'], ['168', '1 week']];

export function AddHost({ clusters }) {
  const names = clusters.map(one => one.clusterName);
  const [form, bind] = useForm({ cluster: names.includes('default') ? 'default' : names[0], uses: 1, hours: '1', zone: '', hasProxy: true });
  const request = { cluster: form.cluster, maxUses: form.uses, ttlSeconds: 3600 * Number(form.hours), noProxy: !form.hasProxy, description: 'Created in the console' };
  return html`<${Action} name="Create join token" label="Add host" title="Add host" act=${() => call(`${HOSTS}/CreateJoinToken`, request)}
    needs=${[`${HOSTS}/CreateJoinToken`, { cluster: form.cluster }]} result=${created => html`<${Joining} created=${created} zone=${form.zone} />`}
    commands=${[berth(form.cluster, 'join-token', 'create', '--uses', form.uses, '--ttl', `${form.hours}h`, ...form.hasProxy ? [] : ['--no-proxy'])]}>
    <p>A host is a Linux machine with Docker and Berth installed. It joins with a token.</p>
    <${Fields}>
      <${Choice} label="Cluster" required options=${names} ...${bind('cluster')} />
      <${Text} label="Availability zone" hint="Optional, such as a rack or a site" ...${bind('zone')} />
      <${Count} label="Number of hosts" min="1" ...${bind('uses')} />
      <${Choice} label="Token valid for" options=${LIFETIMES} ...${bind('hours')} />
      <${Check} label="Serve load balancers on these hosts" ...${bind('hasProxy')} /><//><//>`;
}

function Joining({ created: { command, joinToken }, zone }) {
  const found = useData(async () => (await call(`${HOSTS}/ListJoinTokens`)).joinTokens?.find(one => one.tokenId === joinToken.tokenId) ?? joinToken,
    [joinToken.tokenId], change => change.kind === 'instance', 2000);
  const { uses = 0, maxUses, status } = found.data ?? joinToken;
  return html`<p>Run this as root on ${maxUses > 1 ? 'each' : 'the'} host. The token is shown only once, and is valid until
      ${' '}${new Date(joinToken.expiresAt * 1000).toLocaleString()}.</p>
    <div class="join"><${Commands} commands=${[[command, ...option('--zone', zone).map(quoted)].join(' ')]} /></div>
    <p role="status" class=${uses ? 'good' : 'busy'}>${uses ? `${uses} of ${count(maxUses, 'host')} joined.`
      : status === 'EXPIRED' ? 'The token has expired.' : 'Waiting for a host to join…'}</p>`;
}
