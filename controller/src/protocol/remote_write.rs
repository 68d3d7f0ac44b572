//! The Prometheus remote write endpoint. Samples are stored through PutMetricData, in the namespace `Prometheus`.
//!
//! A sender authenticates with SigV4, or with an access key as basic auth. A sender drops a batch that gets 400, so the
//! valid samples are stored first, and the response reports the first invalid one.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use berth_proto::cloudwatch::v1::{Dimension, MetricDatum, PutMetricDataRequest};
use http::{HeaderMap, StatusCode, header};
use prost::Message as _;
use prost_types::Timestamp;
use subtle::ConstantTimeEq as _;
use tracing::debug;

use super::fault::Fault;
use super::sigv4::SignatureError;
use super::{Endpoint, body, call, credential_fault, target};
use crate::api::auth::Principal;
use crate::api::edge::RequestId;
use crate::api::error;
use crate::config::region::SelectedRegion;
use crate::limits::{REMOTE_WRITE_BYTES, REQUEST_BYTES};
use crate::store::prometheus::{NAME, NAMESPACE, Series, WriteRequest};

/// The conventional URL path of Prometheus remote write.
pub(super) const PATH: &str = "/api/v1/write";
/// The maximum number of labels of a series. Source of this limit and the length limits below: CloudWatch API,
/// `Dimensions`, `MetricName`, `DimensionName` and `DimensionValue`.
const LABELS: usize = 30;
const NAME_LENGTH: usize = 255;
const VALUE_LENGTH: usize = 1_024;
/// The size of a label or a sample in memory, excluding its text. It is also an upper bound for the overhead on the
/// wire.
const OVERHEAD_BYTES: usize = 64;
/// The maximum number of samples in one PutMetricData call. Source: CloudWatch API, `PutMetricData`.
const SAMPLES_PER_CALL: usize = 1_000;
const OPERATION: &str = "GraniteServiceVersion20100801.PutMetricData";

/// Serves a remote write request. A status below 500 tells the sender not to resend the samples.
pub(super) async fn write(State(endpoint): State<Arc<Endpoint>>, request: Request) -> Response {
    let id = RequestId::new(endpoint.entropy.u128());
    let content = header(request.headers(), header::CONTENT_TYPE.as_str());
    if content.contains("write.v2") {
        let said = "Remote write 2.0 is not supported: use 1.0.";
        return (StatusCode::UNSUPPORTED_MEDIA_TYPE, said).into_response();
    }
    let claim = super::audit::Claim::of(request.headers());
    match endpoint.store_samples(request, &id).await {
        Ok(()) => StatusCode::NO_CONTENT.into_response(),
        Err(fault) => {
            debug!(request_id = %id, exception = fault.name, error = fault.message, "samples were rejected");
            claim.report(&endpoint.trail, &fault, &id);
            let status = match fault.name.as_str() {
                error::THROTTLING => StatusCode::TOO_MANY_REQUESTS,
                _ => fault.status(),
            };
            (status, fault.message).into_response()
        }
    }
}

// === impl Endpoint ===

impl Endpoint {
    async fn store_samples(&self, request: Request, id: &RequestId) -> Result<(), Fault> {
        let (request, body) = request.into_parts();
        let headers = &request.headers;
        let known = match header(headers, header::AUTHORIZATION.as_str()).strip_prefix("Basic ") {
            Some(given) => self.authenticate_basic(given).map(|principal| (principal, None)),
            None => self
                .resolve_credential(headers)
                .await
                .map(|(signed, held)| (held.principal, Some((signed, held.secret)))),
        };
        let (principal, signed) = match known {
            Ok(known) => known,
            Err(fault) => {
                body::discard(body).await;
                return Err(fault);
            }
        };
        let principal = principal.with_origin(&request.extensions).with_headers(&request.headers);
        let sent = self.body_budget.collect(body).await?;
        let mut region = SelectedRegion::default();
        if let Some((signed, secret)) = signed {
            signed.verify(&request, &sent.bytes, &secret, self.clock.unix_ms())?;
            let unknown =
                || SignatureError::Invalid("Credential should be scoped to a valid region.".to_owned());
            region = self.regions.choose(signed.region).ok_or_else(unknown)?;
        }
        let written = WriteRequest::unpack(&sent.bytes, REQUEST_BYTES)
            .map_err(|error| Fault::malformed(format!("The samples cannot be read: {error}.")))?;
        let operation = target::of_target(OPERATION).and_then(|(service, name)| service.operation(name));
        let operation = operation.expect("PutMetricData is in the schema");
        let (batches, mut rejected) = batches(&written)?;
        for metric_data in batches {
            let request = PutMetricDataRequest {
                namespace: Some(NAMESPACE.to_owned()),
                metric_data,
                keep_valid: Some(true),
                ..PutMetricDataRequest::default()
            };
            let caller =
                (Some(principal.clone()), region.clone(), id.clone(), self.websocket_base_url(headers));
            match call::call(&self.routes, operation, &request.encode_to_vec(), caller, headers).await {
                Ok(_) => {}
                Err(fault) if matches!(fault.name.as_str(), error::INVALID_METRIC | error::METRIC_LIMIT) => {
                    rejected = rejected.or(Some(fault));
                }
                Err(fault) => return Err(fault),
            }
        }
        rejected.map_or(Ok(()), Err)
    }

