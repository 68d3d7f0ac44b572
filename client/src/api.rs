//! Conveniences over the API: fetching all pages of a list, describing resources in batches, and
//! expanding id prefixes.

use std::collections::BTreeSet;

use berth_proto::admin::v1::{DescribeNamesRequest, ServiceName};
use berth_proto::ecs::v1::{
    DescribeClustersRequest, DescribeClustersResponse, DescribeContainerInstancesRequest,
    DescribeContainerInstancesResponse, DescribeServiceDeploymentsRequest, DescribeServiceRevisionsRequest,
    DescribeServicesRequest, DescribeServicesResponse, DescribeTaskDefinitionRequest, DescribeTasksRequest,
    DescribeTasksResponse, DesiredStatus, Failure as Missing, ListContainerInstancesRequest,
    ListServiceDeploymentsRequest, ListServicesRequest, ListTasksRequest, RegisterTaskDefinitionRequest,
    Service, ServiceDeployment, TaskDefinitionField,
};
pub use berth_proto::operation::Paged;

use berth_proto::host::v1::{ListHostStatusRequest, ListHostStatusResponse};
use futures::Stream;

use crate::client::{Client, Operation};
use crate::context::Session;
use crate::failure::Failure;
use crate::names::{is_id_prefix, short, without_kind};

/// The maximum number of resources per describe call. The limits are lower for services and deployments, which are
/// large.
const SERVICES_PER_DESCRIBE: usize = 10;
const DEPLOYMENTS_PER_DESCRIBE: usize = 20;
const RESOURCES_PER_DESCRIBE: usize = 100;

/// Returns the request that registers a copy of a task definition.
pub async fn definition_copy(session: &Session, arn: &str) -> Result<RegisterTaskDefinitionRequest, Failure> {
    let request = DescribeTaskDefinitionRequest {
        task_definition: Some(arn.to_owned()),
        include: vec![TaskDefinitionField::Tags.into()],
    };
    session.client.call(request).await.map(berth_proto::convention::copy_of)
}

/// Returns the responses of any list operation, and fetches each when it is needed.
pub fn pages<R: Operation>(client: &Client, request: R) -> impl Stream<Item = Result<R::Response, Failure>> {
    futures::stream::try_unfold(Some(request), move |request| async move {
        let Some(mut request) = request else { return Ok(None) };
        let page = client.call(request.clone()).await?;
        let next = request.turn_page(&page).then_some(request);
        Ok(Some((page, next)))
    })
}

/// Fetches all pages of a list operation, and returns their entries.
pub async fn list_all<R: Paged>(client: &Client, mut request: R) -> Result<Vec<R::Entry>, Failure> {
    let mut all = Vec::new();
    loop {
        let (entries, next) = R::entries(client.call(request.clone()).await?);
        all.extend(entries);
        match next {
            Some(token) if !token.is_empty() => request.set_next_token(token),
            _ => return Ok(all),
        }
    }
}

/// Describes the `newest` most recent deployments of a service, newest first.
pub async fn service_deployments(
    session: &Session,
    name: &str,
    newest: usize,
) -> Result<Vec<ServiceDeployment>, Failure> {
    let request = ListServiceDeploymentsRequest {
        cluster: session.cluster(),
        service: Some(service_name(name)),
        max_results: Some(100),
        ..ListServiceDeploymentsRequest::default()
    };
    let mut briefs = list_all(&session.client, request).await?;
    briefs.truncate(newest);
    let arns: Vec<String> = briefs.iter().map(|brief| brief.service_deployment_arn().to_owned()).collect();
    let mut all = Vec::new();
    for arns in arns.chunks(DEPLOYMENTS_PER_DESCRIBE) {
        let request = DescribeServiceDeploymentsRequest { service_deployment_arns: arns.to_vec() };
        all.extend(session.client.call(request).await?.service_deployments);
    }
    Ok(all)
}

/// Describes any number of services.
pub async fn services(session: &Session, names: &[String]) -> Result<DescribeServicesResponse, Failure> {
    let mut all = DescribeServicesResponse::default();
    for names in names.chunks(SERVICES_PER_DESCRIBE) {
        let request = DescribeServicesRequest {
            cluster: session.cluster(),
            services: names.iter().map(|name| service_name(name)).collect(),
            include: vec![berth_proto::ecs::v1::ServiceField::Tags.into()],
        };
        let page = session.client.call(request).await?;
        all.services.extend(page.services);
        all.failures.extend(page.failures);
    }
    Ok(all)
}

