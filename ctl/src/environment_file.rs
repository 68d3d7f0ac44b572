//! `agent.env` and `proxy.env`: the `BERTH_FLAGS` line of a systemd environment file. Other lines and flags are preserved.

use std::io::ErrorKind;
use std::path::PathBuf;

use crate::failure::{Failure, OrUsage as _};
use crate::profile::write_private;
use crate::server_flags::Flags;

/// The directory in which the systemd units expect the identity and environment files.
pub(crate) const CONFIG_DIR: &str = "/etc/berth";

const VARIABLE: &str = "BERTH_FLAGS=";

/// Characters that systemd would interpret in an environment file.
const SPECIAL: [char; 5] = ['"', '\'', '\\', '$', '`'];

#[derive(Debug, Default, PartialEq)]
pub(crate) struct Environment {
    path: PathBuf,
    other_lines: Vec<String>,
    flags: Flags,
}

// === impl Environment ===

impl Environment {
    /// Loads an environment file. A missing file is treated as empty.
    pub(crate) fn load(path: PathBuf) -> Result<Self, Failure> {
        let text = match std::fs::read_to_string(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            read => read.or_usage(|| format!("reading {}", path.display()))?,
        };
        let parsed = Self::parse(&text).ok_or_else(|| {
            Failure::usage(format!("BERTH_FLAGS in {} has quotes, escapes or variables", path.display()))
                .hint("write it as plain words on one line, and put other values into a --config file")
        })?;
        Ok(Self { path, ..parsed })
    }

    fn parse(text: &str) -> Option<Self> {
        let mut parsed = Self::default();
        for line in text.lines() {
            let Some(value) = line.trim().strip_prefix(VARIABLE) else {
                parsed.other_lines.push(line.to_owned());
                continue;
            };
            let unquoted =
                ['"', '\''].into_iter().find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
            let value = Some(unquoted.unwrap_or(value)).filter(|value| !value.contains(SPECIAL))?;
            parsed.flags = value.to_owned().into();
        }
        Some(parsed)
    }

    pub(crate) fn flags(&self) -> &[String] {
        self.flags.words()
    }

    /// Returns the value of `flag`, or `None` if it is not set.
    pub(crate) fn get(&self, flag: &str) -> Option<String> {
        self.flags.get(flag).map(str::to_owned)
    }

    /// Sets `flag` to `value`. Does nothing if `value` is `None`.
    pub(crate) fn set(&mut self, flag: &str, value: Option<&str>) -> Result<(), Failure> {
        value.map_or(Ok(()), |value| self.add(&[flag.to_owned(), value.to_owned()]))
    }

    /// Appends flags with their values, replacing existing flags of the same names.
    pub(super) fn add(&mut self, words: &[String]) -> Result<(), Failure> {
        let is_unsafe = |char: char| char.is_whitespace() || char.is_control() || SPECIAL.contains(&char);
        if let Some(word) = words.iter().find(|word| word.is_empty() || word.contains(is_unsafe)) {
            return Err(Failure::usage(format!("{word:?} cannot be written to an environment file"))
                .hint("values cannot be empty or contain spaces, quotes, backslashes or $; use a --config file for those"));
        }
        self.flags.add(words);
        Ok(())
    }

    /// Adds a variable unless the file has it. Unlike a flag, a variable does not keep an older agent from starting.
    pub(super) fn suggest(&mut self, name: &str, value: &str) {
        if !self.other_lines.iter().any(|line| line.contains(name)) {
            self.other_lines.push(format!("{name}={value}"));
        }
    }

    pub(crate) fn store(&self) -> Result<(), Failure> {
        write_private(&self.path, &self.text()).or_usage(|| format!("writing {}", self.path.display()))
    }

    fn text(&self) -> String {
        let others: String = self.other_lines.iter().flat_map(|line| [line.as_str(), "\n"]).collect();
        format!("{others}{VARIABLE}{}\n", self.flags)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn flags_are_replaced_by_name_and_the_rest_is_preserved() {
        let text =
            "# mine\nBERTH_FLAGS=\"--controllers=old:1 --zone a --log-json --attribute k=v\"\nHTTP_PROXY=x\n";
        let mut environment = Environment::parse(text).unwrap();
        assert_eq!(environment.get("--controllers").as_deref(), Some("old:1"));
        assert_eq!(environment.get("--zone").as_deref(), Some("a"));
        for _ in 0..2 {
            environment.set("--controllers", Some("new:1")).unwrap();
            environment.set("--zone", None).unwrap();
        }
        let expected =
            "# mine\nHTTP_PROXY=x\nBERTH_FLAGS=--zone a --log-json --attribute k=v --controllers new:1\n";
        assert_eq!(environment.text(), expected);
        assert_eq!(Environment::parse("BERTH_FLAGS=--zone a \\\n --log-json"), None);
    }

    proptest! {
        #[test]
        fn a_value_is_rejected_or_read_back_unchanged(text in "(BERTH_FLAGS=|[-a=\"' \n]){0,12}", value in "[a=\"$ \n#]{0,4}") {
            let Some(mut environment) = Environment::parse(&text) else { return Ok(()) };
            if environment.set("--zone", Some(&value)).is_ok() {
                prop_assert_eq!(environment.get("--zone"), Some(value));
                prop_assert_eq!(Environment::parse(&environment.text()), Some(environment));
            }
        }
    }
}
