//! The flags of a server, as the words of `BERTH_FLAGS`. A flag has at most one value.

use std::fmt;

use serde::Deserialize;

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(from = "String")]
pub(crate) struct Flags(Vec<String>);

// === impl Flags ===

impl Flags {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn words(&self) -> &[String] {
        &self.0
    }

    /// Appends flags with their values, in place of all flags of the same names.
    pub(crate) fn add(&mut self, words: &[String]) {
        words
            .iter()
            .filter(|word| word.starts_with("--"))
            .filter_map(|word| word.split('=').next())
            .for_each(|flag| self.remove(flag));
        self.0.extend_from_slice(words);
    }

    /// Returns the value of `flag`, which is empty for a switch.
    pub(crate) fn get(&self, flag: &str) -> Option<&str> {
        let at = self.position(flag)?;
        let next = self.0.get(at + 1).map(String::as_str).filter(|next| !next.starts_with("--"));
        Some(self.0[at].split_once('=').map(|(_, value)| value).or(next).unwrap_or_default())
    }

    /// Sets `flag`, as a switch if `value` is empty. A flag that has this value keeps its place.
    pub(crate) fn set(&mut self, flag: &str, value: &str) {
        if self.get(flag) != Some(value) {
            self.remove(flag);
            self.0.extend([flag, value].into_iter().filter(|word| !word.is_empty()).map(str::to_owned));
        }
    }

    pub(crate) fn remove(&mut self, flag: &str) {
        while let Some(at) = self.position(flag) {
            self.0.remove(at);
            if self.0.get(at).is_some_and(|next| !next.starts_with("--")) {
                self.0.remove(at);
            }
        }
    }

    fn position(&self, flag: &str) -> Option<usize> {
        self.0.iter().position(|word| word.split('=').next() == Some(flag))
    }
}

impl From<String> for Flags {
    fn from(text: String) -> Self {
        Self(text.split_whitespace().map(str::to_owned).collect())
    }
}

impl fmt::Display for Flags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(" "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changing_one_flag_keeps_the_others() {
        let mut flags = Flags::from("--advertise a:1 --bootstrap --log=debug --join b:1".to_owned());
        assert_eq!(
            [flags.get("--bootstrap"), flags.get("--log"), flags.get("--lo")],
            [Some(""), Some("debug"), None]
        );
        flags.remove("--bootstrap");
        flags.set("--advertise", "a:1");
        flags.set("--join", "c:1");
        flags.set("--aws-tls", "");
        assert_eq!(flags.to_string(), "--advertise a:1 --log=debug --join c:1 --aws-tls");
    }
}
