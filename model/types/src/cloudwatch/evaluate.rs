//! Determines an alarm's state from the latest data points of its metric. Source: CloudWatch user guide, "Configuring
//! how alarms treat missing data".

use serde::{Deserialize, Serialize};

/// The state of an alarm.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlarmState {
    /// There is not enough data to determine the state.
    #[default]
    InsufficientData,
    /// The alarm's condition is not met.
    Ok,
    /// The alarm's condition is met.
    Alarm,
}

/// The treatment of periods without a data point (`TreatMissingData`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TreatMissingData {
    /// Older data points are used in place of missing ones. If there are none, the alarm's state is
    /// `INSUFFICIENT_DATA`.
    #[default]
    Missing,
    /// Missing data points are ignored. Without any data, the alarm stays in its current state.
    Ignore,
    /// A missing data point counts as breaching the threshold.
    Breaching,
    /// A missing data point counts as within the threshold.
    NotBreaching,
}

/// The comparison by which a data point breaches a threshold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Comparison {
    /// The value is greater than or equal to the threshold.
    AtLeast,
    /// The value is greater than the threshold.
    Above,
    /// The value is less than the threshold.
    Below,
    /// The value is less than or equal to the threshold.
    AtMost,
}

/// The "M out of N" condition of an alarm: M of the last N data points must breach the threshold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatapointsToAlarm {
    /// The number of data points that must breach the threshold (`DatapointsToAlarm`).
    pub breaching: u32,
    /// The number of data points that are evaluated (`EvaluationPeriods`).
    pub of: u32,
}

/// The number of periods that are read in addition to an alarm's evaluation periods, because data points may arrive
/// late. Source: CloudWatch user guide, "Configuring how alarms treat missing data", whose examples read five periods
/// to evaluate three.
pub const EXTRA_PERIODS: u32 = 2;

// === impl DatapointsToAlarm ===

impl DatapointsToAlarm {
    /// Returns the alarm's new state, where `now` is its current state. `breaches` has an entry for each period, newest
    /// first: whether its data point breaches the threshold, or `None` if the data point is missing.
    pub fn evaluate(
        self,
        breaches: &[Option<bool>],
        treat_missing_data: TreatMissingData,
        now: AlarmState,
    ) -> AlarmState {
        let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
        let real: Vec<bool> = breaches.iter().filter_map(|breach| *breach).collect();
        let breaching = |of: &[bool]| count(of.iter().filter(|breach| **breach).count());
        let alarm_if = |is_it: bool| if is_it { AlarmState::Alarm } else { AlarmState::Ok };
        let wanted = usize::try_from(self.of).unwrap_or(usize::MAX);
        if real.len() >= wanted {
            return alarm_if(breaching(&real[..wanted]) >= self.breaching);
        }
        let (found, gaps) = (breaching(&real), self.of - count(real.len()));
        match treat_missing_data {
            TreatMissingData::Breaching => return alarm_if(found + gaps >= self.breaching),
            TreatMissingData::NotBreaching => return alarm_if(found >= self.breaching),
            TreatMissingData::Missing if real.is_empty() => return AlarmState::InsufficientData,
            TreatMissingData::Ignore if real.is_empty() => return now,
            TreatMissingData::Missing | TreatMissingData::Ignore => {}
        }
        if found >= self.breaching || real.contains(&false) {
            return alarm_if(found >= self.breaching);
        }
        // All available data points breach the threshold, but there are too few to trigger the alarm. If the oldest
        // breaching data point is old enough, the missing data points after it count as breaching.
        let oldest = breaches.iter().rposition(|breach| *breach == Some(true)).map(count);
        let is_old = oldest.is_some_and(|ago| ago >= self.breaching.saturating_sub(1));
        if treat_missing_data == TreatMissingData::Missing && is_old { AlarmState::Alarm } else { now }
    }
}

// === impl Comparison ===

impl Comparison {
    /// Returns whether `value` breaches `threshold`.
    pub fn is_breached(self, value: f64, threshold: f64) -> bool {
        match self {
            Self::AtLeast => value >= threshold,
            Self::Above => value > threshold,
            Self::Below => value < threshold,
            Self::AtMost => value <= threshold,
        }
    }

    /// Parses a `ComparisonOperator` of the API.
    pub fn parse(text: &str) -> Option<Self> {
        Some(match text {
            "GreaterThanOrEqualToThreshold" => Self::AtLeast,
            "GreaterThanThreshold" => Self::Above,
            "LessThanThreshold" => Self::Below,
            "LessThanOrEqualToThreshold" => Self::AtMost,
            _ => return None,
        })
    }

    /// Returns the wording for state reasons, as in `was greater than the threshold`.
    pub const fn description(self) -> &'static str {
        match self {
            Self::AtLeast => "greater than or equal to",
            Self::Above => "greater than",
            Self::Below => "less than",
            Self::AtMost => "less than or equal to",
        }
    }
}

// === impl Missing ===

impl TreatMissingData {
    /// Parses a `TreatMissingData` value of the API.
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
    /// Returns the state as the API spells it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::InsufficientData => "INSUFFICIENT_DATA",
            Self::Ok => "OK",
            Self::Alarm => "ALARM",
        }
    }

    /// Parses a `StateValue` of the API.
    pub fn parse(text: &str) -> Option<Self> {
        [Self::InsufficientData, Self::Ok, Self::Alarm].into_iter().find(|state| state.as_str() == text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The examples in the CloudWatch user guide, and cases that follow from its rule. The newest data point is on the
    /// right: `0` is within the threshold, `X` is breaching and `-` is missing.
    #[test]
    fn alarm_states_match_the_user_guide() {
        use super::AlarmState::{Alarm, InsufficientData, Ok};
        // A placeholder for the alarm's previous state. A row that expects `KEEP` expects the state to stay unchanged.
        const KEEP: AlarmState = InsufficientData;
        // Columns: evaluation periods, data points to alarm, the data points, and the expected states for missing,
        // ignore, breaching and notBreaching.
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
            let kinds = [
                TreatMissingData::Missing,
                TreatMissingData::Ignore,
                TreatMissingData::Breaching,
                TreatMissingData::NotBreaching,
            ];
            let judged =
                kinds.map(|missing| DatapointsToAlarm { breaching, of }.evaluate(&breaches, missing, KEEP));
            assert_eq!(judged, expected, "{breaching} of {of}: {points}");
        }
    }

    #[test]
    fn only_inclusive_comparisons_breach_at_the_threshold() {
        let at = [Comparison::AtLeast, Comparison::Above, Comparison::Below, Comparison::AtMost];
        assert_eq!(at.map(|comparison| comparison.is_breached(5.0, 5.0)), [true, false, false, true]);
    }
}
