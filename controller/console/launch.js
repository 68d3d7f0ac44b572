// The form that creates a service: its tasks, network, load balancer, deployment options and scaling.

import { html, useRef, useState } from './view.js';
import { call, unlessDenied } from './api.js';
import { clusters, families } from './cluster.js';
import { Check, Choice, Count, NAME, Section, Text, newToken, option, useForm } from './forms.js';
import { NetworkFields, networkDefaults, networks, useDefinition } from './network.js';
import { CREATE_SERVICE, createService, serviceRequest } from './provision.js';
import { BALANCERS, RULES, listenersOf } from './routes.js';
import { SCALING, ScalingFields, putScaling, scalableTarget, scalingCommand } from './scaling.js';
import { Commands, Fault, Loaded, aws, berth, to, useData, useDenial } from './ui.js';

/** What may name a load balancer or a target group. */
export const ELB_NAME = { pattern: '(?!internal-)[a-zA-Z0-9]([a-zA-Z0-9\\-]{0,30}[a-zA-Z0-9])?', hint: 'Up to 32 letters, digits and -' };
const STRATEGIES = [['ROLLING', 'Rolling'], ['BLUE_GREEN', 'Blue/green'], ['CANARY', 'Canary'], ['LINEAR', 'Linear']];

export const certificates = () => call('acm.v1.Certificates/ListCertificates', { CertificateStatuses: ['ISSUED'] })
  .then(found => (found.CertificateSummaryList ?? []).map(one => [one.CertificateArn, one.DomainName]), unlessDenied([]));

/** The listeners to which a service can be added with a rule. */
async function sharedListeners() {
  const { LoadBalancers = [] } = await call(`${BALANCERS}/DescribeLoadBalancers`);
  const of = async balancer => (await listenersOf(balancer.LoadBalancerArn)).map(listener => ({ balancer, listener }));
  return (await Promise.all(LoadBalancers.filter(one => one.Type === 'application').map(of))).flat();
}

async function choices() {
  const found = await Promise.all([clusters(), families(), networks(), sharedListeners().catch(unlessDenied([])), certificates()]);
  return { clusters: found[0], families: found[1], network: found[2], listeners: found[3], certificates: found[4] };
}

export function NewService({ query }) {
  const found = useData(choices, [], change => ['cluster', 'taskDefinition', 'securityGroup', 'vpc'].includes(change.kind));
  return html`<p class="way"><a href="#/services">Services</a></p><h1>Create a service</h1>
    <${Loaded} from=${found}>${known => !known.clusters.length ? html`<p>A service needs a cluster. <a href=${to('clusters')}>Create one first.</a></p>`
      : !known.families.length ? html`<p>A service needs a task definition. <a href=${to('definitions')}>Register one first.</a></p>`
      : html`<${ServiceForm} known=${known} query=${query} />`}<//>`;
}

