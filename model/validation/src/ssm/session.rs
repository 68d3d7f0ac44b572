//! Validates `StartSession`: resolves the target container and the kind of session.
//!
//! Only the standard Systems Manager documents for shells, port forwarding and SSH are supported.

use std::collections::BTreeMap;

use berth_proto::ssm::v1 as pb;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::ClusterName;

use crate::ecs::execute_command::{self, ExecTarget, OptIn};

/// The kind of session that a `StartSession` request opens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionKind {
    /// Runs this command line in a terminal.
    Command(Vec<String>),
    /// Forwards TCP connections.
    Port {
        /// The destination host, dialled from the container. Empty means the container itself.
        host: String,
        /// The destination port.
        port: u16,
        /// The document parameters that describe the client's local end, such as `localPortNumber`.
        local: BTreeMap<String, String>,
        /// Whether the session carries only one connection, as for SSH.
        is_single: bool,
    },
}

/// The prefix of a session target that refers to an ECS container.
const PREFIX: &str = "ecs:";
/// The command that a session runs by default. Source: the Systems Manager agent.
const SHELL: &str = "sh";
/// The default port of the `AWS-StartSSHSession` document.
const SSH_PORT: &str = "22";
/// The document parameters that describe the client's local end of a forwarded port.
const LOCAL: [&str; 3] = ["localPortNumber", "localUnixSocket", "localConnectionType"];

/// Validates `StartSession`. Returns the cluster, the target container and the kind of session.
pub fn start(
    request: &pb::StartSessionRequest,
    view: &State,
) -> Result<(ClusterName, ExecTarget, SessionKind), ApiError> {
    let wanted = session_kind(request)?;
    let (cluster, place) = resolve_target(request.target(), view)?;
    Ok((cluster, place, wanted))
}

/// Parses `ecs:CLUSTER_TASK_RUNTIMEID` into the runtime id, task id and cluster name. Splits from the right, because
/// cluster names may contain underscores and ids cannot.
pub fn target(text: &str) -> Option<(&str, &str, &str)> {
    let mut parts = text.strip_prefix(PREFIX)?.rsplitn(3, '_');
    Some((parts.next()?, parts.next()?, parts.next()?))
}

fn resolve_target(text: &str, view: &State) -> Result<(ClusterName, ExecTarget), ApiError> {
    let missing = || ApiError::new(Exception::TargetNotConnected, format!("{text} is not connected."));
    let (runtime_id, task, cluster) = target(text).ok_or_else(missing)?;
    let id = task.parse().map_err(|_| missing())?;
    let known = view.task(id).filter(|known| known.cluster.as_str() == cluster).ok_or_else(missing)?;
    let mut seen = known.observed.containers.iter();
    let container = seen.find(|seen| !runtime_id.is_empty() && seen.runtime_id == runtime_id);
    let container = container.ok_or_else(missing)?.name.clone();
    let place = execute_command::find_target(Some(cluster), task, Some(&container), OptIn::Required, view)?;
    Ok((known.cluster.clone(), place))
}

fn session_kind(request: &pb::StartSessionRequest) -> Result<SessionKind, ApiError> {
    match request.document_name() {
        "" | "SSM-SessionManagerRunShell" => Ok(SessionKind::Command(vec![SHELL.to_owned()])),
        "AWS-StartPortForwardingSession" => port(request, "", None),
        "AWS-StartPortForwardingSessionToRemoteHost" => {
            let host = parameter(request, "host")?.ok_or_else(|| missing_parameter("host"))?;
            port(request, host, None)
        }
        "AWS-StartSSHSession" => match port(request, "", Some(SSH_PORT))? {
            SessionKind::Port { host, port, local, .. } => {
                Ok(SessionKind::Port { host, port, local, is_single: true })
            }
            command @ SessionKind::Command(_) => Ok(command),
        },
        name => Err(invalid(format!("Document with name {name} does not exist."))),
    }
}

fn port(
    request: &pb::StartSessionRequest,
    host: &str,
    otherwise: Option<&str>,
) -> Result<SessionKind, ApiError> {
    let text =
        parameter(request, "portNumber")?.or(otherwise).ok_or_else(|| missing_parameter("portNumber"))?;
    let port = text.parse().ok().filter(|port| *port > 0);
    let port =
        port.ok_or_else(|| invalid(format!("portNumber must be a number from 1 to 65535, not {text}.")))?;
    let mut local = BTreeMap::new();
    for name in LOCAL {
        if let Some(value) = parameter(request, name)? {
            local.insert(name.to_owned(), value.to_owned());
        }
    }
    Ok(SessionKind::Port { host: host.to_owned(), port, local, is_single: false })
}

/// Returns the value of a document parameter, or `None` if it is absent. Several values are an error.
fn parameter<'a>(request: &'a pb::StartSessionRequest, name: &str) -> Result<Option<&'a str>, ApiError> {
    match request.parameters.get(name).map(|values| values.values.as_slice()) {
        None | Some([]) => Ok(None),
        Some([value]) => Ok(Some(value)),
        Some(_) => Err(invalid(format!("{name} must have exactly one value."))),
    }
}

fn missing_parameter(name: &str) -> ApiError {
    invalid(format!("The document needs a value for {name}."))
}

fn invalid(text: impl Into<String>) -> ApiError {
    ApiError::new(Exception::Validation, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Document parameters: each name with its values.
    type Parameters<'a> = &'a [(&'a str, &'a [&'a str])];

    fn request(document: &str, parameters: Parameters<'_>) -> pb::StartSessionRequest {
        let values = |given: &[&str]| pb::ParameterValues {
            values: given.iter().map(|value| (*value).to_owned()).collect(),
        };
        pb::StartSessionRequest {
            document_name: Some(document.to_owned()),
            parameters: parameters.iter().map(|(name, given)| ((*name).to_owned(), values(given))).collect(),
            ..Default::default()
        }
    }

    fn text(document: &str, parameters: Parameters<'_>) -> String {
        session_kind(&request(document, parameters))
            .map_or_else(|error| error.message, |wanted| format!("{wanted:?}"))
    }

    #[test]
    fn document_determines_the_kind_of_session() {
        let forward = "AWS-StartPortForwardingSession";
        let remote = "AWS-StartPortForwardingSessionToRemoteHost";
        let port: (&str, &[&str]) = ("portNumber", &["80"]);
        let rows: [(&str, Parameters<'_>, &str); 9] = [
            ("", &[], r#"Command(["sh"])"#),
            (
                forward,
                &[port, ("localPortNumber", &["0"])],
                r#"Port { host: "", port: 80, local: {"localPortNumber": "0"}, is_single: false }"#,
            ),
            (
                remote,
                &[port, ("host", &["db.internal"])],
                r#"Port { host: "db.internal", port: 80, local: {}, is_single: false }"#,
            ),
            ("AWS-StartSSHSession", &[], r#"Port { host: "", port: 22, local: {}, is_single: true }"#),
            (remote, &[port], "The document needs a value for host."),
            (forward, &[], "The document needs a value for portNumber."),
            (forward, &[("portNumber", &["0"])], "portNumber must be a number from 1 to 65535, not 0."),
            (forward, &[("portNumber", &["80", "81"])], "portNumber must have exactly one value."),
            ("AWS-RunShellScript", &[], "Document with name AWS-RunShellScript does not exist."),
        ];
        for (document, parameters, expected) in rows {
            assert_eq!(text(document, parameters), expected, "{document}");
        }
    }
}
