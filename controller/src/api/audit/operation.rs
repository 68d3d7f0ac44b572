//! Classifies which API operations are audit events. If no rule here matches an operation, it is recorded as a change.

use std::collections::HashMap;
use std::sync::LazyLock;

use berth_proto::schema::{Kind as FieldKind, METHODS, Message, Method};

/// An API operation from the protobuf schema.
#[derive(Debug)]
pub(super) struct Operation {
    /// The short name of the operation's protobuf package, such as `ecs`.
    pub(super) package: &'static str,
    pub(super) name: &'static str,
    pub(super) input: &'static Message,
    pub(super) output: &'static Message,
    /// Whether the operation's response is a stream.
    pub(super) is_stream: bool,
    pub(super) kind: Kind,
}

/// Determines when a call of an operation is an audit event. A denied call is always an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A call that changes something. It is always recorded in the audit trail.
    Change,
    /// A read of a secret, which is always recorded as a read-only event.
    SecretRead,
    /// A read of an SSM parameter, which is audited only if the request sets `with_decryption`.
    ParameterRead,
    /// A call that is recorded as a change only if its request sets this field.
    ChangeWith(&'static str),
    /// A read, which is not recorded as an event.
    Read,
    /// Routine traffic that is neither recorded nor inspected: logs, metrics, and the calls of agents, proxies and
    /// controllers.
    Routine,
}

/// The name prefixes of read operations, as AWS uses them.
const READ_VERBS: [&str; 5] = ["BatchGet", "Describe", "Get", "List", "Simulate"];

/// The protobuf packages that do not mirror an AWS service.
const OWN_PACKAGES: [&str; 12] = [
    "admin",
    "agent",
    "audit",
    "backup",
    "blob",
    "capacity",
    "host",
    "jobs",
    "peer",
    "scheduler",
    "traffic",
    "volume",
];

static OPERATIONS: LazyLock<HashMap<&str, Operation>> =
    LazyLock::new(|| METHODS.iter().map(|method| (method.path, Operation::of(method))).collect());

/// Returns the operation with the gRPC path `/package.Service/Method`.
pub(super) fn by_path(path: &str) -> Option<&'static Operation> {
    OPERATIONS.get(path)
}

/// Returns all operations in the schema.
pub(super) fn all() -> impl Iterator<Item = &'static Operation> {
    OPERATIONS.values()
}

/// Returns the CloudTrail `eventSource` of a package such as `ecs`.
pub(crate) fn event_source(package: &str) -> String {
    if package.is_empty() || OWN_PACKAGES.contains(&package) {
        return "berth".to_owned();
    }
    // The `eventSource` of an AWS service is based on its SigV4 signing name. For most protobuf packages, that name
    // equals the package name.
    let service = match package {
        "asg" => "autoscaling",
        "autoscaling" => "application-autoscaling",
        "cloudwatch" => "monitoring",
        "discovery" => "servicediscovery",
        "schedules" => "scheduler",
        "classic" | "elb" => "elasticloadbalancing",
        _ => package,
    };
    format!("{service}.amazonaws.com")
}

fn has_secret(message: &Message, visited: &mut Vec<&'static str>) -> bool {
    if visited.contains(&message.full_name) {
        return false;
    }
    visited.push(message.full_name);
    message.fields.iter().any(|field| {
        field.is_secret() || matches!(field.kind, FieldKind::Message(inner) if has_secret(inner, visited))
    })
}

// === impl Operation ===

impl Operation {
    fn of(method: &Method) -> Self {
        let (package, name) = (method.short_package(), method.name);
        let has_verb =
            |verb| name.strip_prefix(verb).is_some_and(|noun| noun.starts_with(char::is_uppercase));
        let kind = match Kind::declared_by(method) {
            Some(kind) => kind,
            None if package == "peer" || package == "blob" => Kind::Routine,
            None if !READ_VERBS.into_iter().any(has_verb) => Kind::Change,
            None if has_secret(method.output, &mut Vec::new()) => Kind::SecretRead,
            None => Kind::Read,
        };
        let (input, output) = (method.input, method.output);
        Self { package, name, input, output, is_stream: method.is_server_streaming, kind }
    }

    /// Returns whether the operation's events belong to the installation's home region, whichever region the call
    /// names.
    pub(super) fn is_global(&self) -> bool {
        self.package == "iam"
    }
}

// === impl Kind ===

impl Kind {
    /// Returns the kind of call that the gRPC method declares in its `audit` option, if it has that option.
    fn declared_by(method: &Method) -> Option<Self> {
        Some(match method.options.get("audit")? {
            "read" => Self::Read,
            "routine" => Self::Routine,
            "secret_read" => Self::SecretRead,
            "parameter_read" => Self::ParameterRead,
            other => {
                let field = other.strip_prefix("change_with:").expect("a test parses every audit option");
                Self::ChangeWith(field)
            }
        })
    }

    /// Returns whether a call of this kind can be an audit event even if it was not denied.
    pub(super) const fn may_be_event(self) -> bool {
        !matches!(self, Self::Read | Self::Routine)
    }

    pub(super) const fn is_read_only(self) -> bool {
        matches!(self, Self::Read | Self::SecretRead | Self::ParameterRead)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(package: &str, name: &str) -> &'static Operation {
        all().find(|operation| operation.package == package && operation.name == name).expect(name)
    }

    #[test]
    fn the_kind_follows_from_the_name_and_the_response() {
        let rows = [
            ("ecs", "RunTask", Kind::Change),
            ("scheduler", "Rebalance", Kind::Change),
            ("admin", "OpenConduit", Kind::Change),
            ("sts", "AssumeRole", Kind::Change),
            ("sts", "GetSessionToken", Kind::SecretRead),
            ("ecr", "GetAuthorizationToken", Kind::SecretRead),
            ("secretsmanager", "GetSecretValue", Kind::SecretRead),
            ("secretsmanager", "BatchGetSecretValue", Kind::SecretRead),
            ("agent", "GetContainerSecrets", Kind::SecretRead),
            ("agent", "GetTaskCredentials", Kind::SecretRead),
            ("agent", "GetTaskTags", Kind::Read),
            ("ecs", "DescribeTasks", Kind::Read),
            ("peer", "Propose", Kind::Routine),
        ];
        for (package, name, kind) in rows {
            assert_eq!(find(package, name).kind, kind, "{name}");
        }
    }

    #[test]
    fn the_audit_option_overrides_the_name() {
        let rows = [
            ("logs", "FilterLogEvents", Kind::Read),
            ("sns", "Publish", Kind::Routine),
            ("admin", "SaveBackup", Kind::SecretRead),
            ("ssm", "GetParameter", Kind::ParameterRead),
            ("agent", "ProtectTask", Kind::ChangeWith("protection_enabled")),
        ];
        for (package, name, kind) in rows {
            assert_eq!(find(package, name).kind, kind, "{name}");
        }
    }

    #[test]
    fn no_exception_hides_a_secret_read() {
        for operation in all() {
            let name = &operation.name;
            let field = match operation.kind {
                Kind::ParameterRead => "with_decryption",
                Kind::ChangeWith(field) => field,
                Kind::Read => {
                    assert!(!has_secret(operation.output, &mut Vec::new()), "{name}");
                    continue;
                }
                _ => continue,
            };
            assert!(operation.input.fields.iter().any(|it| it.name == field), "{name}");
        }
    }
}
