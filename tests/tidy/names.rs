//! Checks that names use ECS's terms and avoid meaningless words, and that tests do not sleep. Only names defined in
//! this repository are checked, not those of third-party crates.

use super::assert_clean;
use super::files::{SourceFile, rust};
use super::lexer::{Token, is_word, tokens};

const BANNED: [&str; 9] = ["pod", "pods", "master", "manager", "helper", "helpers", "util", "utils", "misc"];
const BANNED_PREFIXES: [&str; 3] = ["handle_", "process_", "do_"];

/// A name that a source file defines, with its line number.
struct DefinedName {
    name: String,
    line: usize,
}

#[test]
fn no_name_contains_a_banned_word() {
    let mut objections = Vec::new();
    for file in rust() {
        let bad = defined_names(&tokens(&file.text)).into_iter().filter(|given| is_banned(&given.name));
        objections.extend(bad.map(|given| format!("{}:{}: `{}`", file.path, given.line, given.name)));
        let module = file.path.rsplit('/').next().unwrap_or_default().trim_end_matches(".rs");
        if is_banned(module) {
            objections.push(format!("{}: the module's name", file.path));
        }
    }
    assert_clean("CONTRIBUTING.md has the words for it", &objections);
}

#[test]
fn no_test_sleeps() {
    let mut objections = Vec::new();
    for file in rust() {
        // With a paused or simulated clock, sleeping takes no real time and causes no races.
        let is_simulated =
            file.path.contains("/simulated/") || file.path.starts_with("controller/tests/simulation/");
        if file.text.contains("start_paused") || is_simulated {
            continue;
        }
        // The harness's polling loop has to sleep between attempts.
        if file.path == "tests/src/harness/wait.rs" {
            continue;
        }
        let first_line = first_test_line(&file);
        let tokens = tokens(&file.text);
        let sleeps = tokens.iter().filter(|token| token.line >= first_line && token.text == "sleep");
        objections.extend(sleeps.map(|token| format!("{}:{}", file.path, token.line)));
    }
    assert_clean("wait for a condition with a deadline, or pause the clock", &objections);
}

/// Returns the line at which a file's test code starts, or `usize::MAX` if it has none.
fn first_test_line(file: &SourceFile) -> usize {
    // The test application in `tests/app` is an ordinary binary, not test code.
    let is_program = file.path.starts_with("tests/app/");
    let is_test =
        file.path.starts_with("tests/") || file.path.ends_with("/tests.rs") || file.path.contains("/tests/");
    if is_test && !is_program {
        return 0;
    }
    if is_program {
        return usize::MAX;
    }
    // Search for `mod tests` specifically, because other `#[cfg(test)]` items can appear among the production code.
    let marker = file.text.find("#[cfg(test)]\nmod tests");
    marker.map_or(usize::MAX, |at| file.text[..at].lines().count() + 1)
}

/// Returns the names that the tokens define: items such as `fn` and `struct`, `let` bindings, and public fields.
fn defined_names(tokens: &[Token]) -> Vec<DefinedName> {
    const KEYWORDS: [&str; 9] = ["fn", "struct", "enum", "trait", "type", "mod", "const", "static", "let"];
    let mut given = Vec::new();
    for (index, token) in tokens.iter().enumerate() {
        let name = match token.text.as_str() {
            word if KEYWORDS.contains(&word) => after_modifiers(tokens, index + 1),
            "pub" => public_field(tokens, index + 1),
            _ => None,
        };
        if let Some(name) = name.filter(|name| is_word(&name.text)) {
            given.push(DefinedName { name: name.text.clone(), line: name.line });
        }
    }
    given
}

fn after_modifiers(tokens: &[Token], index: usize) -> Option<&Token> {
    let token = tokens.get(index)?;
    let is_modifier = ["mut", "ref", "fn"].contains(&token.text.as_str());
    if is_modifier { tokens.get(index + 1) } else { Some(token) }
}

/// Returns the field name in `pub name:` or `pub(crate) name:`. `index` is the position after `pub`.
fn public_field(tokens: &[Token], mut index: usize) -> Option<&Token> {
    if tokens.get(index)?.text == "(" {
        index += tokens[index..].iter().position(|token| token.text == ")")? + 1;
    }
    let name = tokens.get(index)?;
    (tokens.get(index + 1)?.text == ":").then_some(name)
}

fn is_banned(name: &str) -> bool {
    let segments = segments(name);
    segments.iter().any(|segment| BANNED.contains(&segment.as_str()))
        || BANNED_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// Splits a name in `snake_case`, `CamelCase` or `SCREAMING_CASE` into lower-case words.
fn segments(name: &str) -> Vec<String> {
    let mut segments = vec![String::new()];
    let mut previous_lower = false;
    for char in name.chars() {
        if char == '_' || (char.is_uppercase() && previous_lower) {
            segments.push(String::new());
        }
        if char != '_' {
            segments.last_mut().expect("the list starts with one segment").extend(char.to_lowercase());
        }
        previous_lower = char.is_lowercase() || char.is_ascii_digit();
    }
    segments.retain(|segment| !segment.is_empty());
    segments
}

#[test]
fn a_banned_word_is_found_inside_a_name_but_not_inside_a_word() {
    let banned = ["TaskManager", "list_pods", "fn_helper", "MISC_COUNT", "handle_request", "do_it"];
    let fine =
        ["worker_node", "podium", "Handle", "processed", "database", "doctor", "masterless", "JobData"];
    assert_eq!(banned.map(is_banned), [true; 6]);
    assert_eq!(fine.map(is_banned), [false; 8]);
}

#[test]
fn only_names_defined_in_the_file_are_checked() {
    let source =
        "use openraft::Node; fn spawn(node: Node) { let pod = 1; info!(node); } struct Job; pub data: u8";
    let names: Vec<_> = defined_names(&tokens(source)).into_iter().map(|given| given.name).collect();
    assert_eq!(names, ["spawn", "pod", "Job", "data"]);
}
