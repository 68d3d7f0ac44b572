//! The rules of composite alarms, such as `ALARM("errors") AND NOT ALARM("deploying")`.

use super::evaluate::AlarmState;
use super::parse_alarm_name;
use crate::core::arn::Scope;

/// The maximum nesting depth of a rule.
const MAX_DEPTH: usize = 32;

/// A boolean expression over the states of other alarms.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rule {
    /// The constant `TRUE` or `FALSE`.
    Constant(bool),
    /// True if the named alarm is in this state.
    State(AlarmState, String),
    /// The negation of a rule.
    Not(Box<Rule>),
    /// True if all rules are true. They are stored as a list, so that a long rule does not deepen the tree.
    And(Vec<Rule>),
    /// True if at least one rule is true.
    Or(Vec<Rule>),
}

/// A syntax error in an alarm rule.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "AlarmRule is not valid at {0:?}: use ALARM(\"name\"), OK(\"name\"), INSUFFICIENT_DATA(\"name\"), TRUE, \
     FALSE, AND, OR, NOT and parentheses, with alarms in this account and region"
)]
pub struct ParseRuleError(String);

struct Parser<'a> {
    rest: &'a str,
    depth: usize,
    scope: &'a Scope,
}

// === impl Rule ===

impl Rule {
    /// Parses a rule. Alarm ARNs in the rule must belong to the account and region of `scope`.
    pub fn parse(text: &str, scope: &Scope) -> Result<Self, ParseRuleError> {
        let mut parser = Parser { rest: text, depth: 0, scope };
        let rule = parser.parse_or()?;
        if parser.rest.trim().is_empty() { Ok(rule) } else { parser.syntax_error() }
    }

    /// Evaluates the rule. `state` returns the state of an alarm, given its name.
    pub fn evaluate(&self, state: &impl Fn(&str) -> Option<AlarmState>) -> bool {
        match self {
            Self::Constant(truth) => *truth,
            Self::State(wanted, alarm) => state(alarm) == Some(*wanted),
            Self::Not(rule) => !rule.evaluate(state),
            Self::And(rules) => rules.iter().all(|rule| rule.evaluate(state)),
            Self::Or(rules) => rules.iter().any(|rule| rule.evaluate(state)),
        }
    }

    /// Returns the names of all alarms that the rule refers to.
    pub fn alarms(&self) -> Vec<&str> {
        match self {
            Self::Constant(_) => Vec::new(),
            Self::State(_, alarm) => vec![alarm],
            Self::Not(rule) => rule.alarms(),
            Self::And(rules) | Self::Or(rules) => rules.iter().flat_map(Self::alarms).collect(),
        }
    }
}

// === impl Parser ===

impl Parser<'_> {
    fn syntax_error<T>(&self) -> Result<T, ParseRuleError> {
        Err(ParseRuleError(self.rest.trim().chars().take(40).collect()))
    }

    /// Consumes the keyword or symbol `word` if it comes next, and returns whether it did.
    fn take(&mut self, word: &str) -> bool {
        let rest = self.rest.trim_start();
        let Some(after) = rest.strip_prefix(word) else { return false };
        let is_word = word.chars().all(char::is_alphabetic);
        if is_word && after.starts_with(|next: char| next.is_alphanumeric() || next == '_') {
            return false;
        }
        self.rest = after;
        true
    }

    fn parse_or(&mut self) -> Result<Rule, ParseRuleError> {
        let mut rules = vec![self.parse_and()?];
        while self.take("OR") {
            rules.push(self.parse_and()?);
        }
        Ok(Rule::Or(rules))
    }

    fn parse_and(&mut self) -> Result<Rule, ParseRuleError> {
        let mut rules = vec![self.parse_nested()?];
        while self.take("AND") {
            rules.push(self.parse_nested()?);
        }
        Ok(Rule::And(rules))
    }

    fn parse_nested(&mut self) -> Result<Rule, ParseRuleError> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return self.syntax_error();
        }
        let rule = self.parse_operand();
        self.depth -= 1;
        rule
    }

    fn parse_operand(&mut self) -> Result<Rule, ParseRuleError> {
        if self.take("NOT") {
            return Ok(Rule::Not(Box::new(self.parse_nested()?)));
        }
        if self.take("(") {
            let rule = self.parse_or()?;
            return if self.take(")") { Ok(rule) } else { self.syntax_error() };
        }
        for (word, truth) in [("TRUE", true), ("FALSE", false)] {
            if self.take(word) {
                return Ok(Rule::Constant(truth));
            }
        }
        for state in [AlarmState::Alarm, AlarmState::Ok, AlarmState::InsufficientData] {
            if self.take(state.as_str()) {
                return Ok(Rule::State(state, self.name()?));
            }
        }
        self.syntax_error()
    }

    /// Parses `("name")`, with optional quotes. An alarm ARN is converted to the alarm's name.
    fn name(&mut self) -> Result<String, ParseRuleError> {
        if !self.take("(") {
            return self.syntax_error();
        }
        let rest = self.rest.trim_start();
        let (name, after) = match rest.strip_prefix('"') {
            Some(quoted) => quoted.split_once('"').unwrap_or_default(),
            None => rest.find(')').map(|end| rest.split_at(end)).unwrap_or_default(),
        };
        let Some(name) = parse_alarm_name(name.trim(), self.scope).filter(|name| !name.is_empty()) else {
            return self.syntax_error();
        };
        let short = name.to_owned();
        self.rest = after;
        if self.take(")") { Ok(short) } else { self.syntax_error() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_are_evaluated_from_alarm_states() {
        let scope = Scope::default();
        let state = |name: &str| match name {
            "bad" => Some(AlarmState::Alarm),
            "good one" => Some(AlarmState::Ok),
            _ => None,
        };
        let rows = [
            ("ALARM(bad)", true),
            ("ALARM(\"bad\") AND OK(\"good one\")", true),
            ("ALARM(\"arn:aws:cloudwatch:us-east-1:000000000000:alarm:bad\")", true),
            ("NOT ALARM(bad) OR TRUE AND FALSE", false),
            ("NOT (ALARM(bad) AND FALSE)", true),
            ("INSUFFICIENT_DATA(none)", false),
        ];
        for (text, expected) in rows {
            assert_eq!(Rule::parse(text, &scope).unwrap().evaluate(&state), expected, "{text}");
        }
        assert_eq!(Rule::parse("ALARM(a) OR NOT OK(b)", &scope).unwrap().alarms(), ["a", "b"]);
    }

    #[test]
    fn invalid_rules_are_rejected() {
        let deep = format!("{}TRUE{}", "(".repeat(1_000), ")".repeat(1_000));
        let elsewhere = "ALARM(arn:aws:cloudwatch:eu-west-1:000000000000:alarm:a)";
        let wrong = ["", "ALARM", "ALARM()", "ALARM(a", "ALARM(\"a)", "TRUE TRUE", "ANDY", "TRUE AND"];
        for text in wrong.into_iter().chain([deep.as_str(), elsewhere]) {
            assert!(Rule::parse(text, &Scope::default()).is_err(), "{text}");
        }
    }
}
