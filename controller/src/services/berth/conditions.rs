//! The handlers of conditions and of their messages' settings.

use std::time::Duration;

use berth_process::compute;
use berth_proto::admin::v1 as pb;
use berth_proto::admin::v1::conditions_server::Conditions;
use berth_proto::peer::v1::InspectRequest;
use berth_scheduler::what_if::{Usage, risk};
use berth_state::condition::view;
use berth_state::state::{State, View};
use berth_types::condition::{Resource, SEAL_CONTEXT};
use berth_types::core::schedule::zone;
use berth_types::core::time::Timestamp;
use berth_validation::condition::{INSTALLATION_CA, Observed, assess, settings};
use futures::future::join_all;
use tonic::{Request, Response};

use crate::api::authorization::grace;
use crate::api::authorization::probe::Probe;
use crate::api::handlers::{Handlers, Reply, RpcResult, Shared};
use crate::services::aws::acm::parse::last_not_after;
use crate::services::berth::placement::what_if::memory_in_use;

pub(crate) mod announcer;
pub(crate) mod heartbeat;
pub(crate) mod visibility;

/// How long ListConditions waits for a quorum. An election takes less.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(5);

impl Conditions for Handlers {
    async fn list_conditions(
        &self,
        request: Request<pb::ListConditionsRequest>,
    ) -> RpcResult<pb::ListConditionsResponse> {
        let (shared, probe) = (self.shared().clone(), request.extensions().get::<Probe>().cloned());
        let confirm = async {
            while shared.installation().await.is_err() {
                tokio::time::sleep(QUORUM_TIMEOUT / 10).await;
            }
        };
        let lacks_quorum = tokio::time::timeout(QUORUM_TIMEOUT, confirm).await.is_err();
        let observed = Observed { lacks_quorum, ..Box::pin(observe(&shared)).await };
        let usage =
            if lacks_quorum { Usage::new() } else { memory_in_use(&shared).await.unwrap_or_default() };
        let respond = move || {
            let (whole, now) = (shared.parts.consensus.view(), shared.now());
            let may_see = |region: &State, resource: &Resource| {
                probe.as_ref().is_some_and(|it| visibility::allows(it, region, resource))
            };
            let is_administrator = may_see(&whole, &Resource::Installation);
            let observed = complete(observed, &usage, &shared, &whole);
            assess(&whole, &observed, &|region, resource| is_administrator || may_see(region, resource), now)
                .into_response(&whole, now)
        };
        Ok(Response::new(compute::run_for_request(respond).await))
    }

    fn describe_notification_settings(
        &self,
        request: Request<pb::DescribeNotificationSettingsRequest>,
    ) -> Reply<'_, pb::NotificationSettings> {
        self.read(request, |_, whole| Ok(settings::describe(whole, self.shared().now())))
    }

    fn update_notification_settings(
        &self,
        request: Request<pb::UpdateNotificationSettingsRequest>,
    ) -> Reply<'_, pb::NotificationSettings> {
        let shared = self.shared();
        let seal = |url: &str| shared.authenticator.seal(SEAL_CONTEXT, url, &shared.parts.entropy);
        self.change(
            request,
            move |request, whole, admission| settings::update(request, &seal, whole, admission.now),
            |(), whole| Ok(settings::describe(whole, shared.now())),
        )
    }
}

/// Collects what other controllers know. What does not arrive stays absent, and so unknown.
async fn observe(shared: &Shared) -> Observed {
    let parts = &shared.parts;
    let (controllers, samples, reconcilers) =
        futures::join!(parts.membership.controllers(), parts.usage.hosts(), parts.reconcilers.reconcilers());
    let (controllers, samples) = (controllers.unwrap_or_default(), samples.unwrap_or_default());
    let responses =
        join_all(controllers.iter().map(|it| parts.membership.inspect(it, InspectRequest::default()))).await;
    Observed {
        inspections: controllers
            .iter()
            .zip(responses)
            .filter_map(|(it, response)| Some((it.controller_id.clone(), response?)))
            .collect(),
        controllers,
        samples: samples
            .into_iter()
            .filter_map(|it| Some((it.container_instance_id.parse().ok()?, it)))
            .collect(),
        reconcilers: reconcilers.unwrap_or_default(),
        state_bytes: shared.budget.usage(),
        acme_directory: parts.acme.directory.clone(),
        time_zones_year: zone::built_in_year(),
        ..Observed::default()
    }
}

/// Adds the facts that take time to compute, so it runs on a compute thread.
fn complete(observed: Observed, usage: &Usage, shared: &Shared, whole: &View) -> Observed {
    let identity = shared.authenticator.keyring().identity();
    let of_backups = crate::services::berth::backup::vault::authority(shared, whole).unwrap_or_default();
    let mut bundles = view::authorities(whole);
    bundles.push((
        INSTALLATION_CA.to_owned(),
        &identity.active(whole.hosts().key_generation).authority.certificate_pem,
    ));
    bundles.push(("the CA of the backup store".to_owned(), &of_backups));
    let ends = bundles
        .into_iter()
        .filter_map(|(name, pem)| Some((name, Timestamp::from_message(&last_not_after(pem)?))));
    Observed {
        authorities: ends.collect(),
        indispensable: risk::indispensable_hosts(whole, usage, shared.now()),
        upgrade_warnings: Vec::from_iter(grace::warnings(whole, shared.now())),
        ..observed
    }
}
