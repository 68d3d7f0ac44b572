//! The `Principal` element, and the callers that it can name.

use super::json::{Node, OffsetError, Value};

/// The principal that makes a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Caller<'a> {
    /// An IAM user.
    User {
        /// The ARN of the user.
        arn: &'a str,
    },
    /// A session of a role.
    Session {
        /// `arn:aws:sts::ACCOUNT:assumed-role/ROLE/SESSION`.
        arn: &'a str,
        /// The ARN of the role, with its path.
        role_arn: &'a str,
    },
    /// A service, such as `ecs-tasks.amazonaws.com`.
    Service(&'a str),
    /// The holder of a web identity token.
    Federated {
        /// The ARN of the identity provider.
        provider_arn: &'a str,
    },
}

/// How specifically a statement's `Principal` names the caller. This determines which other policies must also allow
/// the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PrincipalMatch {
    /// The statement names the caller's account, so the caller's own policies decide.
    Account,
    /// The statement names the caller's role. The permissions boundary and the session policy still apply.
    Role,
    /// The statement names the caller itself, or everyone.
    Caller,
}

/// One entry of a `Principal` or `NotPrincipal` element.
pub(super) enum Principal {
    Everyone,
    /// `{"AWS": "*"}`, which does not include web identities.
    AnyAws,
    Account(String),
    Arn(String),
    Service(String),
    Federated(String),
    /// An S3 canonical user id. It never matches a caller.
    CanonicalUser,
}

/// Parses the value of `Principal` or `NotPrincipal`.
pub(super) fn parse(node: &Node) -> Result<Vec<Principal>, OffsetError> {
    if matches!(&node.value, Value::String(text) if text == "*") {
        return Ok(vec![Principal::Everyone]);
    }
    let mut principals = Vec::new();
    for field in node.fields("A principal other than \"*\"")? {
        let parse: fn(&str) -> Option<Principal> = match field.name.as_str() {
            "AWS" => aws,
            "Service" => |text| literal(text).map(Principal::Service),
            "Federated" => |text| literal(text).map(Principal::Federated),
            "CanonicalUser" => |_| Some(Principal::CanonicalUser),
            other => return Err(OffsetError::new(field.at, format!("Unknown principal type {other:?}."))),
        };
        for item in field.node.items() {
            let text = item.string("A principal")?;
            let invalid = || item.error(format!("Invalid principal in policy: {:?}:{text:?}.", field.name));
            principals.push(parse(text).ok_or_else(invalid)?);
        }
    }
    if principals.is_empty() {
        return Err(node.error("The statement must name at least one principal."));
    }
    Ok(principals)
}

fn literal(text: &str) -> Option<String> {
    (!text.is_empty() && !text.contains('*')).then(|| text.to_owned())
}

fn aws(text: &str) -> Option<Principal> {
    if text == "*" {
        return Some(Principal::AnyAws);
    }
    let text = literal(text)?;
    match text.splitn(6, ':').collect::<Vec<_>>()[..] {
        [id] if id.bytes().all(|byte| byte.is_ascii_digit()) => Some(Principal::Account(id.to_owned())),
        ["arn", _, "iam", "", id, "root"] => Some(Principal::Account(id.to_owned())),
        ["arn", _, "iam" | "sts", "", _, name] => {
            let kinds = ["user/", "role/", "assumed-role/", "federated-user/"];
            kinds.iter().any(|kind| name.starts_with(kind)).then(|| Principal::Arn(text.clone()))
        }
        _ => None,
    }
}

// === impl Principal ===

impl Principal {
    pub(super) fn match_caller(&self, caller: Caller<'_>) -> Option<PrincipalMatch> {
        match (self, caller) {
            (Self::Everyone, _) => Some(PrincipalMatch::Caller),
            (Self::Federated(name), Caller::Federated { provider_arn }) if name == provider_arn => {
                Some(PrincipalMatch::Caller)
            }
            (_, Caller::Federated { .. }) => None,
            (Self::AnyAws, _) => Some(PrincipalMatch::Caller),
            (Self::Service(name), Caller::Service(service)) if name == service => {
                Some(PrincipalMatch::Caller)
            }
            (Self::Arn(name), Caller::User { arn } | Caller::Session { arn, .. }) if name == arn => {
                Some(PrincipalMatch::Caller)
            }
            (Self::Arn(name), Caller::Session { role_arn, .. }) if name == role_arn => {
                Some(PrincipalMatch::Role)
            }
            (Self::Account(id), Caller::User { arn } | Caller::Session { arn, .. }) => {
                (arn.split(':').nth(4) == Some(id.as_str())).then_some(PrincipalMatch::Account)
            }
            _ => None,
        }
    }

    pub(super) fn is_wildcard(&self) -> bool {
        matches!(self, Self::Everyone | Self::AnyAws)
    }
}

// === impl Caller ===

impl<'a> Caller<'a> {
    /// Returns the ARN or service name that identifies the caller in messages.
    pub fn name(self) -> &'a str {
        match self {
            Self::User { arn } | Self::Session { arn, .. } => arn,
            Self::Service(name) => name,
            Self::Federated { provider_arn } => provider_arn,
        }
    }
}
