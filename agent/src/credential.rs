//! Keeps the host's credential up to date, by providing the refresh RPC to [`Credential::maintain`].

use std::convert::Infallible;

use berth_process::credential::{Credential, RefreshCall, RefreshResponse};
use berth_process::shutdown::{OnError, Shutdown};
use berth_proto::host::v1::RefreshHostCredentialRequest;
use berth_proto::host::v1::host_credentials_client::HostCredentialsClient;
use tonic::Status;

/// Spawns a background task that refreshes the host's credential until shutdown.
pub(crate) fn maintain(credential: Credential, shutdown: &Shutdown) {
    let token = shutdown.token().clone();
    shutdown.spawn("credential", OnError::Shutdown, async move {
        token.run_until_cancelled_owned(Box::pin(credential.maintain(refresh))).await;
        Ok::<(), Infallible>(())
    });
}

async fn refresh(
    RefreshCall { channel, signer, new_public_key }: RefreshCall,
) -> Result<RefreshResponse, Status> {
    let mut client = HostCredentialsClient::with_interceptor(channel, signer);
    let response =
        client.refresh_host_credential(RefreshHostCredentialRequest { new_public_key }).await?.into_inner();
    Ok(RefreshResponse {
        ca_pem: response.ca_pem,
        ca_version: response.ca_version,
        renew_in_ms: response.renew_in_ms,
    })
}
