//! Reads what `berth status` judges. A call that fails is recorded, so that the other sections are still shown.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::acm::v1::{CertificateSummary, DescribeCertificateRequest, ListCertificatesRequest};
use berth_proto::admin::v1::{
    AccessMode, Controller, DescribeAccessModeRequest, DescribeIngressRequest, DescribeRebootsRequest,
    IngressStatus, ListControllersRequest, RebootStatus,
};
use berth_proto::backup::v1::{BackupStatus, DescribeBackupsRequest};
use berth_proto::ecs::v1::{DeploymentRolloutState, ListClustersRequest, ListTasksRequest, Service};
use berth_proto::host::v1::HostStatus;
use berth_proto::volume::v1::{DescribeVolumesRequest, Volume};
use prost_types::Timestamp;

use super::judge::certificate_problem;
use crate::api;
use crate::client::Client;
use crate::context::{Context, Session};
use crate::failure::{Exit, Failure};
use crate::names::{service_of_group, short};
use crate::profile::Profiles;
use crate::view::service::primary;

/// The number of certificates of a region whose failure reason is fetched, with one call each.
const REASONS_FETCHED: usize = 20;

/// Everything that was read about the installation.
#[derive(Debug, Default)]
pub(super) struct Facts {
    pub(super) controllers: Listed<Controller>,
    pub(super) hosts: Listed<HostStatus>,
    pub(super) services: Listed<ServiceCounts>,
    pub(super) certificates: Listed<Certificate>,
    pub(super) ca_expires_at: Option<Timestamp>,
    pub(super) backups: Listed<BackupStatus>,
    pub(super) access: Listed<AccessMode>,
    pub(super) is_drill: bool,
    pub(super) reboots: RebootStatus,
    /// The regions that have an ingress program, each with the prefix of its names.
    pub(super) ingress: Vec<(String, IngressStatus)>,
    /// The running images that no registry holds.
    pub(super) local_images: Vec<String>,
    /// The volumes of all clusters that the caller may list. Their names begin like those of services.
    pub(super) volumes: Vec<Volume>,
}

/// The items of one kind that could be read, and why the others could not.
#[derive(Debug, Default)]
pub(super) struct Listed<T> {
    pub(super) items: Vec<T>,
    pub(super) errors: Vec<String>,
}

