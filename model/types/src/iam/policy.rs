//! AWS's policy language: policy documents, and how a set of documents allows or denies a request.
//!
//! A [`Document`] is parsed once, when it is written or loaded, and keeps its text byte for byte. [`evaluate()`] is a
//! pure function that does a bounded amount of work. A stored document that does not parse denies every request.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use self::statement::{Effect, Statement};
use crate::core::error::{ApiError, Exception};

mod condition;
mod context;
mod decision;
pub mod evaluate;
mod json;
pub mod keys;
mod parse;
mod pattern;
mod principal;
mod statement;

pub use context::Context;
pub use decision::{Decision, Layer, Match};
pub use evaluate::{AttachedPolicy, Policies, Request, evaluate};
pub use principal::Caller;

/// The kind of a policy, which determines the elements that its statements must have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// An identity-based policy of a user, group or role. Permissions boundaries and session policies have the same
    /// form.
    Identity,
    /// A role's trust policy, which determines who may assume the role.
    Trust,
    /// The policy of a resource, such as a secret.
    Resource,
    /// The policy of an ECR repository. Its statements may omit `Resource`.
    Repository,
}

/// A policy's original text and its parsed form. Clones share both.
#[derive(Clone)]
pub struct Document(Arc<ParsedPolicy>);

/// A position in a policy document. Both numbers start at 1, and columns count characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    pub line: usize,
    pub column: usize,
}

/// The first error in a policy document.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}, column {column}: {message}")]
pub struct ParseError {
    /// The line, starting at 1.
    pub line: usize,
    /// The column in characters, starting at 1.
    pub column: usize,
    pub message: String,
}

struct ParsedPolicy {
    text: Box<str>,
    statements: Result<Vec<Statement>, ParseError>,
    /// For each [`Kind`], the error that makes the statements invalid as that kind of policy, if any. All kinds are
    /// checked, because a stored policy does not record its kind.
    kind_errors: [Option<ParseError>; 4],
}

// === impl Document ===

impl Document {
    /// Parses a new document. The caller limits its size.
    pub fn parse(text: &str, kind: Kind) -> Result<Self, ParseError> {
        let document = Self::stored(text);
        document.statements(kind).map_err(ParseError::clone)?;
        Ok(document)
    }

    /// Loads a stored document, which an older Berth version may have validated less strictly. Parse errors are
    /// retained in the document instead of being returned.
    pub fn stored(text: &str) -> Self {
        let statements = parse::statements(text).map_err(|error| error.locate(text));
        let kind_errors = [Kind::Identity, Kind::Trust, Kind::Resource, Kind::Repository].map(|kind| {
            let error = statements.iter().flatten().find_map(|statement| statement.kind_error(kind));
            error.map(|error| error.locate(text))
        });
        Self(Arc::new(ParsedPolicy { text: text.into(), statements, kind_errors }))
    }

    /// Returns the policy text exactly as it was submitted.
    pub fn text(&self) -> &str {
        &self.0.text
    }

    /// Returns the size that IAM's quotas count: the number of characters other than white space.
    pub fn size(&self) -> usize {
        self.text().chars().filter(|char| !char.is_whitespace()).count()
    }

    /// Returns the condition keys and variables that the document refers to.
    pub fn context_keys(&self) -> impl Iterator<Item = &str> {
        self.0.statements.iter().flatten().flat_map(Statement::context_keys)
    }

    /// Whether a resource policy allows every principal, without a condition that restricts the caller or the request's
    /// source.
    pub fn is_public(&self) -> bool {
        self.0.statements.iter().flatten().any(|one| one.effect == Effect::Allow && one.is_public())
    }

    /// Whether a trust policy allows nobody but services, such as `ecs-tasks.amazonaws.com`.
    pub fn allows_only_services(&self) -> bool {
        let is_service = |one: &principal::Principal| matches!(one, principal::Principal::Service(_));
        let mut allows = self.0.statements.iter().flatten().filter(|one| one.effect == Effect::Allow);
        allows.all(|one| {
            one.principals.as_ref().is_some_and(|it| !it.is_negated && it.items.iter().all(is_service))
        })
    }

    fn statements(&self, kind: Kind) -> Result<&[Statement], &ParseError> {
        match &self.0.kind_errors[kind as usize] {
            Some(error) => Err(error),
            None => self.0.statements.as_deref(),
        }
    }
}

impl PartialEq for Document {
    fn eq(&self, other: &Self) -> bool {
        self.text() == other.text()
    }
}

impl Eq for Document {}

impl fmt::Debug for Document {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text().fmt(formatter)
    }
}

impl Serialize for Document {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.text())
    }
}

impl<'de> Deserialize<'de> for Document {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self::stored(&String::deserialize(deserializer)?))
    }
}

// === impl Position ===

impl Position {
    fn of(offset: usize, text: &str) -> Self {
        let before = text.char_indices().take_while(|(at, _)| *at < offset);
        before.fold(Self { line: 1, column: 1 }, |Self { line, column }, (_, char)| match char {
            '\n' => Self { line: line + 1, column: 1 },
            _ => Self { line, column: column + 1 },
        })
    }
}

// === impl ParseError ===

impl From<ParseError> for ApiError {
    fn from(error: ParseError) -> Self {
        Self::new(Exception::MalformedPolicyDocument, format!("The policy is invalid at {error}"))
    }
}

#[cfg(test)]
mod tests;
