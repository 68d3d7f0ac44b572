//! The result of an evaluation, and its explanation in AWS's words.

use std::fmt;

use super::{Document, ParseError, Position, Request};

/// Whether a request is allowed, and what decided it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision<'a> {
    /// This statement allows it, and nothing else objects.
    Allowed(Match<'a>),
    /// This statement denies it.
    ExplicitDeny(Match<'a>),
    /// No policy of this layer allows it.
    ImplicitDeny(Layer),
    /// A stored policy does not parse. It might contain a `Deny`, so it denies everything.
    Invalid {
        /// The layer of the policy.
        layer: Layer,
        /// Its name.
        policy: &'a str,
        /// Its first mistake.
        error: &'a ParseError,
    },
    /// The evaluation reached its limit of steps.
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
    /// The layer of its policy.
    pub layer: Layer,
    /// The name of its policy.
    pub policy: &'a str,
    /// Its index in the policy, starting at 0.
    pub index: usize,
    /// Its `Sid`.
    pub sid: Option<&'a str>,
    pub(super) document: &'a Document,
    /// The byte offsets of its braces.
    pub(super) braces: (usize, usize),
}

// === impl Decision ===

impl Decision<'_> {
    /// Whether the request may proceed.
    pub fn is_allowed(&self) -> bool {
        matches!(self, Self::Allowed(_))
    }

    /// The end of a sentence that starts with "User ... is (not) authorized to perform ...".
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

    /// The message of the `AccessDeniedException`.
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
    /// Where the statement starts and ends in its document.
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