/** The values of the form, with what follows from them. */
function useServiceForm(known, query) {
  const [taskDefinition, setTaskDefinition] = useState(query.definition || known.families[0]);
  const definition = useDefinition(taskDefinition);
  const { isAwsvpc, ports } = definition;
  const targets = ports.filter(one => one.protocol === 'tcp');
  const names = known.clusters.map(one => one.clusterName);
  const cluster = [query.cluster, 'default'].find(name => names.includes(name)) ?? names[0];
  const balancerDenial = useDenial([`${BALANCERS}/CreateLoadBalancer`, ...names.map(Value => ({ Tags: [{ Key: 'berth:cluster', Value }] }))]);
  const [values, bind] = useForm(edits => {
    const name = edits.name ?? taskDefinition.split(':')[0];
    return {
      cluster, name, count: 2, isDaemon: false, capacity: '', allowsShell: false, ...networkDefaults(known.network, edits),
      balancer: balancerDenial ? 'none' : 'new', targetKey: '', protocol: 'HTTP', port: edits.protocol === 'HTTPS' ? 443 : 80, scheme: 'internet-facing',
      resourceName: name.replace(/[^a-zA-Z0-9]/g, '-').slice(0, 32).replace(/^-+|-+$/g, ''), certificate: known.certificates[0]?.[0],
      listenerArn: '', host: '', path: `/${name}/*`, healthPath: '/', graceSeconds: 120,
      strategy: 'ROLLING', minimumPercent: 100, maximumPercent: 200, rollsBack: true, bakeMinutes: 5, stepPercent: 10, stepMinutes: 5,
      scales: false, min: edits.count ?? 2, max: Math.max(4, 2 * (edits.count ?? 2)), cpu: 60,
    };
  });
  const vpc = isAwsvpc ? values.vpc : undefined;
  const listeners = known.listeners.filter(one => !vpc || one.balancer.VpcId === vpc);
  const shared = listeners.find(one => one.listener.ListenerArn === values.listenerArn) ?? listeners[0];
  const balancer = !targets.length || (values.balancer === 'existing' && !shared) ? 'none' : values.balancer;
  // A load balancer has one subnet in each zone.
  const subnets = known.network.subnets.filter(one => isAwsvpc && values.subnets.includes(one.subnetId));
  const balancerSubnets = [...new Map(subnets.map(one => [one.availabilityZone, one.subnetId])).values()];
  const hasRequests = balancer === 'existing' || (balancer === 'new' && values.protocol !== 'TCP');
  const form = {
    ...values, taskDefinition, isAwsvpc, ports, targets, vpc, listeners, shared, balancer, balancerSubnets, balancerDenial, hasRequests,
    target: targets.find(one => one.key === values.targetKey) ?? targets[0], scales: values.scales && !values.isDaemon,
    requests: hasRequests ? values.requests : undefined, capacity: values.isDaemon ? '' : values.capacity,
  };
  return { form, bind, definition, setTaskDefinition };
}

