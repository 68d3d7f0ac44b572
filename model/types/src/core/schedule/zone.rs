//! The rules of time zones. They differ between releases and can differ between controllers, so `apply` must not use them.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use jiff::tz::{TimeZone, TimeZoneDatabase};

static OVERRIDES: OnceLock<BTreeMap<String, TimeZone>> = OnceLock::new();

/// The year of the built-in rules. `tests/tidy` fails if the crate that has them changes.
const BUILT_IN_YEAR: i64 = 2026;

/// Returns the year of the built-in time zone rules, or `None` if the operator has replaced them with
/// [`override_rules`].
pub fn built_in_year() -> Option<i64> {
    OVERRIDES.get().is_none().then_some(BUILT_IN_YEAR)
}

/// Replaces the built-in rules of these zones. Only the first call in a process has an effect.
pub fn override_rules(zones: BTreeMap<String, TimeZone>) {
    OVERRIDES.get_or_init(|| zones);
}

/// Returns the zone with exactly this IANA name. An empty name means UTC.
pub(super) fn find(name: &str) -> Option<TimeZone> {
    if name.is_empty() {
        return Some(TimeZone::UTC);
    }
    let built_in =
        || TimeZoneDatabase::bundled().get(name).ok().filter(|zone| zone.iana_name() == Some(name));
    OVERRIDES.get().and_then(|zones| zones.get(name).cloned()).or_else(built_in)
}
