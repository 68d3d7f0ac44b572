//! Maps AWS-style availability zone names to the hosts' zones. `us-east-1a` names the region's first zone, whatever the
//! hosts call it. The `a` is the zone's letter.
//!
//! A zone is assigned the first free letter and never loses it. A zone that hosts already call `us-east-1b` gets the
//! letter `b`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The mapping from zone letters (the `a` of `us-east-1a`) to the zone names that hosts use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ZoneLetters(BTreeMap<char, String>);

/// Returns the trailing letter of a zone name such as `us-east-1a`, or `None` if the name is not of that form for this
/// region.
pub fn letter(name: &str, region: &str) -> Option<char> {
    match name.strip_prefix(region)?.as_bytes() {
        &[letter @ b'a'..=b'z'] => Some(char::from(letter)),
        _ => None,
    }
}

/// Returns the zero-based position of a letter in the alphabet.
pub fn position(letter: char) -> usize {
    ('a'..letter).count()
}

/// Returns the AWS-style zone id for a zone letter: `use1-az1` for `us-east-1a`.
pub fn id(letter: char, region: &str) -> String {
    let directions = ["north", "south", "east", "west", "central"];
    let short = directions.iter().fold(region.replace('-', ""), |text, word| text.replace(word, &word[..1]));
    format!("{short}-az{}", position(letter) + 1)
}

// === impl ZoneLetters ===

impl ZoneLetters {
    /// Returns whether no availability zone has been assigned a letter (the `a` of `us-east-1a`) yet.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the zone that a zone letter (the `a` of `us-east-1a`) is assigned to.
    pub fn zone(&self, letter: char) -> Option<&str> {
        self.0.get(&letter).map(String::as_str)
    }

    /// Returns the letter that is assigned to a zone.
    pub fn of(&self, zone: &str) -> Option<char> {
        self.iter().find(|(_, named)| *named == zone).map(|(letter, _)| letter)
    }

    /// Returns the zone letters and their zones, in alphabetical order.
    pub fn iter(&self) -> impl Iterator<Item = (char, &str)> {
        self.0.iter().map(|(letter, zone)| (*letter, zone.as_str()))
    }

    /// Assigns a letter to each of `zones` that has none, in the order given.
    pub fn assign<'a>(&mut self, zones: impl IntoIterator<Item = &'a String>, region: &str) {
        let mut others = Vec::new();
        for zone in zones {
            match letter(zone, region) {
                Some(own) => drop(self.0.entry(own).or_insert_with(|| zone.clone())),
                None => others.push(zone),
            }
        }
        for zone in others {
            let free = ('a'..='z').find(|letter| !self.0.contains_key(letter));
            if let (Some(free), None) = (free, self.of(zone)) {
                self.0.insert(free, zone.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zone_never_loses_its_letter() {
        let mut letters = ZoneLetters::default();
        letters.assign(&["rack5", "us-east-1b"].map(String::from), "us-east-1");
        letters.assign(&["rack1", "rack5", "us-east-1a"].map(String::from), "us-east-1");
        assert_eq!(Vec::from_iter(letters.iter()), [('a', "rack5"), ('b', "us-east-1b"), ('c', "rack1")]);
    }

    #[test]
    fn zone_names_and_ids_match_those_of_aws() {
        assert_eq!(letter("us-east-1c", "us-east-1"), Some('c'));
        for other in ["us-east-1", "us-east-12", "us-east-1ab", "eu-west-1a", "a"] {
            assert_eq!(letter(other, "us-east-1"), None, "{other}");
        }
        assert_eq!(id('a', "us-east-1"), "use1-az1");
        assert_eq!(id('c', "ap-southeast-2"), "apse2-az3");
    }
}