function ServiceForm({ known, query }) {
  const { form, bind, definition, setTaskDefinition } = useServiceForm(known, query);
  const attempt = useRef({ token: newToken(), undo: [] });
  const [state, setState] = useState({});
  const denial = useDenial([CREATE_SERVICE, { cluster: form.cluster, serviceName: form.name, taskDefinition: form.taskDefinition }]);
  const scalingDenial = useDenial([`${SCALING}/RegisterScalableTarget`, scalableTarget(form.cluster, form.name)]);
  const submit = async event => {
    event.preventDefault();
    let { service } = state;
    setState({ service, isBusy: true });
    try {
      if (form.isAwsvpc && !form.subnets.length) throw new Error('Choose at least one subnet.');
      service ??= await createService(form, attempt.current);
      if (form.scales) await putScaling(service, form);
      location.hash = to('service', form.cluster, form.name);
    } catch (fault) {
      setState({ service, fault });
    }
  };
  const cluster = known.clusters.find(one => one.clusterName === form.cluster) ?? {};
  const providers = (cluster.capacityProviders ?? []).map(name => [`provider:${name}`, `Capacity provider ${name}`]);
  return html`<form class="page" onSubmit=${submit}>
    <fieldset class="plain" disabled=${Boolean(state.service)}>
      <${Section} title="Service">
        <${Choice} label="Cluster" options=${known.clusters.map(one => one.clusterName)} ...${bind('cluster', 'capacity')} />
        <${Choice} label="Task definition" hint=${definition.summary} value=${form.taskDefinition} change=${setTaskDefinition}
          options=${[...new Set([query.definition, ...known.families].filter(Boolean))]} />
        <${Text} label="Name" required ...${NAME} ...${bind('name')} />
        ${!form.isDaemon && html`<${Count} label="Tasks" min=${form.scales ? form.min : 0} max=${form.scales ? form.max : 5000} ...${bind('count')} />
          <${Choice} label="Capacity" ...${bind('capacity')}
            options=${[['', 'The cluster’s default'], ['type:EC2', 'Launch type EC2'], ['type:FARGATE', 'Launch type Fargate'], ...providers]} />`}
        <${Check} label="Run one task on every instance (daemon)" ...${bind('isDaemon')} />
        <${Check} label="Allow shells in its tasks (ECS Exec)" ...${bind('allowsShell')} />
        ${!cluster.registeredContainerInstancesCount && !providers.length && html`<p class="whole busy">This cluster has no hosts, so tasks wait until
          you <a href=${to('cluster', form.cluster)}>add one</a>.</p>`}
      <//>
      <${Section} title="Network">${form.isAwsvpc ? html`<${NetworkFields} network=${known.network} form=${form} bind=${bind} canCreate />`
        : html`<p class="whole quiet">Its tasks use the network mode ${definition.mode}. Subnets and security groups need a task definition with awsvpc.</p>`}<//>
      <${Section} title="Load balancer"><${BalancerFields} form=${form} bind=${bind} known=${known} /><//>
      ${!form.isDaemon && html`<${Section} title="Deployments"><${DeploymentFields} form=${form} bind=${bind} /><//>`}
    </fieldset>
    ${!form.isDaemon && html`<${Section} title="Scaling"><${Check} label="Scale the number of tasks automatically" denial=${scalingDenial} ...${bind('scales')} />
      ${form.scales && html`<${ScalingFields} form=${form} bind=${bind} hasRequests=${form.hasRequests} />`}<//>`}
    ${definition.fault && html`<${Fault} fault=${definition.fault} />`}
    ${state.fault && html`<${Fault} fault=${state.fault} />`}
    ${state.service && state.fault && html`<p role="status">The service <a href=${to('service', form.cluster, form.name)}>${form.name}</a> was created, but its
      auto scaling is incomplete. Correct it and continue, or configure it later under <i>Metrics</i> on the service page.</p>`}
    ${denial && html`<p class="fault">${denial}</p>`}
    <div class="buttons"><button class="primary" disabled=${state.isBusy || !definition.isLoaded || Boolean(denial)}>${state.service ? 'Continue' : 'Create service'}</button>
      <a class="button" href="#/services">Cancel</a></div>
    <details><summary>Equivalent commands</summary><${Commands} commands=${commands(form)} /></details></form>`;
}

function BalancerFields({ form, bind, known }) {
  const ruleDenial = useDenial(form.shared && [`${RULES}/CreateRule`, { ListenerArn: form.shared.listener.ListenerArn, Tags: [{ Key: 'berth:cluster', Value: form.cluster }] }]);
  if (!form.targets.length) return html`<p class="whole quiet">The task definition has no TCP port mapping to which a load balancer could forward.</p>`;
  const isHttp = form.balancer === 'existing' || form.protocol !== 'TCP';
  const listenerName = ({ balancer, listener }) => [listener.ListenerArn, `${balancer.LoadBalancerName}, ${listener.Protocol} ${listener.Port}`];
  return html`
    <${Choice} label="Load balancer" ...${bind('balancer')} value=${form.balancer} options=${[['none', 'None'], ['new', 'Create one', form.balancerDenial],
      ['existing', 'Use an existing one', !form.shared && 'There is no application load balancer with a listener in this network.']]} />
    ${form.balancer === 'new' && html`
      <${Text} label="Load balancer name" required ...${ELB_NAME} ...${bind('resourceName')} />
      <${Choice} label="Protocol" ...${bind('protocol')} options=${['HTTP', ['HTTPS', 'HTTPS', !known.certificates.length && 'There is no certificate.'], 'TCP']} />
      <${Count} label="Listener port" min="1" max="65535" ...${bind('port')} />
      ${form.protocol === 'HTTPS' && html`<${Choice} label="Certificate" options=${known.certificates} ...${bind('certificate')} />`}
      <${Choice} label="Reachable from" options=${[['internet-facing', 'All addresses'], ['internal', 'Private addresses']]} ...${bind('scheme')} />`}
    ${form.balancer === 'existing' && html`
      <${Choice} label="Listener" options=${form.listeners.map(listenerName)} ...${bind('listenerArn')} value=${form.shared.listener.ListenerArn} />
      <${Text} label="Host name" hint="Such as shop.example.com" required=${!form.path} ...${bind('host')} />
      <${Text} label="Path pattern" hint="Older rules take precedence" required=${!form.host} ...${bind('path')} />
      <${Text} label="Target group name" required ...${ELB_NAME} ...${bind('resourceName')} />
      ${ruleDenial && html`<p class="whole fault">${ruleDenial}</p>`}`}
    ${form.balancer !== 'none' && html`
      <${Choice} label="Container and port" options=${form.targets.map(one => one.key)} ...${bind('targetKey')} value=${form.target.key} />
      ${isHttp && html`<${Text} label="Health check path" hint="Healthy unless it returns 5xx" required pattern="/.*" ...${bind('healthPath')} />`}
      <${Count} label="Grace period, seconds" hint="Time for a task to start" ...${bind('graceSeconds')} />`}`;
}

const DeploymentFields = ({ form, bind }) => html`
  <${Choice} label="Strategy" options=${STRATEGIES} ...${bind('strategy')} />
  ${form.strategy === 'ROLLING' ? html`
    <${Count} key="least" label="Minimum healthy, %" max="100" ...${bind('minimumPercent')} />
    <${Count} key="most" label="Maximum running, %" min="100" ...${bind('maximumPercent')} />`
    : html`<${Count} key="bake" label="Bake time, minutes" hint="The old tasks run on this long" max="1440" ...${bind('bakeMinutes')} />`}
  ${['CANARY', 'LINEAR'].includes(form.strategy) && html`
    <${Count} label=${form.strategy === 'CANARY' ? 'Canary traffic, %' : 'Traffic per step, %'} max="100" step="0.1" ...${bind('stepPercent')} />
    <${Count} label="Minutes per step" max="1440" ...${bind('stepMinutes')} />`}
  <${Check} label="Roll back if new tasks keep failing" ...${bind('rollsBack')} />`;

/** `berth` has flags for a plain HTTP load balancer. For the others, the AWS command has placeholders for the parts. */
function commands(form) {
  const groups = !form.isAwsvpc ? [] : { new: ['SECURITY_GROUP'], existing: form.securityGroups }[form.firewall] ?? [];
  const isPlain = form.balancer === 'none' || (form.balancer === 'new' && form.protocol === 'HTTP' && form.scheme === 'internet-facing');
  const [kind, capacity] = form.capacity.split(':');
  const strategy = form.strategy === 'BLUE_GREEN' ? 'blue-green' : `${form.strategy.toLowerCase()}=${form.stepPercent}%/${form.stepMinutes}m`;
  const deployment = form.strategy === 'ROLLING' ? ['--minimum-healthy-percent', form.minimumPercent, '--maximum-percent', form.maximumPercent]
    : ['--strategy', strategy, '--bake-time', `${form.bakeMinutes}m`];
  const flags = [
    ...form.isDaemon ? ['--daemon'] : ['-n', form.count, ...deployment, '--circuit-breaker', form.rollsBack ? 'rollback' : 'off'],
    ...option(kind === 'type' ? '--launch-type' : '--capacity-provider', capacity), ...form.allowsShell ? ['--enable-execute-command=true'] : [],
    ...(form.isAwsvpc ? form.subnets : []).flatMap(id => ['--subnet', id]), ...groups.flatMap(id => ['--security-group', id]),
    ...form.balancer === 'new' ? ['--port', form.target.port, '--expose', form.port, '--health-path', form.healthPath, '--grace-period', form.graceSeconds] : [],
  ];
  return [
    isPlain && berth(form.cluster, 'service', 'create', form.name, '-t', form.taskDefinition, ...flags),
    aws('ecs', 'CreateService', serviceRequest(form, groups, form.balancer !== 'none' && { targetGroupArn: 'TARGET_GROUP_ARN' })),
    form.scales && scalingCommand(form.cluster, form.name, form),
  ];
}