/// Describes the tasks with these ids, splitting a long list into several requests.
pub async fn tasks(session: &Session, ids: &[String]) -> Result<DescribeTasksResponse, Failure> {
    let mut all = DescribeTasksResponse::default();
    for ids in ids.chunks(RESOURCES_PER_DESCRIBE) {
        let request = DescribeTasksRequest {
            cluster: session.cluster(),
            tasks: ids.to_vec(),
            include: vec![berth_proto::ecs::v1::TaskField::Tags.into()],
        };
        let page = session.client.call(request).await?;
        all.tasks.extend(page.tasks);
        all.failures.extend(page.failures);
    }
    Ok(all)
}

/// Describes any number of container instances.
pub async fn instances(
    session: &Session,
    ids: &[String],
) -> Result<DescribeContainerInstancesResponse, Failure> {
    let mut all = DescribeContainerInstancesResponse::default();
    for ids in ids.chunks(RESOURCES_PER_DESCRIBE) {
        let request = DescribeContainerInstancesRequest {
            cluster: session.cluster(),
            container_instances: ids.to_vec(),
            include: vec![
                berth_proto::ecs::v1::ContainerInstanceField::Tags.into(),
                berth_proto::ecs::v1::ContainerInstanceField::ContainerInstanceHealth.into(),
            ],
        };
        let page = session.client.call(request).await?;
        all.container_instances.extend(page.container_instances);
        all.failures.extend(page.failures);
    }
    Ok(all)
}

/// Returns the status of all hosts, or of those with the name or instance id `host` unless that is empty.
pub async fn host_status(client: &Client, host: &str) -> Result<ListHostStatusResponse, Failure> {
    let request =
        |next_token| ListHostStatusRequest { host: host.to_owned(), next_token, ..Default::default() };
    let mut all = client.call(request(String::new())).await?;
    while !all.next_token.is_empty() {
        let page = client.call(request(all.next_token)).await?;
        all.hosts.extend(page.hosts);
        all.next_token = page.next_token;
    }
    Ok(all)
}

/// Describes any number of clusters.
pub async fn clusters(client: &Client, names: &[String]) -> Result<DescribeClustersResponse, Failure> {
    use berth_proto::ecs::v1::ClusterField::{Configurations, Settings, Statistics, Tags};
    let mut all = DescribeClustersResponse::default();
    for names in names.chunks(RESOURCES_PER_DESCRIBE) {
        let include = [Configurations, Settings, Statistics, Tags].map(i32::from).to_vec();
        let page = client.call(DescribeClustersRequest { clusters: names.to_vec(), include }).await?;
        all.clusters.extend(page.clusters);
        all.failures.extend(page.failures);
    }
    Ok(all)
}

/// Returns the ARNs of the cluster's tasks. If `stopped` is set, also includes stopped tasks, which are retained for a
/// while.
pub async fn task_arns(
    session: &Session,
    filter: ListTasksRequest,
    stopped: bool,
) -> Result<Vec<String>, Failure> {
    let filter = ListTasksRequest { cluster: session.cluster(), max_results: Some(100), ..filter };
    let mut arns = list_all(&session.client, filter.clone()).await?;
    if stopped {
        let desired_status = Some(DesiredStatus::Stopped.into());
        arns.extend(list_all(&session.client, ListTasksRequest { desired_status, ..filter }).await?);
    }
    Ok(arns)
}

/// Returns the ARNs of the cluster's services.
pub async fn service_arns(session: &Session) -> Result<Vec<String>, Failure> {
    let request = ListServicesRequest {
        cluster: session.cluster(),
        max_results: Some(100),
        ..ListServicesRequest::default()
    };
    list_all(&session.client, request).await
}

/// Returns the ARNs of the cluster's container instances, of any status.
pub async fn instance_arns(session: &Session, filter: Option<String>) -> Result<Vec<String>, Failure> {
    let request = ListContainerInstancesRequest {
        cluster: session.cluster(),
        filter,
        max_results: Some(100),
        ..ListContainerInstancesRequest::default()
    };
    list_all(&session.client, request).await
}

