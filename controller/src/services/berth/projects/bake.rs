//! What a release has to do with the trials of its versions, which the scheduler judges (docs/design/deployments.md).

use std::collections::BTreeMap;
use std::time::Duration;

use berth_client::Failure;
use berth_planners::ecs::diagnosis;
use berth_proto::admin::v1::ProjectService;
use berth_release::Desired;
use berth_state::project::view::{active, failed_service, judged_services};
use berth_state::state::State;
use berth_types::core::time::Timestamp;
use berth_types::ecs::service::trial::BakePolicy;
use berth_types::project::limits::DEFAULT_BAKE_TIME;
use berth_types::project::{Key, Release};

/// How much longer than twice its bake time a trial may take, while it waits to see whether a cause lasts.
const MARGIN: Duration = Duration::from_mins(10);

/// Returns the policy of each service that is meant to keep running.
pub(super) fn policies(desired: &Desired) -> BTreeMap<String, BakePolicy> {
    let seconds = desired.options.bake_seconds.map(|seconds| seconds.unsigned_abs().into());
    let bake_time = seconds.map_or(DEFAULT_BAKE_TIME, Duration::from_secs);
    let servers = desired.content.services.iter().filter(|service| !service.one_shot);
    let named = servers
        .filter_map(|service| Some((service.request.as_ref()?.service_name.clone()?, rolls_back(service))));
    let express = desired.content.express.iter().map(|part| (part.name.clone(), true));
    named.chain(express).map(|(name, rolls_back)| (name, BakePolicy { bake_time, rolls_back })).collect()
}

fn rolls_back(service: &ProjectService) -> bool {
    let configuration =
        service.request.as_ref().and_then(|request| request.deployment_configuration.as_ref());
    let breaker = configuration.and_then(|configuration| configuration.deployment_circuit_breaker);
    !service.keeps_failed_version && breaker.is_none_or(|breaker| breaker.rollback())
}

/// Returns the failure of a release if one of its versions has failed its trial.
pub(super) fn failure(view: &State, key: &Key, release: &Release) -> Option<Failure> {
    let service = failed_service(view, key, release)?;
    let verdict = service.verdict()?;
    let message = format!("service {}: {}", service.key.name, verdict.message());
    Some(Failure::wait_failed(message).hint(verdict.cure()))
}

/// Returns the names of the services whose version of this release is still on trial.
pub(super) fn awaited(view: &State, key: &Key, release: &Release) -> Vec<String> {
    let open = judged_services(view, key, release).filter(|service| service.open_trial().is_some());
    open.map(|service| service.key.name.to_string()).collect()
}

/// Returns the time by which the trials of a release have ended, or `None` if they have already.
pub(super) fn deadline(view: &State, key: &Key, release: &Release, now: Timestamp) -> Option<Timestamp> {
    let policies = judged_services(view, key, release).filter_map(|service| service.records.bake_policy);
    let bake_time = policies.map(|policy| policy.bake_time).max()?;
    Some(now.plus(2 * bake_time + MARGIN))
}

/// Adds to a failure why a service of the release does not work, if that is known.
pub(super) fn explain(failure: Failure, view: &State, key: &Key, release: &Release) -> Failure {
    let mut services = release.members().filter_map(|name| active(view, key, name));
    let Some((service, found)) =
        services.find_map(|service| Some((service, diagnosis::of_primary(view, service)?)))
    else {
        return failure;
    };
    let message = format!("{}. Service {}: {}", failure.message, service.key.name, found.summary());
    Failure { message, hint: Some(found.cure()), ..failure }
}
