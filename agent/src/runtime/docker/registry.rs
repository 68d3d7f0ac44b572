//! Asks a registry about a manifest or a login through Docker, which applies its mirrors, proxies and certificates.
//!
//! Docker reports most failures with the status 500, so they are classified by their text. A text that is not known here
//! gives no verdict, because a wrong one would stop a release.

use berth_proto::agent::v1::image_availability::Verdict;
use berth_proto::agent::v1::{ImageAvailability, RegistryCredentials};
use bollard::auth::DockerCredentials;
use bollard::errors::Error as DockerError;
use bollard::{BollardRequest, Docker as Client};

use super::error::to_runtime_error;
use super::{image, secrets};
use crate::runtime::{Error, denial};

/// How Docker prints the error codes with which a registry refuses a manifest. Source: the OCI distribution
/// specification, "Error Codes".
const ABSENCES: [&str; 2] = ["manifest unknown", "name unknown"];
const DENIALS: [&str; 3] = ["denied", "unauthorized", "no basic auth credentials"];
/// Parts of Go's errors for a server that does not respond.
const NETWORK_FAILURES: [&str; 6] = [
    "dial tcp",
    "i/o timeout",
    "connection reset",
    "TLS handshake timeout",
    "Client.Timeout exceeded",
    "context deadline exceeded",
];

/// Returns whether the registry would serve the image with these credentials or, as a pull would try next, without them.
pub(super) async fn check(
    client: &Client,
    reference: &str,
    credentials: Option<DockerCredentials>,
) -> Result<ImageAvailability, Error> {
    let has_login = credentials.is_some();
    let answer = check_once(client, reference, credentials).await?;
    if has_login && answer.is_denied {
        let anonymous = check_once(client, reference, None).await?;
        if anonymous.verdict() == Verdict::Available {
            return Ok(anonymous);
        }
    }
    Ok(answer)
}

/// Returns whether the registry accepts a login. Docker stores nothing: that is left to its command line.
pub(super) async fn check_login(
    client: Client,
    registry: &str,
    credentials: &RegistryCredentials,
) -> Result<ImageAvailability, Error> {
    // Docker knows Docker Hub under the name that it gives to an image without a registry.
    let prefix = if registry == "docker.io" { String::new() } else { format!("{registry}/") };
    let credentials = image::credentials(&prefix, credentials);
    let body = serde_json::to_vec(&credentials).expect("credentials consist of strings");
    // Bollard has no function for `POST /auth`, so a ping is turned into one.
    let client = client.with_request_modifier(move |mut request: BollardRequest| {
        if let Ok(uri) = request.uri().to_string().replace("/_ping", "/auth").parse() {
            *request.uri_mut() = uri;
        }
        *request.method_mut() = http::Method::POST;
        *request.body_mut() = bollard::body_full(body.clone().into());
        request
    });
    let mut answer = answer_of(client.ping().await.map(drop), Some(credentials))?;
    // A registry's token server has its own words, which Docker passes on.
    if answer.verdict() == Verdict::Unspecified && denial::is_denial(&answer.reason) {
        answer.set_verdict(Verdict::NotFound);
    }
    Ok(answer)
}

async fn check_once(
    client: &Client,
    reference: &str,
    credentials: Option<DockerCredentials>,
) -> Result<ImageAvailability, Error> {
    let reference = image::with_default_tag(reference);
    answer_of(client.inspect_registry_image(&reference, credentials.clone()).await.map(drop), credentials)
}

fn answer_of(
    response: Result<(), DockerError>,
    credentials: Option<DockerCredentials>,
) -> Result<ImageAvailability, Error> {
    let mask = secrets::of_login(credentials);
    match response {
        // Bollard parses only the body of a success, so the manifest exists even if its description is unreadable.
        Ok(()) | Err(DockerError::JsonDataError { .. }) => {
            Ok(ImageAvailability { verdict: Verdict::Available.into(), ..Default::default() })
        }
        Err(DockerError::DockerResponseServerError { message, .. }) => Ok(ImageAvailability {
            verdict: verdict_of(&message).into(),
            reason: mask.apply(&message).trim().replace('\n', " "),
            is_denied: has_code(&message, &DENIALS),
            is_on_host: false,
        }),
        Err(error) => Err(secrets::masked(to_runtime_error(error), &mask)),
    }
}

fn has_code(message: &str, codes: &[&str]) -> bool {
    message.split([':', '\n']).any(|part| codes.contains(&part.trim()))
}

fn verdict_of(message: &str) -> Verdict {
    if has_code(message, &ABSENCES) || has_code(message, &DENIALS) {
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
