//! Asks hosts about an image outside the built-in registry. Only they can tell, because it may exist on just one of them.
//!
//! An image is missing only if every host says so. If one of them cannot answer, none is asked.

use std::collections::BTreeSet;
use std::iter;
use std::sync::Arc;

use berth_proto::agent::v1 as agent;
use berth_proto::agent::v1::conduit_target::Target;
use berth_proto::agent::v1::image_availability::Verdict;
use berth_proto::convention::IMAGE_CHECKS;
use berth_proto::ecs::v1::DockerPullPolicy;
use berth_state::condition::view::one_line;
use berth_state::ecs::view::fargate;
use berth_state::state::{RegionView, State};
use berth_types::core::id::{InstanceId, ServiceKey};
use berth_types::ecs::container_instance::InstanceStatus;
use berth_types::ecs::task::Task;
use futures::StreamExt as _;
use futures::stream::{self, FuturesUnordered};
use prost::Message as _;
use tokio::time::timeout;

use super::credentials::{self, Credentials};
use super::{ImageCause, WantedImage};
use crate::api::handlers::Shared;
use crate::limits::{
    IMAGE_CHECK_HOSTS, IMAGE_CHECK_REASON_LENGTH, IMAGE_CHECK_TIMEOUT, IMAGE_CHECKS_IN_FLIGHT,
};
use crate::services::berth::volume::access::open_stream;

/// Returns why no host can get the image, or `None` if one can or may.
pub(super) async fn why_missing(
    shared: &Arc<Shared>,
    view: &RegionView,
    wanted: WantedImage<'_>,
) -> Option<ImageCause> {
    if view.tasks_of(wanted.service).any(|task| runs(task, wanted, view)) {
        return None;
    }
    let hosts = hosts_to_ask(view, wanted.service)?;
    let mut check = agent::ImageCheck { image: wanted.reference(), ..Default::default() };
    let policy = wanted.container.docker_options.as_ref().map(|options| options.pull_policy());
    if policy == Some(DockerPullPolicy::Never) {
        check.is_local_only = true;
        return ask_all(shared, &hosts, &check).await.map(|_| ImageCause::NeverPulled);
    }
    let mut is_withheld = false;
    match credentials::of(shared, view, wanted) {
        Credentials::OfHost => {}
        Credentials::Login(login) => check.credentials = Some(login),
        Credentials::Withheld => is_withheld = true,
    }
    match ask_all(shared, &hosts, &check).await? {
        // The registry might have served the image with the task's credentials.
        ImageCause::Refused(_) if is_withheld => None,
        cause => Some(cause),
    }
}

fn runs(task: &Task, wanted: WantedImage<'_>, view: &State) -> bool {
    let Some(definition) = view.task_definition(&task.definition).filter(|_| task.is_running()) else {
        return false;
    };
    let has_digest = |name: &str, digest: &str| {
        task.observed.containers.iter().any(|seen| seen.name.as_str() == name && seen.image_digest == digest)
    };
    definition.definition.container_definitions.iter().any(|container| {
        container.image() == wanted.container.image()
            && wanted.digest.is_none_or(|digest| has_digest(container.name(), digest))
    })
}

/// Returns the hosts of the service's tasks, and then the other connected hosts that it may use. Returns `None` if there
/// are too many, or if one cannot answer.
fn hosts_to_ask(view: &State, key: &ServiceKey) -> Option<Vec<InstanceId>> {
    let mut candidates: Vec<InstanceId> = view.tasks_of(key).map(|task| task.instance).collect();
    candidates.extend(view.instances_in(&key.cluster).filter(|host| host.has_agent()).map(|host| host.id));
    if let Some(service) = view.service(key) {
        candidates
            .extend(fargate::hosts_of(view, service).filter(|host| host.has_agent()).map(|host| host.id));
    }
    let mut seen = BTreeSet::new();
    let mut hosts = Vec::new();
    for host in candidates.into_iter().filter_map(|id| view.instance(id)) {
        if host.status == InstanceStatus::Inactive || !seen.insert(host.id) {
            continue;
        }
        if !host.has_agent() || !host.has_attribute(IMAGE_CHECKS) || hosts.len() == IMAGE_CHECK_HOSTS {
            return None;
        }
        hosts.push(host.id);
    }
    Some(hosts)
}

/// Returns the hosts' reason, or `None` as soon as one of them does not say no.
async fn ask_all(
    shared: &Arc<Shared>,
    hosts: &[InstanceId],
    check: &agent::ImageCheck,
) -> Option<ImageCause> {
    // The first host is asked alone, because its answer usually suffices and registries limit their requests.
    let (first, others) = hosts.split_at_checked(1)?;
    let mut cause = None;
    let batches: Vec<&[InstanceId]> =
        iter::once(first).chain(others.chunks(IMAGE_CHECKS_IN_FLIGHT)).collect();
    for batch in batches {
        let mut answers = FuturesUnordered::new();
        for host in batch {
            answers.push(ask(Arc::clone(shared), *host, Target::ImageCheck(check.clone())));
        }
        while let Some(answer) = answers.next().await {
            let of_host = cause_of(&answer?)?;
            // A host that did not reach the registry may have a login that the others lack.
            if !matches!(cause, Some(ImageCause::Unreachable(_))) {
                cause = Some(of_host);
            }
        }
    }
    cause
}

/// Sends an image check or a login check to a host. Returns `None` if it does not answer.
pub(super) async fn ask(
    shared: Arc<Shared>,
    host: InstanceId,
    check: Target,
) -> Option<agent::ImageAvailability> {
    let subject = format!("A check on container instance {host}");
    let target = Some(agent::ConduitTarget { target: Some(check) });
    let request = agent::OpenConduit { target, ..Default::default() };
    let mut output =
        open_stream(&shared, host, request, (subject, IMAGE_CHECK_TIMEOUT), stream::empty().boxed());
    match timeout(IMAGE_CHECK_TIMEOUT, output.next()).await.ok()?? {
        Ok(bytes) => {
            let answer = agent::ImageAvailability::decode(bytes.as_slice()).ok()?;
            Some(agent::ImageAvailability {
                reason: one_line(&answer.reason, IMAGE_CHECK_REASON_LENGTH),
                ..answer
            })
        }
        Err(error) => {
            tracing::debug!(%error, "cannot check an image");
            None
        }
    }
}

fn cause_of(answer: &agent::ImageAvailability) -> Option<ImageCause> {
    let reason = answer.reason.clone();
    match answer.verdict() {
        Verdict::NotFound => Some(ImageCause::Refused(reason)),
        Verdict::Unreachable => Some(ImageCause::Unreachable(reason)),
        Verdict::Available | Verdict::Unspecified => None,
    }
}
