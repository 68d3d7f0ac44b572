//! The errors of reading YAML. Lines are numbered from 1.

/// The reason why a YAML text was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The parser's message, which includes the position.
    #[error("not valid YAML: {0}")]
    Syntax(String),
    #[error("line {line}: {problem}")]
    Invalid { line: u64, problem: String },
    #[error("line {line}: with its aliases, the document expands to more than {limit} bytes")]
    TooLarge { line: u64, limit: usize },
}