/// Strips a `service/` or `svc/` prefix from a service name. Other tools print `service/web`, but the API expects
/// `web`.
pub fn service_name(name: &str) -> String {
    without_kind(name, &["service", "svc"]).to_owned()
}

/// Expands task id prefixes to full ids. Returns an error if a prefix is unknown or ambiguous.
pub async fn expand_task_ids(session: &Session, ids: &[String]) -> Result<Vec<String>, Failure> {
    let ids: Vec<String> = ids.iter().map(|id| without_kind(id, &["task"]).to_owned()).collect();
    if !ids.iter().any(|id| is_id_prefix(id)) {
        return Ok(ids);
    }
    let known = task_arns(session, ListTasksRequest::default(), true).await?;
    expand_ids(&ids, &known, "task", "`berth ps --all` shows the tasks of the cluster")
}

/// Expands host names and container instance id prefixes to full ids. Returns an error if one is ambiguous, or if a
/// prefix is unknown.
pub async fn expand_instance_ids(session: &Session, ids: &[String]) -> Result<Vec<String>, Failure> {
    let ids: Vec<String> =
        ids.iter().map(|id| without_kind(id, &["instance", "container-instance"]).to_owned()).collect();
    if ids.iter().all(|id| is_id_or_arn(id)) {
        return Ok(ids);
    }
    let arns = instance_arns(session, None).await?;
    let described = match instances(session, &arns).await {
        Ok(described) => described.container_instances,
        // A key that may list instances but not describe them can still use prefixes.
        Err(failure) if failure.is("AccessDeniedException") => Vec::new(),
        Err(failure) => return Err(failure),
    };
    let names: Vec<(&str, &str)> =
        described.iter().map(|one| (one.ec2_instance_id(), short(one.container_instance_arn()))).collect();
    ids.iter().map(|id| expand_instance_id(id, &arns, &names)).collect()
}

