//! The JSON payloads of a Session Manager data channel.

use serde::{Deserialize, Serialize};

use super::message::{Kind, Message};
use crate::api::auth::grant::GrantedPort;
use crate::api::edge::RequestId;

/// The client's first message, with the token that authorises it for the session.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Opening {
    pub(super) token_value: String,
}

/// The acknowledgement of one received message.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Acknowledgement {
    acknowledged_message_type: String,
    acknowledged_message_id: String,
    pub(super) acknowledged_message_sequence_number: i64,
    is_sequential_message: bool,
}

/// The first message to the client, which requests a session type.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct HandshakeRequest {
    agent_version: &'static str,
    requested_client_actions: Vec<RequestedAction>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct RequestedAction {
    action_type: &'static str,
    action_parameters: SessionType,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct SessionType {
    session_type: &'static str,
    properties: serde_json::Value,
}

/// The client's reply to the handshake request, with the result of each requested action.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct HandshakeResponse {
    #[serde(default)]
    processed_client_actions: Vec<ProcessedAction>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ProcessedAction {
    action_status: i64,
    #[serde(default)]
    error: Option<String>,
}

/// The message to the client that ends the handshake.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct HandshakeComplete {
    /// The duration of the handshake, in nanoseconds.
    handshake_time_to_complete: u64,
    customer_message: &'static str,
}

/// The size of the client's terminal.
#[derive(Debug, Deserialize)]
pub(super) struct Size {
    pub(super) cols: u32,
    pub(super) rows: u32,
}

/// The message that notifies the client that the session has ended.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Closed<'a> {
    pub(super) message_id: String,
    pub(super) created_date: String,
    pub(super) destination_id: &'a str,
    pub(super) session_id: &'a str,
    pub(super) message_type: &'static str,
    pub(super) schema_version: u32,
    /// The reason why the session ended. Empty after a normal end.
    pub(super) output: &'a str,
}

/// The SSM Agent version that is reported for terminals. If a later SSM Agent version were reported, clients would
/// expect features that Berth does not implement.
const AGENT_VERSION: &str = "3.0.0.0";

/// The SSM Agent version that is reported for port forwarding. From this version on, clients multiplex connections over
/// one channel, and leave keep-alives to the channel. Source: session-manager-plugin, `config.go`.
const PORT_AGENT_VERSION: &str = "3.1.1600.0";

/// The session type for an interactive command.
const TERMINAL: &str = "InteractiveCommands";
/// The session type for port forwarding.
const PORT: &str = "Port";
/// The `type` property that makes the client listen on a local port and forward its connections.
const FORWARDING: &str = "LocalPortForwarding";

/// The `ActionStatus` with which the client reports a successful action.
const DONE: i64 = 1;

// === impl Acknowledgement ===

impl Acknowledgement {
    /// Creates the acknowledgement of `message`.
    pub(super) fn of(message: &Message) -> Self {
        Self {
            acknowledged_message_type: message.kind.name().to_owned(),
            acknowledged_message_id: RequestId::new(message.id).to_string(),
            acknowledged_message_sequence_number: message.sequence,
            is_sequential_message: matches!(message.kind, Kind::Input | Kind::Output),
        }
    }
}

// === impl HandshakeRequest ===

impl HandshakeRequest {
    /// Creates the handshake request for an interactive terminal.
    pub(super) fn terminal() -> Self {
        let action_parameters = SessionType { session_type: TERMINAL, properties: serde_json::Value::Null };
        Self::for_session_type(AGENT_VERSION, action_parameters)
    }

    /// Creates the handshake request for port forwarding. The client forwards either the connections to a local port,
    /// or its standard input and output as a single connection.
    pub(super) fn port(granted: &GrantedPort) -> Self {
        let mut properties: serde_json::Map<String, serde_json::Value> =
            granted.local.iter().map(|(name, value)| (name.clone(), value.as_str().into())).collect();
        properties.insert("portNumber".to_owned(), granted.port.to_string().into());
        if !granted.is_single {
            properties.insert("type".to_owned(), FORWARDING.into());
        }
        let action_parameters = SessionType { session_type: PORT, properties: properties.into() };
        Self::for_session_type(PORT_AGENT_VERSION, action_parameters)
    }

    fn for_session_type(agent_version: &'static str, action_parameters: SessionType) -> Self {
        let action = RequestedAction { action_type: "SessionType", action_parameters };
        Self { agent_version, requested_client_actions: vec![action] }
    }
}

// === impl HandshakeResponse ===

impl HandshakeResponse {
    /// Returns the error of the first action that the client failed to perform, if any.
    pub(super) fn failure(&self) -> Option<&str> {
        let failed = self.processed_client_actions.iter().find(|action| action.action_status != DONE)?;
        Some(failed.error.as_deref().filter(|error| !error.is_empty()).unwrap_or("no reason given"))
    }
}

// === impl HandshakeComplete ===

impl HandshakeComplete {
    /// Creates the message for a handshake that took `elapsed`.
    pub(super) fn after(elapsed: std::time::Duration) -> Self {
        let nanoseconds = u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX);
        Self { handshake_time_to_complete: nanoseconds, customer_message: "" }
    }
}

/// Serialises a payload as JSON. The payload types of this module cannot fail to serialise.
pub(super) fn json(content: &impl Serialize) -> bytes::Bytes {
    serde_json::to_vec(content).expect("the payload is always serialisable as JSON").into()
}
