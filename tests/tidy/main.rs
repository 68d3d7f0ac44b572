//! Checks of the source tree itself: dependency boundaries, stored names, comments and documents.
//!
//! They are ordinary tests. Each reads the working tree and reports the file and line of every violation. Where a rule
//! has an exception, the reason is written beside it.
#![forbid(unsafe_code)]

mod boundaries;
mod cycles;
mod documents;
mod files;
mod lexer;
mod manual;
mod paths;
mod sleeps;
mod stops;
mod stored;
mod units;

/// Fails the test if there are any violations of `rule`, and lists all of them.
fn assert_clean(rule: &str, objections: &[String]) {
    assert!(objections.is_empty(), "{rule}:\n  {}", objections.join("\n  "));
}