pub(crate) fn is_id_or_arn(text: &str) -> bool {
    text.contains('/')
        || (text.len() >= 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-'))
}

/// Resolves one host name or id prefix. `names` pairs host names with ids. A text such as `db01` can be both, and is
/// rejected if the two meanings differ.
fn expand_instance_id(text: &str, arns: &[String], names: &[(&str, &str)]) -> Result<String, Failure> {
    const REMEDY: &str = "`berth instance list` shows the instances of the cluster";
    if is_id_or_arn(text) {
        return Ok(text.to_owned());
    }
    let named = names.iter().filter(|(name, _)| !name.is_empty() && *name == text).map(|(_, id)| *id);
    let prefixed = arns.iter().map(|arn| short(arn)).filter(|id| is_id_prefix(text) && id.starts_with(text));
    let mut fits = named.chain(prefixed).collect::<BTreeSet<&str>>().into_iter();
    let how = if is_id_prefix(text) { "begins with" } else { "is named" };
    match (fits.next(), fits.next()) {
        (Some(one), None) => Ok(one.to_owned()),
        (Some(_), Some(_)) => {
            Err(Failure::rejected(format!("more than one container instance {how} `{text}`"))
                .hint("use a longer ID prefix; `berth instance list` shows the IDs"))
        }
        // Let the API report it, because scripts read its `failures` and exception names.
        (None, _) if !is_id_prefix(text) => Ok(text.to_owned()),
        (None, _) => Err(Failure::rejected(format!("no container instance {how} `{text}`")).hint(REMEDY)),
    }
}

fn expand_ids(ids: &[String], known: &[String], what: &str, remedy: &str) -> Result<Vec<String>, Failure> {
    let whole = |id: &String| {
        if !is_id_prefix(id) {
            return Ok(id.clone());
        }
        // Deduplicate: a task that stops between the listings of running and stopped tasks appears in both.
        let fits: BTreeSet<&str> =
            known.iter().map(|arn| short(arn)).filter(|known| known.starts_with(id.as_str())).collect();
        let mut fits = fits.into_iter();
        match (fits.next(), fits.next()) {
            (Some(one), None) => Ok(one.to_owned()),
            (Some(_), Some(_)) => Err(Failure::rejected(format!("more than one {what} begins with `{id}`"))
                .hint("use a longer ID prefix")),
            (None, _) => Err(Failure::rejected(format!("no {what} begins with `{id}`")).hint(remedy)),
        }
    };
    ids.iter().map(whole).collect()
}

/// Returns an error that names the resources which a describe call did not find, if there are any.
pub fn ensure_all_found(missing: &[Missing], what: &str, remedy: &str) -> Result<(), Failure> {
    if missing.is_empty() {
        return Ok(());
    }
    let one = |missing: &Missing| match missing.reason() {
        "MISSING" => format!("there is no {what} `{}`", short(missing.arn())),
        reason => format!("{what} `{}`: {reason}", short(missing.arn())),
    };
    let all: Vec<String> = missing.iter().map(one).collect();
    Err(Failure::rejected(all.join("; ")).hint(remedy))
}

/// Returns the service discovery names of the services. Returns none if the call fails, as it does on controllers that
/// predate service discovery.
pub async fn discovery_names(
    session: &Session,
    services: impl IntoIterator<Item = &Service>,
) -> Vec<ServiceName> {
    let mut names = Vec::new();
    for service in services {
        let cluster = session.cluster().unwrap_or_default();
        let service = service.service_name().to_owned();
        let request = DescribeNamesRequest { service, cluster, ..DescribeNamesRequest::default() };
        names.extend(session.client.call(request).await.unwrap_or_default().names);
    }
    names
}

/// Returns the URLs of a service that is exposed through gateways, or an empty list if they cannot be determined.
pub async fn service_urls(session: &Session, service: &Service) -> Vec<String> {
    let revisions = service.current_service_revisions.iter().map(|one| one.arn().to_owned()).collect();
    let request = DescribeServiceRevisionsRequest { service_revision_arns: revisions };
    let found = session.client.call(request).await.unwrap_or_default().service_revisions;
    let made = found.into_iter().filter_map(|revision| revision.ecs_managed_resources);
    let urls = made.flat_map(|made| made.gateway_connections).filter_map(|connection| connection.service_url);
    urls.collect::<BTreeSet<_>>().into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unique_id_prefix_expands_to_the_full_id() {
        let known = [
            "arn:aws:ecs:r:0:task/default/aaaa1111aaaa1111aaaa1111aaaa1111".to_owned(),
            "arn:aws:ecs:r:0:task/default/aaaa2222aaaa2222aaaa2222aaaa2222".to_owned(),
        ];
        let resolve = |id: &str| expand_ids(&[id.to_owned()], &known, "task", "look");
        assert_eq!(resolve("aaaa1").expect("the prefix is unique"), ["aaaa1111aaaa1111aaaa1111aaaa1111"]);
        assert_eq!(
            resolve("aaaa").expect_err("the prefix is ambiguous").message,
            "more than one task begins with `aaaa`"
        );
        assert_eq!(
            resolve("bbbb").expect_err("the prefix matches no task").message,
            "no task begins with `bbbb`"
        );
        assert_eq!(
            resolve("arn:aws:ecs:r:0:task/default/x").expect("a full ARN is accepted unchanged"),
            ["arn:aws:ecs:r:0:task/default/x"]
        );
    }

    #[test]
    fn a_host_name_selects_an_instance_only_if_it_is_unambiguous() {
        let arns = ["x/aaaa11".to_owned(), "x/db0122".to_owned(), "x/cccc33".to_owned()];
        let names = [("db01", "aaaa11"), ("web", "db0122"), ("web", "dddd44"), ("cafe", "cccc33")];
        let resolve = |text: &str| expand_instance_id(text, &arns, &names).ok();
        assert_eq!(resolve("cafe").as_deref(), Some("cccc33"));
        assert_eq!(resolve("aaaa").as_deref(), Some("aaaa11"));
        assert_eq!([resolve("db01"), resolve("web"), resolve("eeee")], [None, None, None]);
        assert_eq!(resolve("other").as_deref(), Some("other"));
    }

    #[test]
    fn the_error_names_the_missing_resource() {
        let missing = Missing {
            arn: Some("arn:aws:ecs:r:0:service/default/web".to_owned()),
            reason: Some("MISSING".to_owned()),
            detail: None,
        };
        let failure =
            ensure_all_found(&[missing], "service", "look").expect_err("a missing service is an error");
        assert_eq!(failure.message, "there is no service `web`");
        assert!(ensure_all_found(&[], "service", "look").is_ok());
    }
}
