//! How an alarm is, by the newest figures of its metric. Source: CloudWatch user guide, "Configuring how alarms treat missing data".

use serde::{Deserialize, Serialize};

/// How an alarm is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlarmState {
    /// Nobody can tell.
    #[default]
    InsufficientData,
    /// All is well.
    Ok,
    /// Something is not.
    Alarm,
}

/// What a time without a figure counts as.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Missing {
    /// Older figures count in its place; without any nobody can tell.
    #[default]
    Missing,
    /// Nothing: the alarm is as it was.
    Ignore,
    /// One past the threshold.
    Breaching,
    /// One that is not.
    NotBreaching,
}

/// How a figure is past a threshold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Comparison {
    /// It is at least as high.
    AtLeast,
    /// It is higher.
    Above,
    /// It is lower.
    Below,
    /// It is at most as high.
    AtMost,
}

/// So many figures of so many have to be past the threshold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Need {
    /// So many.
    pub breaching: u32,
    /// Of so many.
    pub of: u32,
}

/// Times that are looked at beyond those that an alarm names: a figure may come late. Source: as above, whose examples have five for three.
pub const MORE: u32 = 2;

// === impl Need ===

impl Need {
    /// How the alarm is. `breaches` says of each time whether its figure is past the threshold, the newest first; nothing where there is none.
    pub fn judge(self, breaches: &[Option<bool>], missing: Missing, now: AlarmState) -> AlarmState {
        let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
        let real: Vec<bool> = breaches.iter().filter_map(|breach| *breach).collect();
        let breaching = |of: &[bool]| count(of.iter().filter(|breach| **breach).count());
        let alarm_if = |is_it: bool| if is_it { AlarmState::Alarm } else { AlarmState::Ok };
        let wanted = usize::try_from(self.of).unwrap_or(usize::MAX);
        if real.len() >= wanted {
            return alarm_if(breaching(&real[..wanted]) >= self.breaching);
        }
        let (found, gaps) = (breaching(&real), self.of - count(real.len()));
        match missing {
            Missing::Breaching => return alarm_if(found + gaps >= self.breaching),
            Missing::NotBreaching => return alarm_if(found >= self.breaching),
            Missing::Missing if real.is_empty() => return AlarmState::InsufficientData,
            Missing::Ignore if real.is_empty() => return now,
            Missing::Missing | Missing::Ignore => {}
        }
        if found >= self.breaching || real.contains(&false) {
            return alarm_if(found >= self.breaching);
        }
        // All that there are are past it, and they are too few. An old one is taken for those that are missing since.
        let oldest = breaches.iter().rposition(|breach| *breach == Some(true)).map(count);
        let is_old = oldest.is_some_and(|ago| ago >= self.breaching.saturating_sub(1));
        if missing == Missing::Missing && is_old { AlarmState::Alarm } else { now }
    }
}

// === impl Comparison ===

impl Comparison {
    /// Whether a figure is past the threshold.
    pub fn holds(self, value: f64, threshold: f64) -> bool {
        match self {
            Self::AtLeast => value >= threshold,
            Self::Above => value > threshold,
            Self::Below => value < threshold,
            Self::AtMost => value <= threshold,
        }
    }

    /// The one of this name in the API.
    pub fn parse(text: &str) -> Option<Self> {
        Some(match text {
            "GreaterThanOrEqualToThreshold" => Self::AtLeast,
            "GreaterThanThreshold" => Self::Above,
            "LessThanThreshold" => Self::Below,
            "LessThanOrEqualToThreshold" => Self::AtMost,
            _ => return None,
        })
    }

    /// As reasons have it: `was greater than the threshold`.
    pub const fn words(self) -> &'static str {
        match self {
            Self::AtLeast => "greater than or equal to",
            Self::Above => "greater than",
            Self::Below => "less than",
            Self::AtMost => "less than or equal to",
        }
    }
}

// === impl Missing ===

impl Missing {
    /// The one of this name in the API.
    pub fn parse(text: &str) -> Option<Self> {
        Some(match text {
            "" | "missing" => Self::Missing,
            "ignore" => Self::Ignore,
            "breaching" => Self::Breaching,
            "notBreaching" => Self::NotBreaching,
            _ => return None,
        })
    }
}

// === impl AlarmState ===

impl AlarmState {
    /// As the API spells it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::InsufficientData => "INSUFFICIENT_DATA",
            Self::Ok => "OK",
            Self::Alarm => "ALARM",
        }
    }

    /// The one of this name in the API.
    pub fn parse(text: &str) -> Option<Self> {
        [Self::InsufficientData, Self::Ok, Self::Alarm].into_iter().find(|state| state.as_str() == text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rows of the guide, and what follows from their rule. Newest right: `0` is good, `X` past the threshold, `-` missing.
    #[test]
    fn an_alarm_is_as_the_guide_says() {
        use super::AlarmState::{Alarm, InsufficientData, Ok};
        // Its state before, which nothing else is here.
        const KEEP: AlarmState = InsufficientData;
        // of, breaching, points, and how it is with missing, ignore, breaching, notBreaching
        let rows = [
            (3, 3, "0-X-X", [Ok, Ok, Ok, Ok]),
            (3, 3, "0----", [Ok, Ok, Ok, Ok]),
            (3, 3, "-----", [InsufficientData, KEEP, Alarm, Ok]),
            (3, 3, "0XX-X", [Alarm, Alarm, Alarm, Alarm]),
            (3, 3, "--X--", [Alarm, KEEP, Alarm, Ok]),
            (3, 2, "0-X-X", [Alarm, Alarm, Alarm, Alarm]),
            (3, 2, "00X0X", [Alarm, Alarm, Alarm, Alarm]),
            (3, 2, "0-X--", [Ok, Ok, Alarm, Ok]),
            (3, 2, "----0", [Ok, Ok, Alarm, Ok]),
            (3, 2, "---X-", [Alarm, KEEP, Alarm, Ok]),
            (3, 3, "----X", [KEEP, KEEP, Alarm, Ok]),
            (3, 3, "---X-", [KEEP, KEEP, Alarm, Ok]),
            (1, 1, "X--", [Alarm, Alarm, Alarm, Alarm]),
            (1, 1, "---", [InsufficientData, KEEP, Alarm, Ok]),
            (5, 4, "---XXXX", [Alarm, Alarm, Alarm, Alarm]),
            (5, 4, "----XXX", [KEEP, KEEP, Alarm, Ok]),
            (3, 1, "----X", [Alarm, Alarm, Alarm, Alarm]),
        ];
        for (of, breaching, points, expected) in rows {
            let breach = |point: char| (point != '-').then_some(point == 'X');
            let breaches: Vec<Option<bool>> = points.chars().rev().map(breach).collect();
            let kinds = [Missing::Missing, Missing::Ignore, Missing::Breaching, Missing::NotBreaching];
            let judged = kinds.map(|missing| Need { breaching, of }.judge(&breaches, missing, KEEP));
            assert_eq!(judged, expected, "{breaching} of {of}: {points}");
        }
    }

    #[test]
    fn what_is_at_the_threshold_is_past_it_where_that_is_said() {
        let at = [Comparison::AtLeast, Comparison::Above, Comparison::Below, Comparison::AtMost];
        assert_eq!(at.map(|comparison| comparison.holds(5.0, 5.0)), [true, false, false, true]);
    }
}