    /// Authenticates basic auth credentials: the user name is an access key id, and the password is its secret.
    fn authenticate_basic(&self, given: &str) -> Result<Principal, Fault> {
        let text = STANDARD.decode(given.trim()).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        let (id, secret) =
            text.as_deref().and_then(|text| text.split_once(':')).ok_or(SignatureError::Unrecognized)?;
        let held =
            self.authenticator.credentials(id, None, self.clock.unix_ms()).map_err(credential_fault)?;
        let is_right: bool = held.secret.as_bytes().ct_eq(secret.as_bytes()).into();
        if is_right { Ok(held.principal) } else { Err(SignatureError::Unrecognized.into()) }
    }
}

fn header<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Splits the samples into batches that fit one PutMetricData call each. Also returns the error of the first series
/// that was skipped.
fn batches(written: &WriteRequest) -> Result<(Vec<Vec<MetricDatum>>, Option<Fault>), Fault> {
    let (mut batches, mut batch, mut rejected) = (Vec::new(), Vec::new(), None);
    let (mut batch_bytes, mut total_bytes) = (0, 0);
    for series in &written.series {
        let metric = match metric(series) {
            Ok(metric) => metric,
            Err(fault) => {
                rejected = rejected.or(Some(fault));
                continue;
            }
        };
        let bytes = metric.encoded_len() + OVERHEAD_BYTES * (1 + metric.dimensions.len());
        // NaN marks the end of a series.
        for sample in series.samples.iter().filter(|sample| sample.value.is_finite()) {
            if batch.len() == SAMPLES_PER_CALL || batch_bytes > REQUEST_BYTES / 2 {
                batches.push(std::mem::take(&mut batch));
                batch_bytes = 0;
            }
            batch_bytes += bytes;
            total_bytes += bytes;
            if total_bytes > REMOTE_WRITE_BYTES {
                return Err(Fault::too_large(REMOTE_WRITE_BYTES));
            }
            let timestamp = Some(Timestamp { seconds: sample.at_ms.div_euclid(1_000), nanos: 0 });
            batch.push(MetricDatum { timestamp, value: Some(sample.value), ..metric.clone() });
        }
    }
    batches.extend((!batch.is_empty()).then_some(batch));
    Ok((batches, rejected))
}

/// Converts a series to a metric name and dimensions. Returns an error if they exceed CloudWatch's limits.
fn metric(series: &Series) -> Result<MetricDatum, Fault> {
    let name = series.labels.iter().find(|label| label.name == NAME).map_or("", |label| &label.value);
    let too_large = || {
        let message = format!(
            "The series {name:.100} was not stored: the limits are {LABELS} labels, {NAME_LENGTH} characters in a name \
             and {VALUE_LENGTH} in a value. Valid series were stored."
        );
        Fault::new(error::INVALID_METRIC, message)
    };
    let text = |text: &str, limit: usize| {
        Some(escaped(text)).filter(|text| text.chars().count() <= limit).ok_or_else(too_large)
    };
    let mut dimensions = Vec::new();
    for label in series.labels.iter().filter(|label| label.name != NAME && !label.value.is_empty()) {
        if dimensions.len() == LABELS {
            return Err(too_large());
        }
        dimensions.push(Dimension {
            name: Some(text(&label.name, NAME_LENGTH)?),
            value: Some(text(&label.value, VALUE_LENGTH)?),
        });
    }
    Ok(MetricDatum { metric_name: Some(text(name, NAME_LENGTH)?), dimensions, ..MetricDatum::default() })
}

/// Escapes control characters, which Prometheus allows and CloudWatch does not. For example, a newline becomes `\n`.
fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for char in text.chars() {
        if char.is_control() {
            escaped.extend(char.escape_default());
        } else {
            escaped.push(char);
        }
    }
    escaped
}
