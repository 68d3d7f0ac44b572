//! Pins the Docker API version. The client library negotiates a version but omits it from requests, so each Docker
//! daemon would otherwise respond in its own default version.

use axum::http::Uri;
use axum::http::uri::PathAndQuery;
use bollard::{BollardRequest, ClientVersion, Docker};

/// Returns a client that puts the negotiated API version into every request path.
pub(super) fn pin(client: Docker) -> Docker {
    let version = client.client_version();
    client.with_request_modifier(move |mut request: BollardRequest| {
        if let Some(uri) = versioned(request.uri(), version) {
            *request.uri_mut() = uri;
        }
        request
    })
}

fn versioned(uri: &Uri, version: ClientVersion) -> Option<Uri> {
    let requested = uri.path_and_query()?.as_str();
    let prefix = format!("/v{}.{}", version.major_version, version.minor_version);
    if requested.starts_with(&prefix) {
        return None;
    }
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(PathAndQuery::try_from(format!("{prefix}{requested}")).ok()?);
    Uri::from_parts(parts).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_prefix_is_added_only_once() {
        let version = ClientVersion { major_version: 1, minor_version: 41 };
        let uri: Uri = "unix://2f72756e/containers/json?all=true".parse().unwrap();
        let reported = versioned(&uri, version).unwrap();
        assert_eq!(reported.to_string(), "unix://2f72756e/v1.41/containers/json?all=true");
        assert_eq!(versioned(&reported, version), None);
    }
}
