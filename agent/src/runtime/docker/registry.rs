//! Asks a registry for an image's manifest through Docker, which applies its mirrors, proxies and certificates.
//!
//! Docker reports most failures with the status 500, so they are classified by their text. A text that is not known here
//! gives no verdict, because a wrong one would stop a release.

use berth_proto::agent::v1::ImageAvailability;
use berth_proto::agent::v1::image_availability::Verdict;
use bollard::Docker as Client;
use bollard::auth::DockerCredentials;
use bollard::errors::Error as DockerError;

use super::error::to_runtime_error;
use super::{image, secrets};
use crate::runtime::Error;

/// How Docker prints the error codes with which a registry refuses a manifest. Source: the OCI distribution
/// specification, "Error Codes".
const REFUSALS: [&str; 5] =
    ["manifest unknown", "name unknown", "denied", "unauthorized", "no basic auth credentials"];
/// Parts of Go's errors for a server that does not respond.
const NETWORK_FAILURES: [&str; 6] = [
    "dial tcp",
    "i/o timeout",
    "connection reset",
    "TLS handshake timeout",
    "Client.Timeout exceeded",
    "context deadline exceeded",
];

/// Returns whether the registry would serve the image with these credentials.
pub(super) async fn check(
    client: &Client,
    reference: &str,
    credentials: Option<DockerCredentials>,
) -> Result<ImageAvailability, Error> {
    let mask = secrets::of_login(credentials.clone());
    let reference = image::with_default_tag(reference);
    match client.inspect_registry_image(&reference, credentials).await {
        // Bollard parses only the body of a success, so the manifest exists even if its description is unreadable.
        Ok(_) | Err(DockerError::JsonDataError { .. }) => {
            Ok(ImageAvailability { verdict: Verdict::Available.into(), reason: String::new() })
        }
        Err(DockerError::DockerResponseServerError { message, .. }) => {
            let reason = mask.apply(&message).trim().replace('\n', " ");
            Ok(ImageAvailability { verdict: verdict_of(&message).into(), reason })
        }
        Err(error) => Err(secrets::masked(to_runtime_error(error), &mask)),
    }
}

fn verdict_of(message: &str) -> Verdict {
    if message.split([':', '\n']).any(|part| REFUSALS.contains(&part.trim())) {
        Verdict::NotFound
    } else if NETWORK_FAILURES.iter().any(|failure| message.contains(failure)) {
        Verdict::Unreachable
    } else {
        Verdict::Unspecified
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_refusal_by_the_registry_means_that_the_image_is_not_found() {
        let rows = [
            ("manifest unknown: manifest unknown", Verdict::NotFound),
            ("errors:\ndenied: requested access to the resource is denied\n", Verdict::NotFound),
            (
                "Get \"http://localhost:1/v2/\": dial tcp 127.0.0.1:1: connect: connection refused",
                Verdict::Unreachable,
            ),
            ("toomanyrequests: You have reached your pull rate limit", Verdict::Unspecified),
            ("authorization denied by plugin opa: request rejected", Verdict::Unspecified),
            ("page not found", Verdict::Unspecified),
        ];
        for (message, expected) in rows {
            assert_eq!(verdict_of(message), expected, "{message}");
        }
    }
}
