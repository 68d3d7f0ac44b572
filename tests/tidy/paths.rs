//! Extracts the paths that a Rust file refers to, both in `use` trees and inline, and resolves `self` and `super`.

use super::lexer::{Token, is_word, tokens};

/// A path such as `berth_controller::api::cluster`, with its line number.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct PathUse {
    pub(crate) path: Vec<String>,
    pub(crate) line: usize,
}

/// Returns every path of two or more segments in a source file, and every single-segment path in a `use`.
///
/// `file` is the file's module path from the crate root, such as `["api", "cluster"]`. Paths that start with `self` or
/// `super` are rewritten to start with `crate`.
pub(crate) fn used_paths(source: &str, file: &[String]) -> Vec<PathUse> {
    let tokens = tokens(source);
    let mut found = Vec::new();
    let mut at = 0;
    while at < tokens.len() {
        if tokens[at].text == "use" {
            at = tree(&tokens, at + 1, &[], &mut found);
        } else if [0, 1, 2].map(|ahead| text(&tokens, at + ahead)) == ["pub", "(", "in"] {
            // A visibility imports nothing.
            at = inline(&tokens, at + 3, &mut Vec::new());
        } else if is_word(&tokens[at].text) && text(&tokens, at + 1) == "::" {
            at = inline(&tokens, at, &mut found);
        } else {
            at += 1;
        }
    }
    for named in &mut found {
        named.path = resolve(std::mem::take(&mut named.path), file);
    }
    found
}

/// Parses one `use` tree that starts at the token `at`, and returns the position after it.
fn tree(tokens: &[Token], mut at: usize, prefix: &[String], found: &mut Vec<PathUse>) -> usize {
    let mut path = prefix.to_vec();
    let line = tokens.get(at).map_or(0, |token| token.line);
    loop {
        match text(tokens, at) {
            "{" => return group(tokens, at + 1, &path, found),
            "::" => at += 1,
            "as" => at += 2,
            word if is_word(word) => {
                path.push(word.to_owned());
                at += 1;
            }
            "*" => at += 1,
            _ => {
                found.push(PathUse { path, line });
                return at;
            }
        }
    }
}

fn group(tokens: &[Token], mut at: usize, prefix: &[String], found: &mut Vec<PathUse>) -> usize {
    loop {
        match text(tokens, at) {
            "," => at += 1,
            "}" => return at + 1,
            "" => return at,
            _ => at = tree(tokens, at, prefix, found),
        }
    }
}

fn inline(tokens: &[Token], mut at: usize, found: &mut Vec<PathUse>) -> usize {
    let line = tokens[at].line;
    let mut path = vec![tokens[at].text.clone()];
    while text(tokens, at + 1) == "::" && is_word(text(tokens, at + 2)) {
        at += 2;
        path.push(tokens[at].text.clone());
    }
    found.push(PathUse { path, line });
    at + 1
}

fn text(tokens: &[Token], at: usize) -> &str {
    tokens.get(at).map_or("", |token| token.text.as_str())
}

/// Rewrites a path that starts with `self` or `super` to start at the crate root. Nesting in inline modules (mostly
/// `mod tests`) is ignored: import boundaries lie between directories, so nesting within a file makes no difference.
fn resolve(path: Vec<String>, file: &[String]) -> Vec<String> {
    let supers = path.iter().take_while(|word| *word == "super").count();
    if supers == 0 && path.first().is_none_or(|first| first != "self") {
        return path;
    }
    let kept = file.len().saturating_sub(supers);
    let rest = path.into_iter().skip_while(|word| word == "super" || word == "self");
    std::iter::once("crate".to_owned()).chain(file[..kept].iter().cloned()).chain(rest).collect()
}

#[test]
fn expands_use_trees_and_resolves_super() {
    let source = "use crate::{a::{B, c as d}, e::*}; use super::f; pub(in crate::x) fn g() { super::super::h::i(); tokio::spawn(x) }";
    let file = ["x", "y", "z"].map(str::to_owned);
    let paths: Vec<_> = used_paths(source, &file).into_iter().map(|named| named.path.join("::")).collect();
    let expected =
        ["crate::a::B", "crate::a::c", "crate::e", "crate::x::y::f", "crate::x::h::i", "tokio::spawn"];
    assert_eq!(paths, expected);
}
