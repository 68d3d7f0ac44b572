//! Comparisons in filter patterns, such as `>= 400` or `= "error"`.

use regex::Regex;

use super::PatternError;
use super::scan::Scanner;
use crate::core::pattern::matches_parts;

/// An operator and the operand that a value is compared with.
#[derive(Clone, Debug)]
pub(super) struct Comparison {
    operator: Operator,
    operand: Operand,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operator {
    Equal,
    Unequal,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

#[derive(Clone, Debug)]
enum Operand {
    Number(f64),
    /// A wildcard pattern, split at its asterisks. Each asterisk matches any text.
    Text(Vec<String>),
    Regex(Regex),
}

/// The comparison operators. Longer ones come first, so that `<=` is not parsed as `<`.
const OPERATORS: [(&str, Operator); 6] = [
    ("!=", Operator::Unequal),
    ("<=", Operator::LessOrEqual),
    (">=", Operator::GreaterOrEqual),
    ("=", Operator::Equal),
    ("<", Operator::Less),
    (">", Operator::Greater),
];

/// Parses an operator and its operand. Returns `None` if the next token is not an operator.
pub(super) fn parse(scanner: &mut Scanner<'_>) -> Result<Option<Comparison>, PatternError> {
    let Some((_, operator)) = OPERATORS.into_iter().find(|(token, _)| scanner.eat(token)) else {
        return Ok(None);
    };
    let operand = operand(scanner)?;
    let is_ordered = !matches!(operator, Operator::Equal | Operator::Unequal);
    if is_ordered && !matches!(operand, Operand::Number(_)) {
        return Err(scanner.invalid("only numbers can be compared with < or >".to_owned()));
    }
    Ok(Some(Comparison { operator, operand }))
}

fn operand(scanner: &mut Scanner<'_>) -> Result<Operand, PatternError> {
    match scanner.rest().chars().next() {
        Some('"') => Ok(Operand::wildcard(&scanner.quoted('"')?)),
        Some('%') => scanner.regex().map(Operand::Regex),
        _ => {
            let is_word = |char: char| !char.is_whitespace() && !",)]}&|(".contains(char);
            let word = scanner.take_while(is_word);
            if word.is_empty() {
                return Err(scanner.invalid("a value is missing".to_owned()));
            }
            let number = word.parse().ok().filter(|number: &f64| number.is_finite());
            Ok(number.map_or_else(|| Operand::wildcard(word), Operand::Number))
        }
    }
}

// === impl Comparison ===

impl Comparison {
    pub(super) fn holds_for_number(&self, number: f64) -> bool {
        match (&self.operand, self.operator) {
            (Operand::Number(wanted), Operator::Equal) => number == *wanted,
            (Operand::Number(wanted), Operator::Unequal) => number != *wanted,
            (Operand::Number(wanted), Operator::Less) => number < *wanted,
            (Operand::Number(wanted), Operator::LessOrEqual) => number <= *wanted,
            (Operand::Number(wanted), Operator::Greater) => number > *wanted,
            (Operand::Number(wanted), Operator::GreaterOrEqual) => number >= *wanted,
            (Operand::Text(_) | Operand::Regex(_), _) => self.holds_for_text(&number.to_string()),
        }
    }

    pub(super) fn holds_for_text(&self, text: &str) -> bool {
        let is_like = match &self.operand {
            Operand::Number(_) => false,
            Operand::Text(parts) => matches_parts(text, parts.iter().map(String::as_str)),
            Operand::Regex(regex) => regex.is_match(text),
        };
        is_like == (self.operator == Operator::Equal)
    }

    /// Compares a column's text, which is treated as a number if the operand is a number.
    pub(super) fn holds_for_word(&self, word: &str) -> bool {
        match (&self.operand, word.parse::<f64>()) {
            (Operand::Number(_), Ok(number)) => self.holds_for_number(number),
            _ => self.holds_for_text(word),
        }
    }
}

// === impl Operand ===

impl Operand {
    fn wildcard(text: &str) -> Self {
        Self::Text(text.split('*').map(str::to_owned).collect())
    }
}
