//! The version of this program, and the commit that it was built from.
//!
//! Each `main` passes the commit to [`set_commit`]. If a library read it at compile time, every commit would recompile
//! all crates that depend on that library.

use std::sync::OnceLock;

/// The version of Berth, such as `0.4.0`.
pub const NUMBER: &str = env!("CARGO_PKG_VERSION");

static COMMIT: OnceLock<&'static str> = OnceLock::new();

/// Records the commit of this program. Call it first in `main`, with `option_env!("BERTH_COMMIT")`.
pub fn set_commit(commit: Option<&'static str>) {
    COMMIT.get_or_init(|| commit.unwrap_or_default());
}

/// Returns the abbreviated commit of this program. It is empty if the build did not name one.
pub fn commit() -> &'static str {
    COMMIT.get().copied().unwrap_or_default()
}

/// Returns what `--version` prints after the program's name, such as `0.4.0 (af7cb93f)`.
pub fn long() -> &'static str {
    static LONG: OnceLock<String> = OnceLock::new();
    LONG.get_or_init(|| with_commit(NUMBER, commit())).as_str()
}

/// Formats any program's version like [`long`].
pub fn with_commit(number: &str, commit: &str) -> String {
    if commit.is_empty() { number.to_owned() } else { format!("{number} ({commit})") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_names_its_commit_if_it_has_one() {
        assert_eq!(with_commit("0.4.0", "af7cb93f"), "0.4.0 (af7cb93f)");
        assert_eq!(with_commit("0.4.0", ""), "0.4.0");
    }
}
