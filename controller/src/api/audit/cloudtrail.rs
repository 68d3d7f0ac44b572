//! The format of an audit record. Source: CloudTrail user guide, "CloudTrail record contents".
//!
//! Every write has a record, so these types borrow their text and are serialised without a JSON tree in between.

use std::net::IpAddr;

use serde::Serialize;
use serde_json::Value;

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Record<'a> {
    #[serde(skip_serializing_if = "Value::is_null")]
    pub(super) additional_event_data: Value,
    pub(super) aws_region: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) error_code: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) error_message: Option<&'a str>,
    pub(super) event_category: &'static str,
    #[serde(rename = "eventID")]
    pub(super) event_id: &'a str,
    pub(super) event_name: &'static str,
    pub(super) event_source: String,
    pub(super) event_time: String,
    pub(super) event_type: &'static str,
    pub(super) event_version: &'static str,
    pub(super) management_event: bool,
    pub(super) read_only: bool,
    pub(super) recipient_account_id: &'a str,
    #[serde(rename = "requestID")]
    pub(super) request_id: Option<&'a str>,
    pub(super) request_parameters: Value,
    pub(super) resources: Value,
    pub(super) response_elements: Value,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) service_event_details: Option<&'a Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) session_credential_from_console: Option<&'static str>,
    #[serde(rename = "sourceIPAddress")]
    pub(super) source_ip_address: Option<IpAddr>,
    pub(super) user_agent: Option<&'a str>,
    pub(super) user_identity: Identity<'a>,
}

/// Who has made a call.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Identity<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) access_key_id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) account_id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) arn: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) credential_id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) invoked_by: Option<&'static str>,
    #[serde(skip_serializing_if = "Value::is_null")]
    pub(super) on_behalf_of: Value,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) principal_id: Option<String>,
    #[serde(skip_serializing_if = "Value::is_null")]
    pub(super) session_context: Value,
    #[serde(rename = "type")]
    pub(super) kind: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) user_name: Option<String>,
}
