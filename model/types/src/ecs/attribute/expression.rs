//! The cluster query language: conditions on container instances, as used in `memberOf` constraints and in the `filter`
//! of `ListContainerInstances`. Source: ECS developer guide, "Create expressions to define container instances".
//!
//! An expression is parsed once and evaluated for many instances. Evaluation cannot fail: the parser rejects malformed
//! numbers, times and patterns, and operators that the subject does not support.

use std::fmt;

use regex::Regex;

use crate::core::time::Timestamp;
use crate::ecs::container_instance::ContainerInstance;

mod evaluate;
mod parse;
mod value;

/// A parsed expression of the cluster query language.
#[derive(Clone, Debug, PartialEq)]
pub enum Expression {
    /// Logical OR: at least one of the expressions is true.
    Any(Vec<Expression>),
    /// Logical AND: all of the expressions are true.
    All(Vec<Expression>),
    /// Logical NOT: the expression is false.
    Not(Box<Expression>),
    /// A single predicate.
    Predicate(Predicate),
}

/// A condition on one property of an instance, such as `runningTasksCount > 2`.
#[derive(Clone, Debug, PartialEq)]
pub struct Predicate {
    /// The property to test.
    pub subject: Subject,
    /// The test that the property must pass.
    pub condition: Condition,
}

/// The property of a container instance that a predicate tests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    /// `agentConnected`: whether the agent is connected, as `true` or `false`.
    AgentConnected,
    /// `agentVersion`: the version of the instance's agent.
    AgentVersion,
    /// `attribute:NAME`: the attribute with this name.
    Attribute(String),
    /// `ec2InstanceId`: the instance's EC2 instance id.
    Ec2InstanceId,
    /// `registeredAt`: the time when the instance registered.
    RegisteredAt,
    /// `runningTasksCount`: the number of running tasks on the instance.
    RunningTasksCount,
    /// `task:group`: the group of any task on the instance.
    TaskGroup,
}

/// The test that a predicate applies to its subject: an operator and its argument.
#[derive(Clone, Debug, PartialEq)]
pub enum Condition {
    /// The property that the condition tests exists.
    Exists,
    /// The attribute or field that the expression names does not exist.
    NotExists,
    /// The attribute or other property being tested satisfies this comparison with the value.
    Compares(Comparison, Value),
    /// The property being tested equals one of these values.
    In(Vec<String>),
    /// The attribute or field being tested equals none of these values.
    NotIn(Vec<String>),
    /// The pattern matches the whole value of the property being tested.
    Matches(Pattern),
    /// The pattern does not match the whole value of the property being tested.
    NotMatches(Pattern),
}

/// A comparison operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    /// Equal (`==`).
    Equal,
    /// Not equal (`!=`). Also true if the property being tested does not exist.
    NotEqual,
    /// Greater than (`>`).
    Greater,
    /// Greater than or equal (`>=`).
    GreaterOrEqual,
    /// Less than (`<`).
    Less,
    /// Less than or equal (`<=`).
    LessOrEqual,
}

/// The right-hand side of a comparison, parsed according to the type of the property being tested.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// A string. It is compared numerically if both sides are numbers.
    Text(String),
    /// A number of tasks.
    Count(u64),
    /// The components of a dotted version number.
    Version(Vec<u64>),
    /// A point in time.
    Time(Timestamp),
}

/// A regular expression that must match a whole value.
#[derive(Clone, Debug)]
pub struct Pattern {
    text: String,
    regex: Regex,
}

/// An error in parsing a cluster query expression.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("at character {position}: {message}")]
pub struct ParseError {
    /// The character position of the error, counted from 1.
    pub position: usize,
    /// A description of the error, usually the expected and the found input.
    pub message: String,
}

/// The properties of a container instance that an expression is evaluated against.
pub trait Instance {
    fn instance(&self) -> &ContainerInstance;
    /// Returns the EC2 API name of the instance's zone, such as `us-east-1a`.
    fn zone_alias(&self) -> Option<String> {
        None
    }
    /// Returns whether `test` is true for the task group of any task on the instance.
    fn has_group(&self, test: &dyn Fn(&str) -> bool) -> bool;
}

// === impl Expression ===

impl Expression {
    /// Parses an expression.
    pub fn parse(text: &str) -> Result<Self, ParseError> {
        parse::Parser::new(text).parse_to_end()
    }

    /// Returns whether the expression is true for an instance.
    pub fn evaluate(&self, instance: &dyn Instance) -> bool {
        match self {
            Self::Any(alternatives) => alternatives.iter().any(|one| one.evaluate(instance)),
            Self::All(conditions) => conditions.iter().all(|one| one.evaluate(instance)),
            Self::Not(negated) => !negated.evaluate(instance),
            Self::Predicate(predicate) => predicate.evaluate(instance),
        }
    }

    /// Returns whether the expression refers to this attribute.
    pub fn mentions(&self, attribute: &str) -> bool {
        match self {
            Self::Any(parts) | Self::All(parts) => parts.iter().any(|part| part.mentions(attribute)),
            Self::Not(negated) => negated.mentions(attribute),
            Self::Predicate(predicate) => {
                matches!(&predicate.subject, Subject::Attribute(name) if name == attribute)
            }
        }
    }
}

// === impl Comparison ===

impl Comparison {
    /// Returns the operator's symbol.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Equal => "==",
            Self::NotEqual => "!=",
            Self::Greater => ">",
            Self::GreaterOrEqual => ">=",
            Self::Less => "<",
            Self::LessOrEqual => "<=",
        }
    }
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl fmt::Display for Expression {
    /// Formats the expression so that parsing the text gives the same expression.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let join = |formatter: &mut fmt::Formatter<'_>, parts: &[Self], word: &str| {
            for (place, part) in parts.iter().enumerate() {
                if place > 0 {
                    write!(formatter, " {word} ")?;
                }
                write!(formatter, "({part})")?;
            }
            Ok(())
        };
        match self {
            Self::Any(alternatives) => join(formatter, alternatives, "or"),
            Self::All(conditions) => join(formatter, conditions, "and"),
            Self::Not(negated) => write!(formatter, "not ({negated})"),
            Self::Predicate(predicate) => write!(formatter, "{} {}", predicate.subject, predicate.condition),
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AgentConnected => formatter.write_str("agentConnected"),
            Self::AgentVersion => formatter.write_str("agentVersion"),
            Self::Attribute(name) => write!(formatter, "attribute:{name}"),
            Self::Ec2InstanceId => formatter.write_str("ec2InstanceId"),
            Self::RegisteredAt => formatter.write_str("registeredAt"),
            Self::RunningTasksCount => formatter.write_str("runningTasksCount"),
            Self::TaskGroup => formatter.write_str("task:group"),
        }
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |values: &[String]| {
            let quoted: Vec<String> = values.iter().map(|value| format!("'{value}'")).collect();
            quoted.join(", ")
        };
        match self {
            Self::Exists => formatter.write_str("exists"),
            Self::NotExists => formatter.write_str("not_exists"),
            Self::Compares(comparison, value) => write!(formatter, "{} {value}", comparison.as_str()),
            Self::In(values) => write!(formatter, "in [{}]", list(values)),
            Self::NotIn(values) => write!(formatter, "not_in [{}]", list(values)),
            Self::Matches(pattern) => write!(formatter, "=~ '{}'", pattern.text),
            Self::NotMatches(pattern) => write!(formatter, "!~ '{}'", pattern.text),
        }
    }
}

#[cfg(test)]
mod tests;
