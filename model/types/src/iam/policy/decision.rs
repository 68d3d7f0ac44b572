//! The result of a policy evaluation, and its explanation in the wording that AWS uses.

use std::fmt;

use super::{Document, ParseError, Position, Request};

/// Whether a request is allowed, and what decided it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision<'a> {
    /// This statement allows the request, and no other policy blocks it.
    Allowed(Match<'a>),
    /// This statement denies the request.
    ExplicitDeny(Match<'a>),
    /// No policy of this type allows the request.
    ImplicitDeny(Layer),
    /// A stored policy does not parse. It might contain a `Deny`, so it denies everything.
    Invalid {
        layer: Layer,
        /// The policy's name.
        policy: &'a str,
        /// The first error in the policy.
        error: &'a ParseError,
    },
    /// The evaluation reached its step limit, so the request is denied.
    TooComplex,
}

/// A type of policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layer {
    /// The policies of a user, its groups, or a role.
    Identity,
    /// The permissions boundary.
    Boundary,
    /// The policies that were passed when a role was assumed.
    Session,
    /// The policy of the resource.
    Resource,
    /// The trust policy of the role to assume.
    Trust,
}

/// A statement that applies to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Match<'a> {
    /// The type of the policy that contains the statement.
    pub layer: Layer,
    /// The name of the policy that contains the statement.
    pub policy: &'a str,
    /// The statement's index in the policy, starting at 0.
    pub index: usize,
    pub sid: Option<&'a str>,
    pub(super) document: &'a Document,
    /// The byte offsets of the statement's opening and closing braces.
    pub(super) braces: (usize, usize),
}

// === impl Decision ===

impl Decision<'_> {
    /// Whether the request may proceed.
    pub fn is_allowed(&self) -> bool {
        matches!(self, Self::Allowed(_))
    }

    /// Returns the reason for the decision, as the end of a sentence that starts with "User ... is (not) authorized to
    /// perform ...".
    pub fn reason(&self, action: &str) -> String {
        match self {
            Self::Allowed(by) => format!("with an allow in {by}"),
            Self::ExplicitDeny(by) => format!("with an explicit deny in {by}"),
            Self::ImplicitDeny(layer) => format!("because no {layer} allows the {action} action"),
            Self::Invalid { layer, policy, error } => {
                format!("because the {layer} {policy} is invalid at {error}")
            }
            Self::TooComplex => {
                "because the policies are too complex to evaluate for this request".to_owned()
            }
        }
    }

    /// Returns the message for the `AccessDeniedException`.
    pub fn denial(&self, request: &Request<'_>) -> String {
        let Request { caller, action, resource, .. } = request;
        let (caller, reason) = (caller.name(), self.reason(action));
        format!("User: {caller} is not authorized to perform: {action} on resource: {resource} {reason}")
    }
}

// === impl Layer ===

impl fmt::Display for Layer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Identity => "identity-based policy",
            Self::Boundary => "permissions boundary",
            Self::Session => "session policy",
            Self::Resource => "resource-based policy",
            Self::Trust => "role trust policy",
        })
    }
}

// === impl Match ===

impl Match<'_> {
    /// Returns the start and end positions of the statement in its document.
    pub fn positions(&self) -> (Position, Position) {
        let (text, (start, end)) = (self.document.text(), self.braces);
        (Position::of(start, text), Position::of(end, text))
    }
}

impl fmt::Display for Match<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { layer, policy, index, .. } = self;
        let article = if *layer == Layer::Identity { "an" } else { "a" };
        write!(formatter, "{article} {layer}: {policy}, statement {}", index + 1)?;
        self.sid.map_or(Ok(()), |sid| write!(formatter, " ({sid})"))
    }
}
