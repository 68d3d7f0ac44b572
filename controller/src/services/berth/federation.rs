//! The handlers that configure and check outbound identity federation, and rotate its keys.

use aws_smithy_types::DateTime;
use aws_smithy_types::date_time::Format;
use berth_process::telemetry::chain;
use berth_proto::admin::v1 as pb;
use berth_proto::admin::v1::federation_server;
use berth_state::state::Installation;
use berth_types::core::error::ApiError;
use berth_types::core::time::Timestamp;
use berth_types::iam::federation::{DISCOVERY_PATH, Federation, KEY_SET_PATH, OVERLAP, SigningKey};
use berth_validation::Admission;
use berth_validation::iam::federation::{self as validate, NewKeys};
use bytes::Bytes;
use http::header;
use serde_json::Value;
use tonic::{Request, Response};

use crate::api::error::Error;
use crate::api::handlers::{Handlers, Reply, RpcResult, Shared};
use crate::limits::STS_TIMEOUT;
use crate::services::aws::sts::{exchange, issuer, signing};
use crate::web::Body;

const PUBLISH: &str = "Publish the files of `berth federation export`.";

/// A document as the issuer's URL serves it.
struct Published {
    url: String,
    content: Value,
    modified_at: Option<Timestamp>,
}

impl federation_server::Federation for Handlers {
    fn describe_federation(
        &self,
        request: Request<pb::DescribeFederationRequest>,
    ) -> Reply<'_, pb::FederationSettings> {
        self.read(request, |_, view| Ok(describe(self.shared(), view)))
    }

    async fn update_federation(
        &self,
        request: Request<pb::UpdateFederationRequest>,
    ) -> RpcResult<pb::FederationSettings> {
        let initial = issuer::stored_or_new(self.shared()).await?;
        let update = |request: &_, view: &_, _: &mut _| validate::update(request, &initial, view);
        self.change(request, update, |(), view| Ok(describe(self.shared(), view))).await
    }

    async fn rotate_federation_keys(
        &self,
        request: Request<pb::RotateFederationKeysRequest>,
    ) -> RpcResult<pb::FederationSettings> {
        let (shared, force, revoke) = (self.shared(), request.get_ref().force, request.get_ref().revoke);
        let before = shared.installation().await?;
        let known = validate::configured(&before).map_err(Error::from)?;
        if !force && !revoke {
            let refused = |cause| ApiError::client(format!("The keys were not rotated: {cause}"));
            Box::pin(check_rotation(shared, known)).await.map_err(refused).map_err(Error::from)?;
        }
        let current = if revoke { signing::generate(shared).await.map_err(Error::from)? } else { Vec::new() };
        let keys = NewKeys { current, next: signing::generate(shared).await.map_err(Error::from)? };
        let rotate =
            |_: &_, view: &_, admission: &mut Admission| validate::rotate(known, &keys, view, admission.now);
        self.change(request, rotate, |(), view| Ok(describe(shared, view))).await
    }

    async fn check_federation(
        &self,
        request: Request<pb::CheckFederationRequest>,
    ) -> RpcResult<pb::CheckFederationResponse> {
        let (shared, name) = (self.shared(), request.into_inner().role);
        let view = shared.installation().await?;
        let known = validate::configured(&view).map_err(Error::from)?;
        let roles =
            (!name.is_empty()).then(|| validate::aws_role(&name, &view)).transpose().map_err(Error::from)?;
        let exchange = async {
            let scope = view.scope();
            let task = format!(
                "arn:{}:ecs:{}:{}:task/default/berth-federation-check",
                scope.partition, scope.region, scope.account
            );
            let assumed = exchange::assume(shared, roles?, &task, &view).await;
            Some(("AWS role", assumed.map(drop).map_err(|error| error.message)))
        };
        let (discovery, keys, assumed) = tokio::join!(
            Box::pin(fetch(shared, known, DISCOVERY_PATH)),
            Box::pin(fetch(shared, known, KEY_SET_PATH)),
            Box::pin(exchange),
        );
        let results = [
            ("Discovery document", discovery.and_then(|it| it.describes(known))),
            ("Key set", keys.and_then(|it| it.lists_only_keys_of(known))),
        ];
        let checks = results.into_iter().chain(assumed).map(|(name, result)| pb::FederationCheck {
            name: name.to_owned(),
            error: result.err().unwrap_or_default(),
        });
        Ok(Response::new(pb::CheckFederationResponse { checks: checks.collect() }))
    }

    fn get_federation_trust_policy(
        &self,
        request: Request<pb::GetFederationTrustPolicyRequest>,
    ) -> Reply<'_, pb::GetFederationTrustPolicyResponse> {
        self.read(request, |request, view| validate::trust_policy(&request.role, view))
    }
}

