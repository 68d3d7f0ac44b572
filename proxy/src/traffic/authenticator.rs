//! Asks a controller to start or refresh a user's session.

use std::fmt;

use berth_process::net::Connector;
use berth_process::token::Signer;
use berth_proto::traffic::v1::proxies_client::ProxiesClient;
use berth_proto::traffic::v1::{AuthenticateUserRequest, AuthenticateUserResponse};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tonic::Code;

use super::Traffic;
use crate::http::cookie;
use crate::limits::{AUTHENTICATE_TIMEOUT, AUTHENTICATIONS};

const UNAVAILABLE: &str = "no controller can complete it now";

pub(super) struct Authenticator {
    controllers: Vec<String>,
    connector: Connector,
    signer: Signer,
    /// Anyone can send a code, so codes must not use up the permits of refreshes.
    code_permits: Semaphore,
    refresh_permits: Semaphore,
}

// === impl Traffic ===

impl Traffic {
    pub(crate) fn authenticate_with(&self, controllers: Vec<String>, connector: Connector, signer: Signer) {
        let [code_permits, refresh_permits] = [AUTHENTICATIONS; 2].map(Semaphore::new);
        self.0.authenticator.get_or_init(|| Authenticator {
            controllers,
            connector,
            signer,
            code_permits,
            refresh_permits,
        });
    }

    /// The error is a text for the user.
    pub(crate) async fn authenticate(
        &self,
        request: AuthenticateUserRequest,
    ) -> Result<AuthenticateUserResponse, String> {
        let own = self.0.authenticator.get().ok_or(UNAVAILABLE)?;
        let (permits, key) = match request.grant.as_slice() {
            [] => (&own.code_permits, request.code.as_bytes()),
            grant => (&own.refresh_permits, grant),
        };
        let _permit = timeout(AUTHENTICATE_TIMEOUT, permits.acquire()).await.map_err(|_| UNAVAILABLE)?;
        // All proxies take a session to the same controller, which uses its refresh token only once.
        let mut controllers = own.controllers.clone();
        controllers.sort_by_cached_key(|address| cookie::text(key, &[address.as_str()]));
        for controller in controllers {
            let mut client =
                ProxiesClient::with_interceptor(own.connector.channel(&controller), own.signer.clone());
            let error = match timeout(AUTHENTICATE_TIMEOUT, client.authenticate_user(request.clone())).await {
                Ok(Ok(response)) => return Ok(response.into_inner()),
                Ok(Err(status)) if status.code() == Code::FailedPrecondition => {
                    return Err(status.message().to_owned());
                }
                Ok(Err(status)) => status.message().to_owned(),
                Err(elapsed) => elapsed.to_string(),
            };
            tracing::info!(controller, error, "a controller cannot authenticate a user");
        }
        Err(UNAVAILABLE.to_owned())
    }
}

impl fmt::Debug for Authenticator {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Authenticator")
    }
}
