//! Text with wildcards and policy variables, and the limit on the work of matching it.
//!
//! The value of a variable is always literal: a `*` in a tag does not become a wildcard.

use std::cell::Cell;

use super::Context;
use crate::iam::limits::EVALUATION_STEPS;

/// The number of compared bytes that count as one step towards the limit on policy evaluation.
const BYTES_PER_STEP: usize = 32;

/// A parsed pattern.
#[derive(Debug, Default)]
pub(super) struct Pattern(Vec<Token>);

/// The special syntax that is recognised when a pattern is parsed.
#[derive(Clone, Copy)]
pub(super) struct Syntax {
    /// Whether `*` and `?` are wildcards.
    pub(super) wildcards: bool,
    /// Whether `${key}` is a policy variable, which requires policy version 2012-10-17.
    pub(super) variables: bool,
}

/// The condition keys of one policy evaluation, and its remaining step budget.
pub(super) struct Matcher<'a> {
    pub(super) context: &'a Context,
    steps: Cell<usize>,
}

#[derive(Clone, Debug)]
enum Token {
    Literal(String),
    AnyText,
    AnyCharacter,
    Variable(Box<Variable>),
}

#[derive(Clone, Debug)]
struct Variable {
    name: String,
    /// The variable's name in lower case.
    key: String,
    default: Option<String>,
}

// === impl Pattern ===

impl Pattern {
    pub(super) fn parse(text: &str, syntax: Syntax) -> Result<Self, String> {
        let (mut pattern, mut rest) = (Self::default(), text);
        while let Some(char) = rest.chars().next() {
            rest = &rest[char.len_utf8()..];
            match char {
                '*' if syntax.wildcards => pattern.0.push(Token::AnyText),
                '?' if syntax.wildcards => pattern.0.push(Token::AnyCharacter),
                '$' if syntax.variables && rest.starts_with('{') => {
                    let (inside, after) =
                        rest[1..].split_once('}').ok_or("A policy variable has no closing brace.")?;
                    pattern.push_variable(inside.trim())?;
                    rest = after;
                }
                _ => pattern.push(char),
            }
        }
        Ok(pattern)
    }

    /// Splits an ARN pattern into its six parts. Returns the whole pattern as one part if it has fewer.
    pub(super) fn into_arn_parts(self) -> Vec<Self> {
        let (mut parts, mut part) = (Vec::new(), Self::default());
        for token in &self.0 {
            let Token::Literal(text) = token else {
                part.0.push(token.clone());
                continue;
            };
            for char in text.chars() {
                if char == ':' && parts.len() < 5 {
                    parts.push(std::mem::take(&mut part));
                } else {
                    part.push(char);
                }
            }
        }
        parts.push(part);
        if parts.len() == 6 { parts } else { vec![self] }
    }

    /// Returns the service prefix of an action pattern, unless the prefix has a wildcard.
    pub(super) fn service(&self) -> Option<&str> {
        let Token::Literal(start) = self.0.first()? else { return None };
        Some(start.split_once(':')?.0)
    }

    /// Returns the names of the policy variables in the pattern.
    pub(super) fn variables(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter_map(|token| match token {
            Token::Variable(variable) => Some(variable.name.as_str()),
            Token::Literal(_) | Token::AnyText | Token::AnyCharacter => None,
        })
    }

    /// Whether the whole text matches. A variable without a value matches nothing.
    pub(super) fn matches(&self, text: &str, matcher: &Matcher<'_>) -> bool {
        let (mut rest, mut next) = (text, 0);
        // After a mismatch, it is enough to backtrack to the last `*` and let it consume one more character.
        let mut retry = None;
        while matcher.spend(0) {
            let after = match self.0.get(next) {
                None if rest.is_empty() => return true,
                None => None,
                Some(Token::AnyText) if next + 1 == self.0.len() => return true,
                Some(Token::AnyText) => {
                    retry = Some((rest, next + 1));
                    Some(rest)
                }
                Some(Token::AnyCharacter) => skip(rest),
                Some(Token::Literal(literal)) => matcher.strip(rest, literal),
                Some(Token::Variable(variable)) => {
                    variable.value(matcher).and_then(|value| matcher.strip(rest, value))
                }
            };
            (rest, next) = match after {
                Some(after) => (after, next + 1),
                None => {
                    retry = retry.and_then(|(from, token)| Some((skip(from)?, token)));
                    let Some(retry) = retry else { return false };
                    retry
                }
            };
        }
        false
    }

    /// Returns whether a pattern without wildcards equals `lower`, ignoring case. `lower` must already be in lower
    /// case.
    pub(super) fn equals_ignoring_case(&self, lower: &str, matcher: &Matcher<'_>) -> bool {
        let rest = self.0.iter().try_fold(lower, |rest, token| {
            let text = match token {
                Token::Literal(literal) => literal,
                Token::Variable(variable) => variable.value(matcher)?,
                Token::AnyText | Token::AnyCharacter => return None,
            };
            matcher.spend(text.len()).then(|| rest.strip_prefix(&text.to_lowercase()))?
        });
        rest == Some("")
    }

    fn push(&mut self, char: char) {
        match self.0.last_mut() {
            Some(Token::Literal(text)) => text.push(char),
            _ => self.0.push(Token::Literal(char.into())),
        }
    }

    /// Parses and appends the contents of `${...}`: `key`, `key, 'default'` or an escaped character.
    fn push_variable(&mut self, inside: &str) -> Result<(), String> {
        if ["*", "?", "$"].contains(&inside) {
            inside.chars().for_each(|char| self.push(char));
            return Ok(());
        }
        let (name, default) = match inside.split_once(',') {
            None => (inside, None),
            Some((name, default)) => {
                let quoted = default.trim().strip_prefix('\'').and_then(|text| text.strip_suffix('\''));
                let text =
                    quoted.ok_or("The default value of a policy variable must be in single quotes.")?;
                (name.trim(), Some(text.to_owned()))
            }
        };
        if name.is_empty() {
            return Err("A policy variable has no name.".to_owned());
        }
        let variable = Variable { name: name.to_owned(), key: name.to_lowercase(), default };
        self.0.push(Token::Variable(Box::new(variable)));
        Ok(())
    }
}

fn skip(text: &str) -> Option<&str> {
    let mut chars = text.chars();
    chars.next().map(|_| chars.as_str())
}

// === impl Variable ===

impl Variable {
    /// Returns the variable's value for this request. A multivalued key cannot be used as a variable.
    fn value<'a>(&'a self, matcher: &'a Matcher<'_>) -> Option<&'a str> {
        matcher.spend(self.key.len());
        match matcher.context.values(&self.key) {
            [] => self.default.as_deref(),
            [value] => Some(value),
            _ => None,
        }
    }
}

// === impl Matcher ===

impl<'a> Matcher<'a> {
    pub(super) fn new(context: &'a Context) -> Self {
        Self { context, steps: Cell::new(EVALUATION_STEPS) }
    }

    /// Charges the step budget for one step that reads `bytes` bytes, and returns whether the evaluation may continue.
    pub(super) fn spend(&self, bytes: usize) -> bool {
        self.steps.set(self.steps.get().saturating_sub(1 + bytes / BYTES_PER_STEP));
        !self.is_exhausted()
    }

    /// Whether the step budget is used up. If it is, all match results are meaningless.
    pub(super) fn is_exhausted(&self) -> bool {
        self.steps.get() == 0
    }

    fn strip<'t>(&self, text: &'t str, prefix: &str) -> Option<&'t str> {
        self.spend(prefix.len().min(text.len()));
        text.strip_prefix(prefix)
    }
}
