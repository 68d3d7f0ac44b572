// Load balancers: their addresses and the health of their targets, and creating and deleting one.

import { html } from './view.js';
import { call } from './api.js';
import { clusters } from './cluster.js';
import { Choice, Count, Fields, Text, useForm } from './forms.js';
import { ELB_NAME, certificates } from './launch.js';
import { List } from './others.js';
import { BALANCERS, LISTENERS, TARGET_GROUPS, addressOf, hostOf, listenersOf } from './routes.js';
import { Table } from './table.js';
import { Action, Address, Status, count, quoted, useData } from './ui.js';
import { undoOnFailure, unlessMissing } from './undo.js';

async function balancers() {
  const [{ LoadBalancers = [] }, { TargetGroups = [] }] = await Promise.all([
    call(`${BALANCERS}/DescribeLoadBalancers`), call(`${TARGET_GROUPS}/DescribeTargetGroups`)]);
  const health = await Promise.all(TargetGroups.map(async group => ({ ...group,
    targets: (await call(`${TARGET_GROUPS}/DescribeTargetHealth`, { TargetGroupArn: group.TargetGroupArn }).catch(unlessMissing({}))).TargetHealthDescriptions || [] })));
  return Promise.all(LoadBalancers.map(async one => ({ ...one, listeners: await listenersOf(one.LoadBalancerArn).catch(unlessMissing([])),
    groups: health.filter(group => group.LoadBalancerArns.includes(one.LoadBalancerArn)) })));
}

/** An application load balancer that responds with 404 until services add their rules. */
function CreateBalancer({ done }) {
  const found = useData(() => Promise.all([certificates(), clusters()]), [], () => false);
  const [known, own] = found.data ?? [[], []];
  const [form, bind, reset] = useForm(edits => ({ name: '', scheme: 'internet-facing', protocol: 'HTTP', port: edits.protocol === 'HTTPS' ? 443 : 80, certificate: known[0]?.[0] }));
  // A key that is limited to a cluster sees only that one, and needs its tag.
  const Tags = own.length === 1 ? [{ Key: 'berth:cluster', Value: own[0].clusterName }] : [];
  const create = undo => undoOnFailure(undo, async () => {
    const [existing] = await call(`${BALANCERS}/DescribeLoadBalancers`, { Names: [form.name] }).then(list => list.LoadBalancers, unlessMissing([]));
    if (existing && (await listenersOf(existing.LoadBalancerArn)).length) throw new Error(`Load balancer ${form.name} already exists.`);
    const { LoadBalancers: [{ LoadBalancerArn }] } = await call(`${BALANCERS}/CreateLoadBalancer`, { Name: form.name, Scheme: form.scheme, Tags });
    if (!existing) undo.push([`${BALANCERS}/DeleteLoadBalancer`, { LoadBalancerArn }]);
    await call(`${LISTENERS}/CreateListener`, { LoadBalancerArn, Protocol: form.protocol, Port: form.port, Tags,
      Certificates: form.protocol === 'HTTPS' ? [{ CertificateArn: form.certificate }] : undefined,
      DefaultActions: [{ Type: 'fixed-response', FixedResponseConfig: { StatusCode: '404' } }] });
  }, 'The load balancer may exist without its listener. Submit the form again to finish it.');
  const certificate = form.protocol === 'HTTPS' ? ` --certificates CertificateArn=${form.certificate}` : '';
  return html`<${Action} name="Create" to="a load balancer" label="Create load balancer" act=${() => create([])} done=${() => { reset(); done(); }}
    needs=${[`${BALANCERS}/CreateLoadBalancer`, { Tags }]} commands=${[`aws elbv2 create-load-balancer --name ${quoted(form.name || 'NAME')} --scheme ${form.scheme}`,
      `aws elbv2 create-listener --load-balancer-arn ARN --protocol ${form.protocol} --port ${form.port}${certificate} --default-actions 'Type=fixed-response,FixedResponseConfig={StatusCode=404}'`]}>
    <p>This creates an application load balancer in the default VPC, which several services can share by host name or path. Choose it when you create a service.</p>
    <${Fields}><${Text} label="Name" required autofocus ...${ELB_NAME} ...${bind('name')} />
      <${Choice} label="Reachable from" options=${[['internet-facing', 'All addresses'], ['internal', 'Private addresses']]} ...${bind('scheme')} />
      <${Choice} label="Protocol" options=${['HTTP', ['HTTPS', 'HTTPS', !known.length && 'There is no certificate.']]} ...${bind('protocol')} />
      <${Count} label="Listener port" min="1" max="65535" ...${bind('port')} />
      ${form.protocol === 'HTTPS' && html`<${Choice} label="Certificate" options=${known} ...${bind('certificate')} />`}<//><//>`;
}

function DeleteBalancer({ balancer: { LoadBalancerArn, LoadBalancerName: name, groups }, done }) {
  const remove = async () => {
    await call(`${BALANCERS}/DeleteLoadBalancer`, { LoadBalancerArn });
    for (const { TargetGroupArn } of groups.filter(group => group.LoadBalancerArns.length === 1)) await call(`${TARGET_GROUPS}/DeleteTargetGroup`, { TargetGroupArn });
  };
  const targets = groups.flatMap(group => group.targets).length;
  return html`<${Action} name="Delete" to=${`load balancer ${name}`} danger act=${remove} done=${done}
    needs=${[`${BALANCERS}/DeleteLoadBalancer`, { LoadBalancerArn }]} commands=${[`berth load-balancer delete ${quoted(name)}`]}>
    <p>Its listeners and target groups are deleted too. ${targets > 0 && html`<b>It still forwards to ${count(targets, 'target')}.</b>`}</p><//>`;
}

const isHealthy = target => target.TargetHealth?.State === 'healthy';

const Targets = ({ groups }) => !groups.length ? html`<p class="quiet">It forwards to no target group.</p>` : groups.map(group => html`
  <h2>${group.TargetGroupName}</h2><${Table} label=${group.TargetGroupName} rows=${group.targets}
    id=${one => `${one.Target.Id}:${one.Target.Port}`} empty="No targets." columns=${[
      { name: 'Target', cell: one => `${one.Target.Id}:${one.Target.Port}` },
      { name: 'State', cell: one => html`<${Status} of=${one.TargetHealth.State} />` },
      { name: 'Reason', cell: one => one.TargetHealth.Description },
    ]} />`);

export const Balancers = () => html`<${List} title="Load balancers" load=${balancers} id=${row => row.LoadBalancerArn} called=${row => row.LoadBalancerName}
  buttons=${reload => html`<${CreateBalancer} done=${reload} />`} detail=${row => html`<${Targets} groups=${row.groups} />`}
  empty="No load balancers. A service can get its own when you create it." commands=${['berth load-balancer list', 'aws elbv2 describe-load-balancers']}
  actions=${(row, reload) => html`<${DeleteBalancer} balancer=${row} done=${reload} />`} columns=${[
    { name: 'Name', by: row => row.LoadBalancerName, cell: row => row.LoadBalancerName },
    { name: 'Type', by: row => row.Type, cell: row => row.Type },
    { name: 'Addresses', cell: row => row.listeners.length ? row.listeners.map(one => html`<div><${Address} of=${addressOf(row, one)} /></div>`) : hostOf(row) },
    { name: 'Healthy targets', cell: row => row.groups.map(group => `${group.targets.filter(isHealthy).length} of ${group.targets.length}`).join(', ') || '–' },
  ]} />`;
