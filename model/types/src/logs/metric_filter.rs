//! Metric filters: which sample, if any, a log event adds to a metric.
//!
//! Source: CloudWatch Logs user guide, "Filter pattern syntax for metric filters".

use std::collections::BTreeMap;

use berth_proto::logs::v1 as pb;

use super::pattern::{Fields, Pattern, Selector};
use crate::cloudwatch::metric::Metric;

/// The maximum number of dimensions of a metric filter. Source: CloudWatch Logs API, `MetricTransformation.dimensions`.
const DIMENSIONS: usize = 3;
/// Limits of a dimension value's length and of a sample's magnitude. Source: CloudWatch API, `Dimension.Value` and
/// `MetricDatum.Value`.
const DIMENSION_BYTES: usize = 1_024;
const MAX_MAGNITUDE: f64 = 1e108;

/// A compiled metric filter.
#[derive(Clone, Debug)]
pub struct Filter {
    pattern: Pattern,
    /// The metric that the filter publishes to, without dimensions.
    metric: Metric,
    unit: String,
    value: MetricValue,
    default: Option<f64>,
    dimensions: Vec<(String, Selector)>,
}

#[derive(Clone, Debug)]
enum MetricValue {
    Constant(f64),
    Field(Selector),
}

// === impl Filter ===

impl Filter {
    /// Compiles a metric filter. The error is a message for the user.
    pub fn new(filter: &pb::MetricFilter) -> Result<Self, String> {
        let [given] = filter.metric_transformations.as_slice() else {
            return Err("metricTransformations must have exactly one element.".to_owned());
        };
        let pattern = Pattern::parse(filter.filter_pattern()).map_err(|error| error.to_string())?;
        let selector = |what: &str, text: &str| {
            pattern.selector(text).ok_or_else(|| {
                format!("{what} {text:?} must name a value that the pattern extracts: $.field of JSON, or $column of a space-delimited event.")
            })
        };
        let value = match number(given.metric_value()) {
            Some(constant) => MetricValue::Constant(constant),
            None => MetricValue::Field(selector("Unless it is a number, metricValue", given.metric_value())?),
        };
        if given.default_value.is_some_and(|value| !is_in_range(value)) {
            return Err("defaultValue is out of range.".to_owned());
        }
        if given.dimensions.len() > DIMENSIONS {
            return Err(format!("A metric filter can have at most {DIMENSIONS} dimensions."));
        }
        if given.default_value.is_some() && !given.dimensions.is_empty() {
            return Err("A metric filter cannot have both dimensions and a defaultValue.".to_owned());
        }
        let dimensions = given
            .dimensions
            .iter()
            .map(|(name, text)| Ok((name.clone(), selector("The dimension value", text)?)));
        Ok(Self {
            dimensions: dimensions.collect::<Result<_, String>>()?,
            metric: Metric::new(given.metric_namespace(), given.metric_name(), []),
            unit: if given.unit().is_empty() { "None" } else { given.unit() }.to_owned(),
            default: given.default_value,
            value,
            pattern,
        })
    }

    /// Returns the metric that the filter publishes to, without dimensions.
    pub fn metric(&self) -> &Metric {
        &self.metric
    }

    /// Returns the unit of the filter's samples.
    pub fn unit(&self) -> &str {
        &self.unit
    }

    /// Returns the dimensions and value of the metric sample for a log message. For a message that does not match,
    /// returns the filter's default value, if any. Returns `None` if a matching message lacks a field that the value or
    /// a dimension refers to.
    pub fn sample(&self, message: &str) -> Option<(BTreeMap<String, String>, f64)> {
        let Some(fields) = self.pattern.extract(message) else {
            return Some((BTreeMap::new(), self.default?));
        };
        let value = match &self.value {
            MetricValue::Constant(value) => *value,
            MetricValue::Field(selector) => number(&fields.get(selector)?)?,
        };
        let dimensions = self
            .dimensions
            .iter()
            .map(|(name, selector)| Some((name.clone(), dimension(&fields, selector)?)));
        Some((dimensions.collect::<Option<_>>()?, value))
    }
}

fn number(text: &str) -> Option<f64> {
    text.parse().ok().filter(|value| is_in_range(*value))
}

fn is_in_range(value: f64) -> bool {
    value.abs() <= MAX_MAGNITUDE
}

fn dimension(fields: &Fields, selector: &Selector) -> Option<String> {
    let is_valid =
        |value: &String| (1..=DIMENSION_BYTES).contains(&value.len()) && !value.chars().any(char::is_control);
    fields.get(selector).filter(is_valid)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter(
        pattern: &str,
        value: &str,
        default: Option<f64>,
        dimension: Option<&str>,
    ) -> Result<Filter, String> {
        let transformation = pb::MetricTransformation {
            metric_value: Some(value.into()),
            default_value: default,
            dimensions: dimension
                .map(|selector| ("by".to_owned(), selector.to_owned()))
                .into_iter()
                .collect(),
            ..Default::default()
        };
        Filter::new(&pb::MetricFilter {
            filter_pattern: Some(pattern.into()),
            metric_transformations: vec![transformation],
            ..Default::default()
        })
    }

    #[test]
    fn a_message_becomes_a_sample() {
        let (json, columns) = ("{ $.level = \"error\" }", "[ip, ..., status = 5*, bytes]");
        let rows = [
            ("ERROR", "1", None, None, "an ERROR", Some((None, 1.0))),
            ("ERROR", "1", None, None, "fine", None),
            ("ERROR", "1", Some(0.0), None, "fine", Some((None, 0.0))),
            (
                json,
                "$.took.ms",
                None,
                Some("$.code"),
                r#"{"level":"error","took":{"ms":1.5},"code":7}"#,
                Some((Some("7"), 1.5)),
            ),
            (json, "$.took", None, None, r#"{"level":"error","took":"12"}"#, Some((None, 12.0))),
            (json, "$.took", Some(0.0), None, r#"{"level":"error","took":"NaN"}"#, None),
            (json, "1", None, Some("$.code"), r#"{"level":"error"}"#, None),
            (json, "1", None, Some("$.code"), r#"{"level":"error","code":"a\nb"}"#, None),
            (
                columns,
                "$bytes",
                None,
                Some("$status"),
                "10.0.0.1 - \"GET / HTTP/1.1\" 503 42",
                Some((Some("503"), 42.0)),
            ),
            (columns, "1", None, Some("$3"), "10.0.0.1 - \"GET /\" 503 42", Some((Some("GET /"), 1.0))),
            (columns, "$bytes", None, Some("$ip"), "10.0.0.1 500 7", Some((Some("10.0.0.1"), 7.0))),
        ];
        for (pattern, value, default, dimension, message, expected) in rows {
            let sample =
                filter(pattern, value, default, dimension).expect("the filter is valid").sample(message);
            let sample =
                sample.as_ref().map(|(dimensions, value)| (dimensions.get("by").map(String::as_str), *value));
            assert_eq!(sample, expected, "{pattern} on {message}");
        }
    }

    #[test]
    fn a_selector_must_fit_its_pattern() {
        for (pattern, value) in [
            ("ERROR", "$.a"),
            ("[a, b]", "$c"),
            ("[a, b]", "$3"),
            ("{ $.a = 1 }", "$a"),
            ("{ $.a = 1 }", "$"),
            ("", "inf"),
        ] {
            assert!(filter(pattern, value, None, None).expect_err(value).contains("must name a value"));
        }
        assert!(
            filter("[a]", "1", Some(0.0), Some("$a"))
                .expect_err("a default value and dimensions together are rejected")
                .contains("cannot have both")
        );
    }
}
