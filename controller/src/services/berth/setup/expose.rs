//! The steps of `ExposeService` and `DescribeExposedPorts`.

use berth_proto::admin::v1 as pb;
use berth_proto::convention::GRACE_PERIOD_SECONDS;
use berth_proto::ecs::v1 as ecs;
use tonic::Status;

use super::alternate_group;
use super::ports::{Ports, is_plain};
use super::steps::{Steps, given, rejected};

/// Bounds the steps of one request. A service can be attached to fewer target groups.
const PORTS: usize = 1_000;

pub(super) async fn run(
    steps: &Steps,
    request: &pb::ExposeServiceRequest,
) -> Result<pb::ExposeServiceResponse, Status> {
    check(request)?;
    let (known, create) = (steps.find_service().await?, request.create.as_ref());
    if known.is_none() && create.is_none() && !request.prepare_only {
        return Err(steps.no_service());
    }
    let ports = Ports::load(steps, &request.ports, known.as_ref(), request.prune).await?;
    let mut response = pb::ExposeServiceResponse::default();
    if !request.free_ports.is_empty() {
        return ports.release(steps, |port| request.free_ports.contains(&port)).await.map(|()| response);
    }
    let (arn, others, deployment) = match (create, &known) {
        (Some(it), _) => (it.task_definition(), it.load_balancers.as_slice(), &it.deployment_configuration),
        (None, Some(it)) => {
            (it.task_definition(), it.load_balancers.as_slice(), &it.deployment_configuration)
        }
        (None, None) => ("", &[][..], &None),
    };
    let arn = given(&request.task_definition).unwrap_or_else(|| arn.to_owned());
    let definition =
        if request.ports.is_empty() { Default::default() } else { steps.definition(&arn).await? };
    let own = Box::pin(ports.publish(steps, &definition, &mut response.opened)).await?;
    if !request.keeps_obsolete {
        ports.close_obsolete(steps).await?;
    }
    let mut entries = if request.prune { Vec::new() } else { others.to_vec() };
    entries.retain(|entry| {
        own.contains(entry)
            || !(ports.supersedes(entry, &definition)
                || own.iter().any(|it| it.target_group_arn == entry.target_group_arn))
    });
    // Entries keep their order, because another order would start a deployment.
    entries.extend(Vec::from_iter(own.into_iter().filter(|entry| !entries.contains(entry))));
    if create.is_none() {
        alternate_group::refresh(steps, &mut entries).await?;
    }
    let shifts = deployment
        .as_ref()
        .and_then(|it| it.strategy)
        .is_some_and(|it| it != i32::from(ecs::DeploymentStrategy::Rolling));
    if request.shifts_traffic.unwrap_or(shifts) {
        Box::pin(alternate_group::create_missing(steps, &mut entries)).await?;
    }
    if !request.prepare_only {
        response.service = Box::pin(attach(steps, request, known.as_ref(), entries.clone())).await?;
    }
    Ok(pb::ExposeServiceResponse { load_balancers: entries, notes: steps.notes(), ..response })
}

pub(super) async fn describe(
    steps: &Steps,
    wanted: &[pb::ExposedPort],
) -> Result<pb::DescribeExposedPortsResponse, Status> {
    check_ports(wanted)?;
    let known = steps.find_service().await?;
    let ports = Ports::load(steps, wanted, known.as_ref(), true).await?;
    let definition = match known.as_ref().and_then(|it| it.task_definition.as_deref()) {
        Some(arn) if !wanted.is_empty() => steps.definition(arn).await?,
        _ => Default::default(),
    };
    let entries = ports.attachments(&definition);
    Ok(pb::DescribeExposedPortsResponse {
        addresses: ports.published(),
        open_ports: ports.open_ports(),
        obsolete_ports: ports.obsolete_ports(),
        is_current: entries.is_some(),
        load_balancers: entries.unwrap_or_default(),
    })
}

async fn attach(
    steps: &Steps,
    request: &pb::ExposeServiceRequest,
    known: Option<&ecs::Service>,
    items: Vec<ecs::LoadBalancer>,
) -> Result<Option<ecs::Service>, Status> {
    let grace = (!request.ports.is_empty()).then_some(GRACE_PERIOD_SECONDS);
    if let Some(create) = request.create.clone() {
        let create = ecs::CreateServiceRequest {
            cluster: Some(steps.cluster.clone()),
            service_name: Some(steps.service.clone()),
            health_check_grace_period_seconds: create.health_check_grace_period_seconds.or(grace),
            load_balancers: items,
            ..create
        };
        return Ok(steps.call(create).await?.service);
    }
    let update = ecs::UpdateServiceRequest {
        health_check_grace_period_seconds: grace
            .filter(|_| known.is_some_and(|it| it.health_check_grace_period_seconds() == 0)),
        load_balancers: Some(ecs::LoadBalancerList { items }),
        ..steps.update()
    };
    Ok(steps.call(update).await?.service)
}

fn check(request: &pb::ExposeServiceRequest) -> Result<(), Status> {
    let problems = [
        (request.prepare_only && request.create.is_some(), "create and prepare_only exclude each other"),
        (!request.prepare_only && !request.task_definition.is_empty(), "task_definition needs prepare_only"),
        (
            !(request.free_ports.is_empty() || request.prepare_only && request.prune),
            "free_ports needs prepare_only and prune",
        ),
        (request.keeps_obsolete && !request.prune, "keeps_obsolete needs prune"),
    ];
    first(&problems).and_then(|()| check_ports(&request.ports))
}

fn check_ports(ports: &[pb::ExposedPort]) -> Result<(), Status> {
    if ports.len() > PORTS {
        return Err(rejected(format!("a request can have {PORTS} ports")));
    }
    ports.iter().try_for_each(|port| {
        first(&[
            (
                !["", "HTTP", "HTTPS", "TCP", "UDP", "TCP_UDP"].contains(&port.protocol.as_str()),
                "protocol must be HTTP, HTTPS, TCP, UDP or TCP_UDP",
            ),
            (
                !["", "ipv4", "dualstack"].contains(&port.ip_address_type.as_str()),
                "ip_address_type must be ipv4 or dualstack",
            ),
            (
                (port.protocol == "HTTPS") == port.certificate_arn.is_empty(),
                "HTTPS and certificate_arn need each other",
            ),
            (
                port.rule.is_some() && (port.name.is_empty() || is_plain(port)),
                "a port with a rule needs a name, and HTTP",
            ),
            (
                !port.name.is_empty() && ports.iter().filter(|it| it.name == port.name).count() > 1,
                "two ports have the same name",
            ),
        ])
    })
}

fn first(problems: &[(bool, &str)]) -> Result<(), Status> {
    problems.iter().find(|(holds, _)| *holds).map_or(Ok(()), |(_, text)| Err(rejected(*text)))
}
