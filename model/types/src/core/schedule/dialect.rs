//! Adapts AWS's cron syntax to the croner crate: ranges that wrap around (`22-3`, `NOV-FEB`), `L` as the last day of
//! the week, and years up to 2199.

use std::ops::RangeInclusive;

use croner::Cron;
use croner::parser::CronParser;

/// The maximum length of a cron expression. Earlier versions of Berth stored expressions longer than this. Source:
/// Application Auto Scaling API, `Schedule`.
const LENGTH: usize = 1_600;
/// The years that AWS allows. They also bound the search for a date that does not exist, such as 30 February.
const YEARS: RangeInclusive<u16> = 1970..=2199;
/// The flag that the croner crate sets on a field value that matches without a modifier such as `L`.
const MATCHES: u8 = 1;

/// A cron field: its range of values, and the names of those values in order.
struct Field(RangeInclusive<usize>, &'static [&'static str]);

const SIXTY: Field = Field(0..=59, &[]);
const HOURS: Field = Field(0..=23, &[]);
const DAYS: Field = Field(1..=31, &[]);
const MONTHS: Field =
    Field(1..=12, &["JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC"]);
/// The weekdays in crontab's numbering, where Sunday is 0. There is no equivalent constant for AWS's numbering, in
/// which the croner crate already handles ranges that wrap around.
const WEEKDAYS: Field = Field(0..=6, &["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"]);

/// Parses a cron expression with the five fields of crontab, or with seven that include seconds and years.
pub(super) fn parse(parser: &CronParser, text: &str) -> Result<Cron, String> {
    if text.len() > LENGTH {
        return Err(format!("it has more than {LENGTH} characters"));
    }
    let mut parts: Vec<String> = text.split_whitespace().map(str::to_ascii_uppercase).collect();
    let (fields, weekday) = match parts.len() {
        7 => ([SIXTY, SIXTY, HOURS, DAYS, MONTHS], 5),
        _ => ([SIXTY, HOURS, DAYS, MONTHS, WEEKDAYS], 4),
    };
    for (part, field) in parts.iter_mut().zip(fields) {
        let items = part.split(',').map(|item| field.expand(item).unwrap_or_else(|| item.to_owned()));
        *part = items.collect::<Vec<_>>().join(",");
    }
    if let Some(part) = parts.get_mut(weekday).filter(|part| *part == "L") {
        *part = "SAT".to_owned();
    }
    let mut cron = parser.parse(&parts.join(" ")).map_err(|error| error.to_string())?;
    let mut years = croner::CronPattern::new("").years;
    for year in YEARS.filter(|year| cron.pattern.year_match(i32::from(*year)).unwrap_or(false)) {
        years.set_bit(year, MATCHES).map_err(|error| error.to_string())?;
    }
    cron.pattern.years = years;
    Ok(cron)
}

/// If the day of the month in a seven-field expression is `L-N`, returns N and the expression with every day that this
/// can mean in some month.
pub(super) fn before_last_day(text: &str) -> Option<(String, i8)> {
    let mut parts: Vec<&str> = text.split_whitespace().collect();
    let days = parts.get(3)?.strip_prefix("L-")?.parse::<i8>().ok().filter(|days| (0..=30).contains(days))?;
    let candidates = format!("{}-{}", (28 - days).max(1), 31 - days);
    parts[3] = &candidates;
    Some((parts.join(" "), days))
}

// === impl Field ===

impl Field {
    /// Expands a range that wraps around, such as `22-3`, into a list of values. Returns `None` for any other item,
    /// which croner parses itself.
    fn expand(&self, item: &str) -> Option<String> {
        let (range, step) = item.split_once('/').unwrap_or((item, "1"));
        let step = step.parse::<u8>().ok().filter(|step| *step > 0)?;
        let (first, last) = range.split_once('-')?;
        let (first, last) = (self.value(first)?, self.value(last)?);
        let values = (first..=*self.0.end()).chain(*self.0.start()..=last).step_by(step.into());
        (first > last).then(|| values.map(|value| value.to_string()).collect::<Vec<_>>().join(","))
    }

    fn value(&self, text: &str) -> Option<usize> {
        let named = self.1.iter().position(|name| *name == text).map(|index| index + self.0.start());
        named.or_else(|| text.parse().ok()).filter(|value| self.0.contains(value))
    }
}
