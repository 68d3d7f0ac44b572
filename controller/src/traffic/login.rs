//! Starts and refreshes users' sessions for proxies (docs/design/authentication.md). Client secrets, refresh tokens and
//! the signing key are readable only by controllers.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;

use berth_process::shutdown::OnError;
use berth_proto::traffic::v1 as pb;
use berth_state::elbv2::view::login;
use berth_state::state::{State, View};
use berth_types::elbv2::login::SECRET_SUBJECT;
use berth_types::iam;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tonic::Status;

use self::exchange::Exchange;
use self::key::LoginKey;
use super::Proxies;
use crate::api::auth::login::offline_access;
use crate::limits::{USER_EXCHANGES, USER_REFRESH_RESULTS, USER_REFRESH_REUSE};
use crate::web;

mod exchange;
mod key;

type Outcome = Result<pb::AuthenticateUserResponse, Status>;
type SharedOutcome = Shared<BoxFuture<'static, Outcome>>;

/// The requests to identity providers that are in progress or have just ended.
pub(super) struct Logins {
    web: web::Client,
    /// Anyone can send a code, so codes must not use up the permits of refreshes.
    code_permits: Arc<Semaphore>,
    refresh_permits: Arc<Semaphore>,
    /// The oldest comes first.
    refreshes: Mutex<VecDeque<Refresh>>,
}

struct Refresh {
    id: Vec<u8>,
    started: Instant,
    outcome: SharedOutcome,
}

// === impl Logins ===

impl Logins {
    pub(super) fn new(web: web::Client) -> Self {
        let permits = || Arc::new(Semaphore::new(USER_EXCHANGES));
        Self { web, code_permits: permits(), refresh_permits: permits(), refreshes: Mutex::default() }
    }
}

// === impl Proxies ===

impl Proxies {
    /// Returns what the proxies of the region `here` need for logins.
    pub(super) fn login_settings(&self, view: &View, here: &State) -> Option<pb::LoginSettings> {
        let key = LoginKey::open(here, &self.sealing_key)?;
        Some(pb::LoginSettings {
            cookie_key: key.cookie_key(view.hosts().key_generation),
            documents: [key.document()].into(),
            client: view.application_provider().map(provider_client),
        })
    }

    pub(super) async fn authenticate(
        &self,
        view: &View,
        here: &State,
        request: pb::AuthenticateUserRequest,
    ) -> Outcome {
        let exchange = self.exchange(view, here, request.login.clone().unwrap_or_default());
        let exchange = exchange
            .ok_or_else(|| Status::not_found("the login's settings have changed, or cannot be decrypted"))?;
        if request.grant.is_empty() {
            let _permit = acquire(&self.logins.code_permits)?;
            return exchange.run(request).boxed().await;
        }
        self.refresh(exchange, request)?.await
    }

    /// Uses a refresh token only once, because a provider may revoke the session if it sees one again.
    fn refresh(
        &self,
        exchange: Exchange,
        request: pb::AuthenticateUserRequest,
    ) -> Result<SharedOutcome, Status> {
        let subject = exchange.grant_subject();
        let id = digest(&SHA256, &[subject.as_bytes(), request.grant.as_slice()].concat()).as_ref().to_vec();

        let mut all = self.logins.refreshes.lock();
        all.retain(|refresh| {
            refresh.started.elapsed() < USER_REFRESH_REUSE && refresh.outcome.peek().is_none_or(Result::is_ok)
        });
        if let Some(known) = all.iter().find(|refresh| refresh.id == id) {
            return Ok(known.outcome.clone());
        }

        let permit = acquire(&self.logins.refresh_permits)?;
        if all.len() >= USER_REFRESH_RESULTS {
            all.pop_front();
        }
        let outcome = exchange.run(request).boxed().shared();
        all.push_back(Refresh { id, started: Instant::now(), outcome: outcome.clone() });

        // The refresh goes on if the browser cancels its request, so that the next request gets the new token.
        let running = outcome.clone();
        let token = self.shutdown.token().clone();
        self.shutdown.spawn("session refresh", OnError::Log, async move {
            token.run_until_cancelled(running).await;
            drop(permit);
            Ok::<(), Infallible>(())
        });
        Ok(outcome)
    }

    /// Returns `None` unless the state has this login, so a proxy cannot choose where a secret is sent.
    fn exchange(&self, view: &View, here: &State, login: pb::Login) -> Option<Exchange> {
        let (client, secret, provider) = if let Some(client) = &login.client {
            let secret =
                self.sealing_key.unseal_stored(SECRET_SUBJECT, login::sealed_secret(here, &login)?)?;
            (client.clone(), secret, None)
        } else {
            let provider = view.application_provider()?;
            if !login::is_of_service(here, &login) {
                return None;
            }
            let secret =
                self.sealing_key.unseal_stored(iam::login::SECRET_SUBJECT, &provider.sealed_secret)?;
            (provider_client(provider), secret, Some(provider.clone()))
        };
        let key = LoginKey::open(here, &self.sealing_key)?;
        Some(Exchange { proxies: self.clone(), login, client, secret, provider, key })
    }
}

fn provider_client(provider: &iam::login::Provider) -> pb::LoginClient {
    pb::LoginClient {
        issuer: provider.issuer.clone(),
        authorization_endpoint: provider.authorization_endpoint.clone(),
        token_endpoint: provider.token_endpoint.clone(),
        user_info_endpoint: provider.user_info_endpoint.clone().unwrap_or_default(),
        client_id: provider.client_id.clone(),
        scope: provider.application_scope(),
        extra_parameters: offline_access(provider)
            .iter()
            .map(|&(name, value)| (name.to_owned(), value.to_owned()))
            .collect(),
        session_s: provider.session_s.into(),
        announces_issuer: provider.announces_issuer,
        generation: provider.generation,
    }
}

fn acquire(permits: &Arc<Semaphore>) -> Result<OwnedSemaphorePermit, Status> {
    Arc::clone(permits)
        .try_acquire_owned()
        .map_err(|_| Status::resource_exhausted("too many logins are in progress"))
}
