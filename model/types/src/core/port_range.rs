//! Port ranges in ECS's syntax, such as `8000-8010`. A range has at least two ports, and does not include port 0.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

/// An inclusive range of ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PortRange {
    first: u16,
    last: u16,
}

/// The error for a string that is not a valid port range.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("it must be two ports from 1 to 65535 separated by a hyphen, the lower first.")]
pub struct ParsePortRangeError;

// === impl PortRange ===

impl PortRange {
    /// Creates a range that starts at `first` and has `further` more ports. Returns `None` if the range would be a
    /// single port, start at 0 or go past 65535.
    pub fn new(first: u16, further: u16) -> Option<Self> {
        let last = first.checked_add(further)?;
        (first > 0 && further > 0).then_some(Self { first, last })
    }

    /// Returns the lowest port.
    pub fn first(self) -> u16 {
        self.first
    }

    /// Returns the number of ports in the range, not counting the first.
    pub fn extra_ports(self) -> u16 {
        self.last - self.first
    }

    /// Returns all ports in the range.
    pub fn ports(self) -> RangeInclusive<u16> {
        self.first..=self.last
    }

    /// Returns whether the two ranges share a port.
    pub fn overlaps(self, other: Self) -> bool {
        self.first <= other.last && other.first <= self.last
    }
}

impl FromStr for PortRange {
    type Err = ParsePortRangeError;

    fn from_str(text: &str) -> Result<Self, ParsePortRangeError> {
        let (first, last) = text.split_once('-').ok_or(ParsePortRangeError)?;
        let port = |text: &str| text.parse::<u16>().map_err(|_| ParsePortRangeError);
        let (first, last) = (port(first)?, port(last)?);
        last.checked_sub(first).and_then(|further| Self::new(first, further)).ok_or(ParsePortRangeError)
    }
}

impl fmt::Display for PortRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.first, self.last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_two_ports_the_lower_first() {
        for text in ["8000-8010", "1-2", "65534-65535"] {
            assert_eq!(text.parse::<PortRange>().map(|range| range.to_string()).as_deref(), Ok(text));
        }
        for text in ["", "8000", "8000-8000", "8010-8000", "0-1", "65535-65536", "a-b", "1-2-3"] {
            assert_eq!(text.parse::<PortRange>(), Err(ParsePortRangeError), "{text}");
        }
        assert_eq!(PortRange::new(65_535, 1), None);
    }

    #[test]
    fn ranges_that_share_a_port_overlap() {
        let range = |text: &str| text.parse::<PortRange>().unwrap();
        assert!(range("1-9").overlaps(range("9-10")) && range("9-10").overlaps(range("1-9")));
        assert!(!range("1-9").overlaps(range("10-11")));
    }
}
