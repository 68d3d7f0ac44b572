//! Sends one minute's data points of all metrics, using the Prometheus remote write protocol.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use berth_process::telemetry::chain;
use http::{Request, StatusCode, Uri, header};
use percent_encoding::percent_decode_str;

use super::exposition::{self, FAMILY, STATISTICS};
use super::{MetricStore, time};
use crate::limits::WEBHOOK_TIMEOUT;
use crate::store::prometheus::{Label, NAME, Sample, Series, WriteRequest};
use crate::web;

/// The maximum number of series in one remote write request.
const SERIES_PER_REQUEST: usize = 2_000;

/// Sends one minute of all metrics to the remote write endpoint `url`. An error is retryable, and includes the minimum
/// delay that the server requested.
pub(crate) async fn send(
    store: &MetricStore,
    web: &web::Client,
    url: &str,
    minute: u32,
) -> Result<(), (String, Duration)> {
    let series: Vec<Series> = series(store, minute);
    let at_once = |error| (error, Duration::ZERO);
    for series in series.chunks(SERIES_PER_REQUEST) {
        let request = request(url, &WriteRequest { series: series.to_vec() }).map_err(at_once)?;
        let response = web.send(request, web::Body::Read, WEBHOOK_TIMEOUT).await;
        let response = response.map_err(|error| at_once(chain(&error).to_string()))?;
        let (status, said) = (response.status(), String::from_utf8_lossy(response.body()).into_owned());
        if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
            return Err((
                format!("{status}: {}", said.trim()),
                web::retry_after(&response).unwrap_or_default(),
            ));
        }
        if !status.is_success() {
            // Do not retry: the server would reject the same request again.
            tracing::warn!(
                %status,
                said = said.trim(),
                "the --remote-write endpoint rejected a minute of metrics"
            );
            return Ok(());
        }
    }
    Ok(())
}

/// Returns one series per metric and statistic for `minute`, timestamped with the start of that minute.
fn series(store: &MetricStore, minute: u32) -> Vec<Series> {
    let at_ms = time(minute).unix_ms();
    let mut all = Vec::new();
    for (key, stats) in store.latest(minute, minute + 1) {
        for statistic in STATISTICS {
            let own = [(NAME, FAMILY.to_owned()), ("statistic", statistic.to_string())];
            let own = own.map(|(name, value)| (name.to_owned(), value));
            let labels =
                exposition::labels(&key).into_iter().chain(own).filter(|(_, value)| !value.is_empty());
            let mut labels: Vec<Label> = labels.map(|(name, value)| Label { name, value }).collect();
            labels.sort();
            all.push(Series { labels, samples: vec![Sample { value: stats.get(statistic), at_ms }] });
        }
    }
    all
}

/// Builds a remote write request. Credentials in `url` move to the `Authorization` header, so that they appear in no
/// error message.
fn request(url: &str, message: &WriteRequest) -> Result<Request<bytes::Bytes>, String> {
    let uri: Uri = url.parse().map_err(|error| format!("invalid URL: {error}"))?;
    let authority = uri.authority().map(ToString::to_string).unwrap_or_default();
    let (user, url) = match authority.rsplit_once('@') {
        Some((user, host)) => (Some(user), url.replacen(&authority, host, 1)),
        None => (None, url.to_owned()),
    };
    let mut request = Request::post(url)
        .header(header::CONTENT_TYPE, "application/x-protobuf")
        .header(header::CONTENT_ENCODING, "snappy")
        .header("x-prometheus-remote-write-version", "0.1.0");
    if let Some(user) = user {
        let mut credentials: Vec<u8> = percent_decode_str(user).collect();
        if !user.contains(':') {
            credentials.push(b':');
        }
        request = request.header(header::AUTHORIZATION, format!("Basic {}", STANDARD.encode(credentials)));
    }
    request.body(message.pack().into()).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_in_the_url_move_to_the_authorization_header() {
        let message = WriteRequest { series: Vec::new() };
        let sent = request("https://me:secret@prometheus.example:9090/api/v1/write", &message).unwrap();
        assert_eq!(sent.uri(), "https://prometheus.example:9090/api/v1/write");
        assert_eq!(sent.headers()[header::AUTHORIZATION], "Basic bWU6c2VjcmV0");
        assert!(request("http://p/api/v1/write", &message).unwrap().headers().get("authorization").is_none());
    }

    #[test]
    fn credentials_in_the_url_are_percent_decoded() {
        for (given, meant) in [("m%40e:a%2Fb%40c+", "m@e:a/b@c+"), ("token", "token:")] {
            let sent =
                request(&format!("http://{given}@p/write"), &WriteRequest { series: Vec::new() }).unwrap();
            assert_eq!(sent.headers()[header::AUTHORIZATION], format!("Basic {}", STANDARD.encode(meant)));
        }
    }
}
