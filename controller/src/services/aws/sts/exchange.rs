//! Exchanges a token of a task role for the credentials of the AWS role that it names.
//!
//! The token goes only to the STS endpoint that an administrator has set, and appears in no error.

use std::collections::BTreeMap;

use aws_smithy_types::DateTime;
use aws_smithy_types::date_time::Format;
use berth_process::telemetry::chain;
use berth_proto::agent::v1::GetTaskCredentialsResponse;
use berth_proto::sts::v1::GetWebIdentityTokenRequest;
use berth_state::state::Installation;
use berth_types::core::error::ApiError;
use berth_types::core::time::Timestamp;
use berth_types::iam::Role;
use berth_types::iam::federation::{AUDIENCE, Algorithm, AwsRole};
use berth_validation::iam::federation::{self as validate, Subject};
use bytes::Bytes;
use http::{Request, Response, header};
use serde::Deserialize;

use super::signing;
use crate::api::authorization::trusts_service;
use crate::api::handlers::Shared;
use crate::limits::STS_TIMEOUT;
use crate::web::Body;

const TASKS: &str = "ecs-tasks.amazonaws.com";
/// How much of an error from STS is passed on.
const MESSAGE_CHARS: usize = 500;

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct StsResponse {
    assume_role_with_web_identity_result: Option<StsResult>,
    error: Option<StsError>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct StsResult {
    credentials: Credentials,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Credentials {
    access_key_id: String,
    secret_access_key: String,
    session_token: String,
    expiration: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct StsError {
    code: String,
    #[serde(default)]
    message: String,
}

/// Returns AWS's credentials for the task `task_arn` of `role`. As on ECS, the session is named after the task's id.
pub(crate) async fn assume(
    shared: &Shared,
    (role, target): (&Role, AwsRole<'_>),
    task_arn: &str,
    view: &Installation,
) -> Result<GetTaskCredentialsResponse, ApiError> {
    let failed = |cause: &str| {
        ApiError::client(format!("The role {} cannot assume {}: {cause}", role.name, target.arn))
    };
    if !trusts_service(role, TASKS, task_arn, view, shared.now()) {
        return Err(failed(&format!("its own trust policy does not allow {TASKS}.")));
    }
    let token = token(shared, role, task_arn, view).await.map_err(|error| failed(&error.message))?;
    let endpoint = view.federation().map(|it| it.sts_endpoint.as_str()).filter(|url| !url.is_empty());
    let endpoint = endpoint
        .ok_or_else(|| failed("no STS endpoint is set. Run `berth federation enable --sts-endpoint URL`."))?;
    let session = task_arn.rsplit('/').next().unwrap_or_default();
    let request = request(endpoint, &target, session, &token).map_err(|error| failed(&error.to_string()))?;
    let response = shared.parts.web.send(request, Body::Read, STS_TIMEOUT).await;
    let response = response.map_err(|error| failed(&format!("{endpoint}: {}", chain(&error))))?;
    read(&response, &target, shared.host_now()).map_err(|cause| {
        let cause = cause.replace(&token, "***");
        let cause: String = cause.chars().filter(|char| !char.is_control()).take(MESSAGE_CHARS).collect();
        failed(&format!("{endpoint} responded with {cause}"))
    })
}

async fn token(
    shared: &Shared,
    role: &Role,
    task_arn: &str,
    view: &Installation,
) -> Result<String, ApiError> {
    let request = GetWebIdentityTokenRequest {
        audience: vec![AUDIENCE.to_owned()],
        signing_algorithm: Some(Algorithm::Rs256.name().to_owned()),
        ..Default::default()
    };
    let region = task_arn.split(':').nth(3).unwrap_or_default().to_owned();
    // AWS ignores the role's tags, and many of them would make the token too large.
    let subject = Subject { arn: view.role_arn(role), tags: BTreeMap::new(), region, until: None };
    let token = validate::token(&request, &subject, view, (shared.host_now(), shared.parts.entropy.u128()))?;
    signing::sign(shared, &token).await
}

fn request(endpoint: &str, target: &AwsRole<'_>, session: &str, token: &str) -> http::Result<Request<Bytes>> {
    let form = form_urlencoded::Serializer::new(String::new())
        .append_pair("Action", "AssumeRoleWithWebIdentity")
        .append_pair("Version", "2011-06-15")
        .append_pair("RoleArn", target.arn)
        .append_pair("RoleSessionName", session)
        .append_pair("DurationSeconds", &target.session_s.to_string())
        .append_pair("WebIdentityToken", token)
        .finish();
    Request::post(format!("{endpoint}/"))
        .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
        .body(form.into())
}

/// Returns the credentials in a response of STS, or what it has instead.
fn read(
    response: &Response<Bytes>,
    target: &AwsRole<'_>,
    now: Timestamp,
) -> Result<GetTaskCredentialsResponse, String> {
    // The parser's errors are dropped, because they can quote credentials.
    let body: StsResponse = quick_xml::de::from_reader(&response.body()[..]).unwrap_or_default();
    if let Some(StsError { code, message }) = body.error {
        return Err(format!("{code}: {message}"));
    }
    let result = body.assume_role_with_web_identity_result.filter(|_| response.status().is_success());
    let credentials = result.ok_or_else(|| format!("{} and no credentials.", response.status()))?.credentials;
    let until = DateTime::from_str(credentials.expiration.trim(), Format::DateTimeWithOffset).ok();
    let until = until
        .and_then(|until| until.to_millis().ok())
        .map(Timestamp::from_unix_ms)
        .filter(|until| *until > now);
    let until = until.ok_or("credentials that do not expire in the future. Check the controller's clock.")?;
    Ok(GetTaskCredentialsResponse {
        role_arn: target.arn.to_owned(),
        access_key_id: credentials.access_key_id.trim().to_owned(),
        secret_access_key: credentials.secret_access_key.trim().to_owned(),
        session_token: credentials.session_token.trim().to_owned(),
        expiration: Some(until.to_message()),
        renew_before_seconds: target.session_s / 2,
    })
}
