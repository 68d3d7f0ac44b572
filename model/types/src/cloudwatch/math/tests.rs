//! Tests of metric math, with expressions that are typical of dashboards.

use super::*;

fn at(minute: i64) -> Timestamp {
    Timestamp::from_unix_ms(minute * 60_000)
}

fn series(values: &[(i64, f64)]) -> Value {
    let series = values.iter().map(|(minute, value)| (at(*minute), *value)).collect();
    Value::Series(LabelledSeries { label: "m".to_owned(), series })
}

fn compute(text: &str) -> Result<Value, String> {
    let known = BTreeMap::from([
        ("m1".to_owned(), series(&[(0, 1.0), (1, 3.0), (3, 5.0)])),
        ("m2".to_owned(), series(&[(0, 2.0), (1, 0.0), (2, 4.0)])),
    ]);
    let metrics = ["m1".to_owned(), "m2".to_owned()];
    let search = |what: &str, _: &str, _| {
        if what.is_empty() {
            Err("nothing to look for".to_owned())
        } else {
            Ok(vec![LabelledSeries::default()])
        }
    };
    let scope = Scope {
        results: &known,
        metrics: &metrics,
        range: (at(0), at(4)),
        period: Duration::from_secs(60),
        search: &search,
        budget: &Budget::new(10_000),
        needs_whole_range: &Cell::new(false),
    };
    let expression = Expression::parse(text).map_err(|error| error.to_string())?;
    expression.value(&scope).map_err(|error| error.to_string())
}

/// Evaluates an expression and returns its values at minutes 0 to 3, with `-` for a missing data point.
fn rendered_values(text: &str) -> Vec<String> {
    match compute(text).unwrap_or_else(|error| panic!("{text}: {error}")) {
        Value::Series(named) => (0..4)
            .map(|minute| named.series.get(&at(minute)).map_or_else(|| "-".into(), f64::to_string))
            .collect(),
        Value::Number(number) => vec![number.to_string()],
        other => panic!("{text}: {other:?}"),
    }
}

#[test]
fn expression_results_match_the_user_guide() {
    let rows: [(&str, &[&str]); 22] = [
        ("m1 + 1", &["2", "4", "-", "6"]),
        ("m1 + m2", &["3", "3", "4", "5"]),
        ("100 * m1 / m2", &["50", "-", "0", "-"]),
        ("-m1", &["-1", "-3", "-", "-5"]),
        ("2 + 3 * 2 ^ 2", &["14"]),
        ("SUM(METRICS())", &["3", "3", "4", "5"]),
        ("AVG([m1, m2])", &["1.5", "1.5", "4", "5"]),
        ("MAX(METRICS(\"m1\"))", &["1", "3", "-", "5"]),
        ("AVG(m1)", &["3"]),
        ("FILL(m1, 0)", &["1", "3", "0", "5"]),
        ("FILL(m1, REPEAT)", &["1", "3", "3", "5"]),
        ("FILL(m1, LINEAR)", &["1", "3", "4", "5"]),
        ("IF(m1 > 2, m1, 0)", &["0", "3", "-", "5"]),
        ("IF(m1 > 2, m1)", &["-", "3", "-", "5"]),
        ("RATE(m1) * PERIOD(m1)", &["-", "2", "-", "1"]),
        ("DIFF(m1)", &["-", "2", "-", "2"]),
        ("RUNNING_SUM(m1)", &["1", "4", "-", "9"]),
        ("METRIC_COUNT(METRICS())", &["2"]),
        ("METRIC_COUNT(REMOVE_EMPTY(SEARCH('{AWS/ECS} web', 'Average', 60)))", &["0"]),
        ("FIRST(SORT(METRICS(), AVG, DESC))", &["1", "3", "-", "5"]),
        ("FIRST(SLICE(METRICS(), 1))", &["2", "0", "4", "-"]),
        ("m1 > 1 AND m2 == 0", &["0", "1", "0", "0"]),
    ];
    for (text, expected) in rows {
        assert_eq!(rendered_values(text), expected, "{text}");
    }
}

#[test]
fn invalid_expressions_return_descriptive_errors() {
    let deep = "(".repeat(10_000);
    for (text, expected) in [
        ("m1 +", "Error in expression"),
        ("m3", "no query with the id m3"),
        ("ANOMALY_DETECTION_BAND(m1)", "ANOMALY_DETECTION_BAND is not supported"),
        ("SEARCH('', 'Average', 60)", "nothing to look for"),
        ("METRICS() + METRICS()", "two arrays"),
        (&deep, "Error in expression"),
    ] {
        let error = compute(text).unwrap_err();
        assert!(error.contains(expected), "{text}: {error}");
    }
}
