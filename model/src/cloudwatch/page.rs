//! Pages of GetMetricData. A page holds the next data points of all series, in the order of time.
//!
//! Queries that exceed the budget are evaluated for a window of their time range at a time. That is only correct if no value
//! depends on other times; otherwise they are rejected.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use std::fmt;
use std::time::Duration;

use super::budget::Budget;
use super::math::Series;
use super::metric::{RESOLUTION, Source};
use super::query::{self, Answers, Query, Range};
use crate::core::time::Timestamp;

/// By how much a window shrinks when it exceeds the budget. Thirty days become one minute in four steps.
const SHRINK: u32 = 16;
/// The resolution of timestamps.
const TICK: Duration = Duration::from_millis(1);

/// The direction in which time is scanned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scan {
    /// Oldest first.
    Ascending,
    /// Newest first.
    Descending,
}

/// Where a page begins; the content of a `NextToken`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cursor {
    at: Timestamp,
    /// The series before this one have already returned their value at that time.
    series: usize,
    /// How much time to evaluate; `None` for the whole range.
    window: Option<Duration>,
}

/// What all pages of a request share.
pub struct Pages<'a> {
    /// The queries.
    pub queries: &'a [Query],
    /// The stored metrics.
    pub source: &'a dyn Source,
    /// The whole time range.
    pub range: Range,
    /// The order of data points.
    pub scan: Scan,
    /// Data points in a page, at least one.
    pub size: usize,
    /// Data points that one evaluation may compute.
    pub budget: usize,
}

/// One page.
#[derive(Debug)]
pub struct Page<'a> {
    /// One for each returned series, in the order of the queries.
    pub parts: Vec<Part<'a>>,
    /// The ids of queries whose search found too many metrics.
    pub cut: BTreeSet<&'a str>,
    /// Where the next page begins.
    pub next: Option<Cursor>,
}

/// What a page holds of one series.
#[derive(Debug)]
pub struct Part<'a> {
    /// The id of its query.
    pub id: &'a str,
    /// Its label.
    pub label: String,
    /// Its data points, in the order of the scan.
    pub points: Vec<(Timestamp, f64)>,
    /// Whether later pages have no more of it.
    pub is_complete: bool,
}

// === impl Pages ===