// === impl Published ===

impl Published {
    fn describes(&self, federation: &Federation) -> Result<(), String> {
        if self.content == federation.discovery_document() {
            return Ok(());
        }
        Err(format!("{} differs from this installation's. {PUBLISH}", self.url))
    }

    fn keys(&self) -> &[Value] {
        self.content["keys"].as_array().map_or(&[], Vec::as_slice)
    }

    fn lists(&self, which: &str, keys: &[SigningKey]) -> Result<(), String> {
        if keys.iter().all(|key| self.keys().contains(&key.jwk())) {
            return Ok(());
        }
        Err(format!("{} lacks the {which} keys. {PUBLISH}", self.url))
    }

    fn lists_only_keys_of(&self, federation: &Federation) -> Result<(), String> {
        let Federation { current, next, previous, .. } = federation;
        self.lists("current", current)?;
        self.lists("next", next)?;
        let own: Vec<Value> = current.iter().chain(next).chain(previous).map(SigningKey::jwk).collect();
        if self.keys().iter().all(|key| own.contains(key)) {
            return Ok(());
        }
        Err(format!("{} has a key that this installation does not have. {PUBLISH}", self.url))
    }
}

fn describe(shared: &Shared, view: &Installation) -> pb::FederationSettings {
    view.federation().map(|it| it.describe(shared.now())).unwrap_or_default()
}

/// Checks that every verifier knows the next keys, and that no valid token needs the previous ones.
async fn check_rotation(shared: &Shared, known: &Federation) -> Result<(), String> {
    let published = fetch(shared, known, KEY_SET_PATH).await?;
    published.lists("next", &known.next)?;
    // Until the first rotation, every copy of the key set has had the next keys.
    let Some(rotated_at) = known.rotated_at else { return Ok(()) };
    let changed_at = published.modified_at.map_or(rotated_at, |at| at.max(rotated_at));
    match changed_at.plus(OVERLAP).since(shared.now()).as_secs().div_ceil(60) {
        0 => Ok(()),
        minutes => Err(format!(
            "verifiers may have cached the key set from before its last change. Try again in {minutes} min."
        )),
    }
}

async fn fetch(shared: &Shared, federation: &Federation, path: &str) -> Result<Published, String> {
    let url = format!("{}{path}", federation.issuer);
    let request = http::Request::get(&url).body(Bytes::new()).map_err(|error| format!("{url}: {error}"))?;
    let response = shared.parts.web.send(request, Body::Read, STS_TIMEOUT).await;
    let response = response.map_err(|error| format!("{url}: {}", chain(&error)))?;
    if !response.status().is_success() {
        return Err(format!("{url} responded with {}. {PUBLISH}", response.status()));
    }
    let content =
        serde_json::from_slice(response.body()).map_err(|_| format!("{url} is not JSON. {PUBLISH}"))?;
    let modified_at = response.headers().get(header::LAST_MODIFIED).and_then(|value| {
        DateTime::from_str(value.to_str().ok()?, Format::HttpDate)
            .ok()?
            .to_millis()
            .ok()
            .map(Timestamp::from_unix_ms)
    });
    Ok(Published { url, content, modified_at })
}
