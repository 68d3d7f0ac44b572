//! Pagination of GetMetricData. A page holds the next data points of all series, in time order.
//!
//! One evaluation may compute only a limited number of data points. Queries that exceed this budget are evaluated in
//! windows, each a part of the time range. Splitting the range is only correct if no value depends on data at other
//! times; otherwise the queries are rejected.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use std::fmt;
use std::time::Duration;

use super::budget::Budget;
use super::math::Series;
use super::metric::{RESOLUTION, Source};
use super::query::{self, Query, QueryResults, Range};
use crate::core::time::Timestamp;

/// The factor by which a time window shrinks when its evaluation computes too many data points. Thirty days become one
/// minute in four steps.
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

/// The position at which a page starts, which is encoded in a `NextToken`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cursor {
    at: Timestamp,
    /// The index of the first series whose data point at `at` has not been returned yet.
    series: usize,
    /// The length of the time window to evaluate; `None` for the whole range.
    window: Option<Duration>,
}

/// The parameters that all pages of a request share.
pub struct Paginator<'a> {
    pub queries: &'a [Query],
    /// The stored metrics.
    pub source: &'a dyn Source,
    /// The time range of the query, across all pages.
    pub range: Range,
    /// The order of data points.
    pub scan: Scan,
    /// The maximum number of data points in a page, at least 1.
    pub size: usize,
    /// The maximum number of data points that one evaluation may compute.
    pub budget: usize,
}

/// One page of GetMetricData results.
#[derive(Debug)]
pub struct Page<'a> {
    /// This page's portion of each returned time series, in the order of the queries.
    pub parts: Vec<Part<'a>>,
    /// The ids of queries whose search found too many metrics.
    pub truncated: BTreeSet<&'a str>,
    /// The start of the next page; `None` on the last page.
    pub next: Option<Cursor>,
}

/// The data points of one series in a page.
#[derive(Debug)]
pub struct Part<'a> {
    /// The id of the query that produced the series.
    pub id: &'a str,
    pub label: String,
    /// The data points, in scan order.
    pub points: Vec<(Timestamp, f64)>,
    /// Whether this page holds the last data points of the time series.
    pub is_complete: bool,
}

// === impl Paginator ===

impl<'a> Paginator<'a> {
    /// Returns the page that starts at `cursor`, or the first page if it is `None`.
    pub fn page(&self, cursor: Option<Cursor>) -> Result<Page<'a>, String> {
        let start = cursor.map_or_else(|| self.first(), |cursor| cursor.at);
        let (responses, beyond) = self.evaluate(start, cursor.and_then(|cursor| cursor.window))?;
        let position = |cursor: Cursor| (self.rank(cursor.at), cursor.series);
        let (first, end) = (cursor.map(position), beyond.map(position));
        let (mut parts, mut left) = (Vec::new(), Vec::new());
        for (query, result) in responses.all.into_iter().filter(|(query, _)| query.is_returned) {
            for mut named in result.map_err(|error| format!("{error} (query {})", query.id))? {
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
        // Split only a large result into time windows. A small result is re-evaluated in full for each page, which
        // avoids empty pages at the end.
        let is_large = beyond.is_some() || left.iter().map(Series::len).sum::<usize>() > self.budget / 16;
        let is_split = is_large && !responses.needs_whole_range;
        let next = self.merge(&mut left, &mut parts).map(|(at, series)| {
            // Make the next time window twice as long as the time span of this page, so that the window probably has
            // enough data points to fill the next page.
            let covered = at.since(start).max(start.since(at)).max(RESOLUTION);
            Cursor { at, series, window: is_split.then(|| covered.saturating_mul(2)) }
        });
        Ok(Page { parts, truncated: responses.truncated, next: next.or(beyond) })
    }

    /// Evaluates as much of the time range from `start` as the budget of data points allows. Also returns a cursor to
    /// the rest of the range.
    fn evaluate(
        &self,
        start: Timestamp,
        mut window: Option<Duration>,
    ) -> Result<(QueryResults<'a>, Option<Cursor>), String> {
        let whole = self.range;
        let mut failure = "The NextToken belongs to a different request.".to_owned();
        loop {
            let (from, end, beyond) = self.bounds(start, window);
            let budget = Budget::new(self.budget);
            let responses = query::evaluate(self.queries, self.source, Range { from, ..whole }, end, &budget);
            let Err(exceeded) = budget.charge(0) else {
                if responses.needs_whole_range && window.is_some() {
                    return Err(failure);
                }
                let window = window.map(|window| window.saturating_mul(2));
                return Ok((responses, beyond.map(|at| Cursor { at, series: 0, window })));
            };
            failure = exceeded.to_string();
            if responses.needs_whole_range || end.since(from) <= RESOLUTION {
                return Err(failure);
            }
            let one_page = RESOLUTION.saturating_mul(u32::try_from(self.size).unwrap_or(u32::MAX));
            window = Some((end.since(from) / SHRINK).min(one_page).max(RESOLUTION));
        }
    }

    /// Returns the start and end of one time window of the metric scan, and the timestamp at which the next window
    /// begins, if there is one.
    fn bounds(
        &self,
        start: Timestamp,
        window: Option<Duration>,
    ) -> (Timestamp, Timestamp, Option<Timestamp>) {
        let Range { from, until, .. } = self.range;
        let Some(window) = window else { return (from, until, None) };
        // Clamp the start, because the first period may begin before the requested time range.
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

    /// Moves one page of data points from `left` into `parts`. Returns the timestamp and series index of the first data
    /// point that does not fit.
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

    /// Returns a sort key for a timestamp that increases in the direction of the scan.
    fn rank(&self, at: Timestamp) -> i64 {
        match self.scan {
            Scan::Ascending => at.unix_ms(),
            Scan::Descending => at.unix_ms().saturating_neg(),
        }
    }
}

// === impl Cursor ===

impl Cursor {
    /// Parses a token that the `Display` implementation wrote.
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