impl<'a> Pages<'a> {
    /// The page that begins at `cursor`, or the first.
    pub fn page(&self, cursor: Option<Cursor>) -> Result<Page<'a>, String> {
        let start = cursor.map_or_else(|| self.first(), |cursor| cursor.at);
        let (answers, beyond) = self.evaluate(start, cursor.and_then(|cursor| cursor.window))?;
        let position = |cursor: Cursor| (self.rank(cursor.at), cursor.series);
        let (first, end) = (cursor.map(position), beyond.map(position));
        let (mut parts, mut left) = (Vec::new(), Vec::new());
        for (query, result) in answers.all.into_iter().filter(|(query, _)| query.is_returned) {
            for mut named in result.map_err(|mistake| format!("{mistake} (query {})", query.id))? {
                named.series.retain(|at, _| {
                    let here = (self.rank(*at), parts.len());
                    first.is_none_or(|first| here >= first) && end.is_none_or(|end| here < end)
                });
                left.push(named.series);
                parts.push(Part {
                    id: &query.id,
                    label: named.label,
                    points: Vec::new(),
                    is_complete: beyond.is_none(),
                });
            }
        }
        // A small result is evaluated whole each time, so that it does not end with empty pages.
        let is_large = beyond.is_some() || left.iter().map(Series::len).sum::<usize>() > self.budget / 16;
        let is_split = is_large && !answers.needs_whole_range;
        let next = self.merge(&mut left, &mut parts).map(|(at, series)| {
            // Twice the time that this page covers is likely to fill the next.
            let covered = at.since(start).max(start.since(at)).max(RESOLUTION);
            Cursor { at, series, window: is_split.then(|| covered.saturating_mul(2)) }
        });
        Ok(Page { parts, cut: answers.cut, next: next.or(beyond) })
    }

    /// Evaluates as much as the budget allows from `start` on. Also returns where the rest of the range begins.
    fn evaluate(
        &self,
        start: Timestamp,
        mut window: Option<Duration>,
    ) -> Result<(Answers<'a>, Option<Cursor>), String> {
        let whole = self.range;
        let mut failure = "The NextToken belongs to a different request.".to_owned();
        loop {
            let (from, end, beyond) = self.bounds(start, window);
            let budget = Budget::new(self.budget);
            let answers = query::answer(self.queries, self.source, Range { from, ..whole }, end, &budget);
            let Err(exceeded) = budget.charge(0) else {
                if answers.needs_whole_range && window.is_some() {
                    return Err(failure);
                }
                let window = window.map(|window| window.saturating_mul(2));
                return Ok((answers, beyond.map(|at| Cursor { at, series: 0, window })));
            };
            failure = exceeded.to_string();
            if answers.needs_whole_range || end.since(from) <= RESOLUTION {
                return Err(failure);
            }
            let one_page = RESOLUTION.saturating_mul(u32::try_from(self.size).unwrap_or(u32::MAX));
            window = Some((end.since(from) / SHRINK).min(one_page).max(RESOLUTION));
        }
    }

    /// The beginning and the end of a window, and the first time of the scan after it.
    fn bounds(
        &self,
        start: Timestamp,
        window: Option<Duration>,
    ) -> (Timestamp, Timestamp, Option<Timestamp>) {
        let Range { from, until, .. } = self.range;
        let Some(window) = window else { return (from, until, None) };
        // The first period may begin before the range does.
        let start = start.max(from);
        match self.scan {
            Scan::Ascending => {
                let end = start.plus(window).min(until);
                (start, end, (end < until).then_some(end))
            }
            Scan::Descending => {
                let end = start.plus(TICK).min(until);
                let begin = end.minus(window).max(from);
                (begin, end, (begin > from).then(|| begin.minus(TICK)))
            }
        }
    }

    /// Moves one page of data points into `parts`. Returns the time and the series of the first that does not fit.
    fn merge(&self, left: &mut [Series], parts: &mut [Part<'_>]) -> Option<(Timestamp, usize)> {
        let head = |(index, series): (usize, &Series)| {
            let (at, _) = match self.scan {
                Scan::Ascending => series.first_key_value(),
                Scan::Descending => series.last_key_value(),
            }?;
            Some(Reverse((self.rank(*at), index, *at)))
        };
        let mut heads: BinaryHeap<_> = left.iter().enumerate().filter_map(head).collect();
        for _ in 0..self.size {
            let Reverse((_, index, at)) = heads.pop()?;
            parts[index].points.extend(left[index].remove_entry(&at));
            heads.extend(head((index, &left[index])));
        }
        for Reverse((_, index, _)) in &heads {
            parts[*index].is_complete = false;
        }
        heads.pop().map(|Reverse((_, index, at))| (at, index))
    }

    fn first(&self) -> Timestamp {
        match self.scan {
            Scan::Ascending => self.range.from,
            Scan::Descending => self.range.until,
        }
    }

    /// Grows in the direction of the scan.
    fn rank(&self, at: Timestamp) -> i64 {
        match self.scan {
            Scan::Ascending => at.unix_ms(),
            Scan::Descending => at.unix_ms().saturating_neg(),
        }
    }
}

// === impl Cursor ===

impl Cursor {
    /// Reads what `Display` wrote.
    pub fn parse(token: &str) -> Option<Self> {
        let (at, rest) = token.split_once('_')?;
        let (series, seconds) = rest.split_once('_')?;
        let window = Some(Duration::from_secs(seconds.parse().ok()?)).filter(|window| !window.is_zero());
        Some(Self { at: Timestamp::from_unix_ms(at.parse().ok()?), series: series.parse().ok()?, window })
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "{}_{}_{}",
            self.at.unix_ms(),
            self.series,
            self.window.unwrap_or_default().as_secs()
        )
    }
}