/// The task counts of an active service.
#[derive(Clone, Debug, Default)]
pub(super) struct ServiceCounts {
    /// `CLUSTER/NAME`, preceded by the region if the installation uses several.
    pub(super) name: String,
    pub(super) desired: i32,
    /// The running tasks on hosts that are not lost.
    pub(super) running: i32,
    pub(super) pending: i32,
    pub(super) lost: i32,
    pub(super) has_failed_deployment: bool,
    /// Whether the service has an idle time, so that starting from no task is routine.
    pub(super) can_sleep: bool,
    /// Why the service is down, if the controllers have recorded an outage.
    pub(super) outage: Option<String>,
    /// Why its last task failed.
    pub(super) last_failure: Option<String>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Certificate {
    pub(super) summary: CertificateSummary,
    /// Why the last attempt to issue or renew it failed. May be empty.
    pub(super) failure_reason: String,
}

/// Reads all facts. Fails only if no controller responds.
pub(super) async fn gather(context: &Context) -> Result<Facts, Failure> {
    let mut connection = Profiles::load(&context.home)?.connection(&context.overrides, &context.home)?;
    let client = Client::new(&connection, &context.clock);
    let mut facts = Facts::default();
    match client.call(ListControllersRequest {}).await {
        Ok(listed) => facts.controllers.items = listed.controllers,
        Err(failure) if failure.exit == Exit::Rejected => facts.controllers.errors.push(failure.message),
        Err(failure) => return Err(failure),
    }
    match client.call(DescribeBackupsRequest {}).await {
        Ok(described) => {
            facts.is_drill = described.plan.is_some_and(|plan| plan.drill);
            (facts.backups.items, facts.local_images) = (described.backups, described.local_images);
        }
        Err(failure) => facts.backups.errors.push(with_hint(&failure)),
    }
    // Older controllers do not know these calls, and have nothing to report.
    facts.access.items.extend(client.call(DescribeAccessModeRequest {}).await.ok());
    facts.reboots = client.call(DescribeRebootsRequest::default()).await.unwrap_or_default();
    let mut regions = vec![connection.region.clone()];
    match api::host_status(&client, "").await {
        Ok(listed) => {
            (facts.hosts.items, facts.ca_expires_at) = (listed.hosts, listed.ca_expires_at);
            regions = listed.regions.into_iter().map(Some).collect();
        }
        Err(failure) => facts.hosts.errors.push(with_hint(&failure)),
    }
    let has_regions = regions.len() > 1;
    for region in regions {
        let prefix =
            region.as_ref().filter(|_| has_regions).map(|name| format!("{name}/")).unwrap_or_default();
        connection.region = region;
        let client = Client::new(&connection, &context.clock);
        add_services(&client, &prefix, &mut facts).await;
        let ingress = client.call(DescribeIngressRequest {}).await.ok().filter(|it| it.program.is_some());
        facts.ingress.extend(ingress.map(|status| (prefix, status)));
        match certificates(&client, context.now_unix_ms()).await {
            Ok(found) => facts.certificates.items.extend(found),
            Err(failure) => facts.certificates.errors.push(failure.message),
        }
    }
    Ok(facts)
}

fn with_hint(failure: &Failure) -> String {
    match &failure.hint {
        Some(hint) => format!("{}; {hint}", failure.message),
        None => failure.message.clone(),
    }
}

/// Adds the services and volumes of every cluster in the client's region.
async fn add_services(client: &Client, prefix: &str, facts: &mut Facts) {
    let all = &mut facts.services;
    let clusters = match api::list_all(client, ListClustersRequest::default()).await {
        Ok(clusters) => clusters,
        Err(failure) => {
            all.errors.push(failure.message);
            return;
        }
    };
    for arn in &clusters {
        let session = Session { client: client.clone(), cluster: short(arn).to_owned() };
        match Box::pin(services(&session, prefix)).await {
            Ok(found) => all.items.extend(found),
            // The cluster was deleted after it was listed.
            Err(failure) if failure.is("ClusterNotFoundException") => {}
            Err(failure) => all.errors.push(format!("{prefix}{}: {failure}", session.cluster)),
        }
        // Volumes only add warnings, so a policy that does not allow this call fails nothing.
        let request = DescribeVolumesRequest { cluster: session.cluster.clone(), ..Default::default() };
        let volumes = client.call(request).await.unwrap_or_default().volumes.into_iter();
        facts.volumes.extend(
            volumes.map(|it| Volume { name: format!("{prefix}{}/{}", session.cluster, it.name), ..it }),
        );
    }
}

async fn services(session: &Session, prefix: &str) -> Result<Vec<ServiceCounts>, Failure> {
    let mut found = api::services(session, &api::service_arns(session).await?).await?.services;
    found.retain(|service| service.status() == "ACTIVE");
    let reachable = reachable_tasks(session, &found).await?;
    let counts = |service: &Service| ServiceCounts {
        name: format!("{prefix}{}/{}", session.cluster, service.service_name()),
        desired: service.desired_count(),
        running: match service.lost_count() {
            0 => service.running_count(),
            _ => reachable.get(service.service_name()).copied().unwrap_or(0),
        },
        pending: service.pending_count(),
        lost: service.lost_count(),
        can_sleep: service.idle_seconds() > 0,
        outage: service.outage.as_ref().map(|outage| outage.reason().to_owned()),
        last_failure: primary(service).and_then(|deployment| deployment.last_failure_reason.clone()),
        has_failed_deployment: primary(service)
            .is_some_and(|deployment| deployment.rollout_state() == DeploymentRolloutState::Failed),
    };
    Ok(found.iter().map(counts).collect())
}

/// Counts the running tasks on connected hosts, for each service that has lost tasks. `runningCount` includes a lost
/// task until it is replaced, so "1 running, 1 lost" can mean either that the service is down or that it has recovered.
async fn reachable_tasks(session: &Session, services: &[Service]) -> Result<BTreeMap<String, i32>, Failure> {
    let mut arns = Vec::new();
    for service in services.iter().filter(|service| service.lost_count() > 0) {
        let service_name = Some(service.service_name().to_owned());
        let filter = ListTasksRequest { service_name, ..ListTasksRequest::default() };
        arns.extend(api::task_arns(session, filter, false).await?);
    }
    let tasks = api::tasks(session, &arns).await?.tasks;
    let hosts: BTreeSet<String> =
        tasks.iter().filter_map(|task| task.container_instance_arn.clone()).collect();
    let hosts: Vec<String> = hosts.into_iter().collect();
    let hosts = api::instances(session, &hosts).await?.container_instances;
    let lost: BTreeSet<&str> = hosts
        .iter()
        .filter(|host| !host.agent_connected())
        .map(|host| host.container_instance_arn())
        .collect();
    let mut counts = BTreeMap::new();
    for task in &tasks {
        let is_reachable = task.last_status() == "RUNNING" && !lost.contains(task.container_instance_arn());
        if let Some(service) = service_of_group(task.group()).filter(|_| is_reachable) {
            *counts.entry(service.to_owned()).or_insert(0) += 1;
        }
    }
    Ok(counts)
}

async fn certificates(client: &Client, now_unix_ms: i64) -> Result<Vec<Certificate>, Failure> {
    let summaries = api::list_all(client, ListCertificatesRequest::default()).await?;
    let mut all: Vec<Certificate> =
        summaries.into_iter().map(|summary| Certificate { summary, failure_reason: String::new() }).collect();
    let troubled = all.iter_mut().filter(|one| certificate_problem(one, now_unix_ms).is_some());
    for one in troubled.take(REASONS_FETCHED) {
        let request = DescribeCertificateRequest { certificate_arn: one.summary.certificate_arn.clone() };
        // The problem is reported with or without its reason.
        let detail = client.call(request).await.unwrap_or_default().certificate;
        one.failure_reason = detail.and_then(|detail| detail.failure_reason).unwrap_or_default();
    }
    Ok(all)
}
