//! Single sign-on in the console. The page keeps the login's ticket while the browser is at the provider, and passes it
//! to [`super::login::login`] afterwards.

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::Response;
use berth_proto::admin::v1::CompleteLoginRequest;
use http::{HeaderMap, StatusCode};
use serde_json::json;

use super::{Console, error_response, json_response, origin};
use crate::api::auth::login::{self, Progress, role};
use crate::api::auth::{Origin, Principal};
use crate::api::error::{Error, IntoStatus, Unauthenticated};
use crate::protocol::direct::Fault;

/// Tells the login page whether to offer single sign-on.
pub(super) async fn describe(State(console): State<Arc<Console>>) -> Response {
    json_response(
        StatusCode::OK,
        json!({ "enabled": console.feed.view().login_provider().is_some() }).to_string(),
    )
}

/// Starts a login. The request's body is the URL of the page, as a JSON string.
pub(super) async fn start(State(console): State<Arc<Console>>, request: Request) -> Response {
    let (request, body) = request.into_parts();
    let started = async {
        origin::check_change(&request.headers)?;
        let body = console.anonymous_body_budget.collect(body).await?;
        let page = serde_json::from_slice::<String>(&body.bytes).ok().filter(|page| !page.is_empty());
        let page = page.ok_or_else(|| Fault::malformed("Expected the URL of the console.".to_owned()))?;
        login::start(console.handlers.shared(), &page, Origin::of(&request.extensions).ip)
            .await
            .map_err(fault)
    };
    match started.await {
        Ok(started) => {
            json_response(StatusCode::OK, json!({ "url": started.url, "ticket": started.ticket }).to_string())
        }
        Err(error) => error_response(error.status(), &error),
    }
}

pub(super) fn fault(error: impl IntoStatus) -> Fault {
    Fault::from(&error.into_status())
}

// === impl Console ===

impl Console {
    /// Completes a login with the query string of the provider's redirect.
    pub(super) async fn complete_login(
        &self,
        ticket: String,
        callback_query: String,
        from: IpAddr,
    ) -> Result<Principal, Fault> {
        let request = CompleteLoginRequest { ticket, callback_query, role: String::new() };
        match Box::pin(login::complete(self.handlers.shared(), &request, Some(from))).await.map_err(fault)? {
            Progress::Completed(completed) => Ok(completed.principal),
            Progress::Pending { .. } => Err(Fault::malformed("The login is not complete.".to_owned())),
        }
    }

    /// Returns the logged-in person with another of their roles.
    pub(super) fn switch_role(&self, label: &str, headers: &HeaderMap) -> Result<Principal, Fault> {
        let (principal, view) = (self.principal(headers)?, self.feed.view());
        // The CLI's credentials and those of an assumed role may be handed to a tool, which must keep their role.
        let login = principal.login().filter(|_| principal.assumed().is_some_and(|it| it.may_switch));
        let session = login.and_then(|login| view.login_sessions().get(&login.id));
        let session = session.ok_or_else(|| fault(Error::from(Unauthenticated::SessionExpired)))?;
        self.authenticator
            .principal_of_claims(role::claims(session, label, &view).map_err(fault)?)
            .map_err(fault)
    }
}
