//! Filter patterns for space-delimited log messages. Text in quotes or square brackets counts as one column.

use std::collections::BTreeMap;

use super::PatternError;
use super::compare::{self, Comparison};
use super::scan::Scanner;

/// The conditions on the columns of a space-delimited message.
#[derive(Clone, Debug)]
pub(super) struct Columns {
    before: Vec<Column>,
    /// The columns after the ellipsis, which matches any number of columns. `None` if the pattern has no ellipsis.
    after: Option<Vec<Column>>,
    /// The names of the columns in `before`, followed by those in `after`.
    names: Vec<String>,
}

/// The condition on one column, as an OR of ANDs: all comparisons in at least one inner list must hold. Empty matches
/// any value.
type Column = Vec<Vec<Comparison>>;

/// Parses the column list, up to the closing bracket.
pub(super) fn parse(scanner: &mut Scanner<'_>) -> Result<Columns, PatternError> {
    let mut columns = Columns { before: Vec::new(), after: None, names: Vec::new() };
    loop {
        if scanner.eat("...") {
            if columns.after.replace(Vec::new()).is_some() {
                return Err(scanner.invalid("only one ellipsis is allowed".to_owned()));
            }
        } else {
            let name = name(scanner)?;
            let column = column(name, scanner)?;
            columns.names.push(name.to_owned());
            columns.after.as_mut().unwrap_or(&mut columns.before).push(column);
        }
        if !scanner.eat(",") {
            return Ok(columns);
        }
    }
}

fn column(name: &str, scanner: &mut Scanner<'_>) -> Result<Column, PatternError> {
    let Some(first) = compare::parse(scanner)? else { return Ok(Vec::new()) };
    let mut column = vec![vec![first]];
    loop {
        let is_alternative = scanner.eat("||");
        if !is_alternative && !scanner.eat("&&") {
            return Ok(column);
        }
        if self::name(scanner)? != name {
            return Err(scanner.invalid("all conditions of a column must use its name".to_owned()));
        }
        let next = compare::parse(scanner)?;
        let next = next.ok_or_else(|| scanner.invalid("expected a comparison".to_owned()))?;
        match column.last_mut() {
            Some(all) if !is_alternative => all.push(next),
            _ => column.push(vec![next]),
        }
    }
}

fn name<'a>(scanner: &mut Scanner<'a>) -> Result<&'a str, PatternError> {
    scanner.rest();
    let name = scanner.take_while(|char| char.is_alphanumeric() || char == '_');
    if name.is_empty() {
        Err(scanner.invalid("the name of a column is missing".to_owned()))
    } else {
        Ok(name)
    }
}

// === impl Columns ===

impl Columns {
    /// Whether `name` is a column's name or, in a pattern with an ellipsis, a column position.
    pub(super) fn has(&self, name: &str) -> bool {
        self.names.iter().any(|known| known == name) || (self.after.is_some() && name.parse::<u16>().is_ok())
    }

    /// Returns the columns of a matching message, by `$name`. Columns that the ellipsis covers are named by their
    /// position.
    pub(super) fn values(&self, message: &str) -> BTreeMap<String, String> {
        let words = split(message);
        let unnamed = self.before.len()..self.before.len() + words.len().saturating_sub(self.names.len());
        let mut names = self.names.iter();
        let value = |(at, word): (usize, &str)| {
            let name = if unnamed.contains(&at) { (at + 1).to_string() } else { names.next()?.clone() };
            Some((format!("${name}"), word.to_owned()))
        };
        words.into_iter().enumerate().filter_map(value).collect()
    }

    pub(super) fn matches(&self, message: &str) -> bool {
        let words = split(message);
        let hold = |columns: &[Column], words: &[&str]| {
            columns.iter().zip(words).all(|(column, word)| {
                let all =
                    |all: &Vec<Comparison>| all.iter().all(|comparison| comparison.holds_for_word(word));
                column.is_empty() || column.iter().any(all)
            })
        };
        match &self.after {
            None => words.len() == self.before.len() && hold(&self.before, &words),
            Some(after) => {
                words.len() >= self.before.len() + after.len()
                    && hold(&self.before, &words)
                    && hold(after, &words[words.len() - after.len()..])
            }
        }
    }
}

fn split(message: &str) -> Vec<&str> {
    let mut words = Vec::new();
    let mut rest = message.trim();
    while !rest.is_empty() {
        let closing = match rest.as_bytes().first() {
            Some(b'"') => Some('"'),
            Some(b'[') => Some(']'),
            _ => None,
        };
        let enclosed = closing.and_then(|closing| rest[1..].split_once(closing));
        let (word, left) = match enclosed {
            Some((word, left)) => (word, left),
            None => rest.split_once(char::is_whitespace).unwrap_or((rest, "")),
        };
        words.push(word);
        rest = left.trim_start();
    }
    words
}
