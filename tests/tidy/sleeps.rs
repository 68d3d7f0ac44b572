//! Checks that tests do not sleep, which makes them slow on one machine and flaky on another.

use super::assert_clean;
use super::files::{SourceFile, rust};
use super::lexer::tokens;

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
