//! Fuzz target for metric math: evaluation ends within its budget, and paging does not change the result.

use std::collections::BTreeMap;
use std::time::Duration;

use berth_proto::cloudwatch::v1 as pb;
use berth_types::cloudwatch::metric::{Metric, Point, Source, Stats};
use berth_types::cloudwatch::page::{Cursor, Paginator, Scan};
use berth_types::cloudwatch::query::{self, Query, Range};
use berth_types::core::time::Timestamp;

/// A source of three test metrics, each with a value in most minutes of the first day.
struct Samples;

/// Data points by series index. Values are stored as `f64` bits, so that NaN equals itself.
type Points = BTreeMap<usize, Vec<(Timestamp, u64)>>;

/// Evaluates `text` as expressions `e0;e1;...` over the metrics `m1` and `m2`, and checks that paging does not change
/// the result. Returns whether the expressions could be parsed.
pub fn queries(text: &str) -> bool {
    let Ok(queries) = parse(text) else { return false };
    let whole = pages(&queries, 10);
    if let (Ok(expected), Ok(paged)) =
        (collect(&whole), collect(&Paginator { size: 7, budget: 2_000, ..whole }))
    {
        assert_eq!(paged, expected, "{text:?}");
    }
    true
}

fn parse(text: &str) -> Result<Vec<Query>, String> {
    let metrics = [("m1", 60), ("m2", 300)].map(|(id, period)| pb::MetricDataQuery {
        id: Some(id.to_owned()),
        return_data: Some(false),
        metric_stat: Some(pb::MetricStat {
            metric: Some(Metric::new("Shop", id, []).to_message()),
            period: Some(period),
            stat: Some("Sum".to_owned()),
            unit: None,
        }),
        ..Default::default()
    });
    let expressions = text.split(';').enumerate().map(|(index, text)| pb::MetricDataQuery {
        id: Some(format!("e{index}")),
        return_data: Some(index == 0),
        expression: Some(text.to_owned()),
        period: Some(60),
        ..Default::default()
    });
    query::parse(&expressions.chain(metrics).collect::<Vec<_>>())
}

/// Builds a request for one large page, with a time range that begins in the middle of a period.
fn pages(queries: &[Query], minutes: u64) -> Paginator<'_> {
    let from = Timestamp::from_unix_ms(450_000);
    let range =
        Range { from, until: from.plus(Duration::from_secs(minutes * 60)), anchor: Timestamp::default() };
    Paginator { queries, source: &Samples, range, scan: Scan::Descending, size: usize::MAX, budget: 200_000 }
}

fn collect(paginator: &Paginator<'_>) -> Result<Points, String> {
    let (mut all, mut cursor) = (Points::new(), None);
    loop {
        let page = paginator.page(cursor)?;
        assert!(page.parts.iter().map(|part| part.points.len()).sum::<usize>() <= paginator.size);
        for (index, part) in page.parts.iter().enumerate() {
            assert!(part.is_complete || page.next.is_some());
            all.entry(index)
                .or_default()
                .extend(part.points.iter().map(|(at, value)| (*at, value.to_bits())));
        }
        let Some(next) = page.next else { return Ok(all) };
        cursor =
            Some(Cursor::parse(&next.to_string()).expect("a cursor that was just formatted can be parsed"));
    }
}

// === impl Samples ===

impl Source for Samples {
    fn points(&self, _: &Metric, _: &str, from: Timestamp, until: Timestamp) -> Vec<Point> {
        let all = (0..1_440_u32).filter(|minute| minute % 7 != 3).map(|minute| Point {
            at: Timestamp::from_unix_ms(i64::from(minute) * 60_000),
            stats: Stats::of(minute.into(), 1.0),
        });
        all.skip_while(|point| point.at < from).take_while(|point| point.at < until).collect()
    }

    fn metrics(&self, _: Option<&str>) -> Vec<Metric> {
        ["a", "b", "c"].map(|name| Metric::new("Shop", name, [])).into()
    }
}

#[cfg(test)]
mod tests {
    use berth_state::fixture::SeededRng;

    use super::*;

    fn evaluate(text: &str, minutes: u64) -> Result<Points, String> {
        collect(&pages(&parse(text)?, minutes))
    }

    #[test]
    fn pages_add_up_to_the_whole_result() {
        let mut dice = SeededRng::new(1);
        // An evaluation budget of 700 is small enough that the time range has to be split.
        let rows = [
            ("[m1, m2]", 700),
            ("m1 + m2", 700),
            ("FILL(SEARCH('{Shop}', 'Sum', 60), 0)", 700),
            ("SUM(SEARCH('{Shop}', 'Sum', 420)) * TIME_SERIES(2)", 700),
            ("[RUNNING_SUM(m1), RATE(m2)]", 100_000),
            ("FILL(m1, REPEAT) - AVG(m2)", 100_000),
        ];
        for (text, budget) in rows {
            let queries = parse(text).unwrap();
            for scan in [Scan::Ascending, Scan::Descending].repeat(3) {
                let whole = Paginator { scan, ..pages(&queries, 300 + dice.below(60)) };
                let expected = collect(&whole).unwrap();
                assert!(expected[&0].len() > 250, "{text}");
                let size = usize::try_from(10 + dice.below(200)).unwrap();
                assert_eq!(
                    collect(&Paginator { size, budget, ..whole }).unwrap(),
                    expected,
                    "{text} {scan:?} {size}"
                );
            }
        }
    }

    #[test]
    fn a_query_that_cannot_be_split_to_fit_the_budget_is_rejected() {
        let doubling: Vec<String> = (1..60).map(|next| format!("[e{next}, e{next}]")).collect();
        for (text, minutes) in
            [(doubling.join(";") + ";m1", 10), ("RUNNING_SUM(TIME_SERIES(1))".to_owned(), 1_000_000)]
        {
            let error = evaluate(&text, minutes).unwrap_err();
            assert!(error.contains("exceed the limit of 200000 computed data points"), "{error}");
        }
    }

    #[test]
    fn long_chains_and_nested_fills_are_evaluated_once() {
        let references: Vec<String> = (1..498).map(|next| format!("e{next}")).collect();
        let nested = format!("m1 + 0 * {}0{}", "AVG(FILL(m2,".repeat(15), "))".repeat(15));
        for text in [references.join(";") + ";m1", "m1".to_owned() + &"+0".repeat(1_000), nested] {
            assert_eq!(evaluate(&text, 10).unwrap(), evaluate("m1", 10).unwrap());
        }
    }

    #[test]
    fn an_error_names_its_cause() {
        for (text, cause) in [("e1;e2+1;e1", "circular reference"), ("e1;NOPE(m1)", "NOPE is not supported")]
        {
            let error = evaluate(text, 10).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }
}
