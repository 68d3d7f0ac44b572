//! Metric search expressions, such as `{AWS/ECS,ClusterName} MetricName="CPUUtilization" ClusterName="prod"`. Source:
//! CloudWatch user guide, "Search expression syntax".

use super::metric::Metric;

/// The maximum number of metrics that a search returns; further matches are omitted. Source: CloudWatch user guide,
/// "Search expression syntax".
pub const MAX_SEARCH_RESULTS: usize = 500;

/// A parsed search expression: the conditions that a metric must meet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Search {
    namespace: Option<String>,
    /// The exact set of dimension names that a metric must have; `None` for any.
    dimensions: Option<Vec<String>>,
    terms: Vec<Term>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Term {
    is_negated: bool,
    /// The property to match: `Namespace`, `MetricName` or a dimension name. `None` matches any property.
    property: Option<String>,
    /// The alternatives, of which at least one must match.
    texts: Vec<Text>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Text {
    text: String,
    /// Whether the text must match exactly, rather than as a case-insensitive substring.
    is_exact: bool,
}

/// A syntax error in a search expression.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "The search expression {0:?} is not valid: use {{Namespace,Dimension}}, NAME=\"VALUE\", NAME=(\"A\" OR \
     \"B\"), NOT and search terms."
)]
pub struct ParseSearchError(String);

// === impl Search ===

impl Search {
    /// Parses a search expression.
    pub fn parse(text: &str) -> Result<Self, ParseSearchError> {
        let wrong = || ParseSearchError(text.to_owned());
        let (mut search, mut rest) = (Self::default(), text.trim());
        if let Some(schema) = rest.strip_prefix('{') {
            let (schema, after) = schema.split_once('}').ok_or_else(wrong)?;
            let mut parts = schema.split(',').map(|part| part.trim().trim_matches('"').to_owned());
            search.namespace = parts.next().filter(|namespace| !namespace.is_empty());
            search.dimensions = Some(parts.collect());
            rest = after.trim_start();
        }
        let mut is_not = false;
        while !rest.is_empty() {
            if let Some(after) = word(rest, "AND") {
                rest = after;
            } else if let Some(after) = word(rest, "NOT") {
                (is_not, rest) = (true, after);
            } else {
                let (term, after) = term(rest, is_not).ok_or_else(wrong)?;
                search.terms.push(term);
                (is_not, rest) = (false, after);
            }
        }
        Ok(search)
    }

    /// Returns the namespace that the search is restricted to, if any.
    pub fn namespace(&self) -> Option<&str> {
        self.namespace.as_deref()
    }

    /// Returns whether a metric matches the search.
    pub fn matches(&self, metric: &Metric) -> bool {
        let has_all = |wanted: &Vec<String>| {
            wanted.len() == metric.dimensions.len()
                && wanted.iter().all(|name| metric.dimensions.contains_key(name))
        };
        self.namespace.as_ref().is_none_or(|namespace| *namespace == metric.namespace)
            && self.dimensions.as_ref().is_none_or(has_all)
            && self.terms.iter().all(|term| term.matches(metric) != term.is_negated)
    }
}

/// If `rest` starts with the keyword `word`, returns the text after it.
fn word<'a>(rest: &'a str, word: &str) -> Option<&'a str> {
    let after = rest.strip_prefix(word)?;
    after.starts_with(char::is_whitespace).then(|| after.trim_start())
}

fn term(rest: &str, is_negated: bool) -> Option<(Term, &str)> {
    let (first, after) = text(rest)?;
    let Some(after) = after.strip_prefix('=') else {
        return Some((Term { is_negated, property: None, texts: vec![first] }, after.trim_start()));
    };
    let property = Some(first.text);
    let Some(mut inside) = after.strip_prefix('(') else {
        let (value, after) = text(after)?;
        return Some((Term { is_negated, property, texts: vec![value] }, after.trim_start()));
    };
    let mut texts = Vec::new();
    loop {
        let (value, after) = text(inside.trim_start())?;
        texts.push(value);
        let after = after.trim_start();
        if let Some(after) = after.strip_prefix(')') {
            return Some((Term { is_negated, property, texts }, after.trim_start()));
        }
        inside = word(after, "OR")?;
    }
}

/// Parses a quoted string, or a bare word up to whitespace or a delimiter. Also returns the remaining input.
fn text(rest: &str) -> Option<(Text, &str)> {
    if let Some(quoted) = rest.strip_prefix('"') {
        let (text, after) = quoted.split_once('"')?;
        return Some((Text { text: text.to_owned(), is_exact: true }, after));
    }
    let end = rest.find(|char: char| char.is_whitespace() || "=()\"".contains(char)).unwrap_or(rest.len());
    let (text, after) = rest.split_at(end);
    (!text.is_empty()).then(|| (Text { text: text.to_owned(), is_exact: false }, after))
}

// === impl Term ===

impl Term {
    fn matches(&self, metric: &Metric) -> bool {
        let mut places: Vec<&str> = Vec::new();
        match self.property.as_deref() {
            Some("Namespace") => places.push(&metric.namespace),
            Some("MetricName") => places.push(&metric.name),
            Some(dimension) => places.extend(metric.dimensions.get(dimension).map(String::as_str)),
            None => {
                places.extend([metric.namespace.as_str(), metric.name.as_str()]);
                places.extend(
                    metric.dimensions.iter().flat_map(|(name, value)| [name.as_str(), value.as_str()]),
                );
            }
        }
        places.iter().any(|place| self.texts.iter().any(|text| text.is_in(place)))
    }
}

// === impl Text ===

impl Text {
    fn is_in(&self, place: &str) -> bool {
        if self.is_exact {
            place == self.text
        } else {
            place.to_lowercase().contains(&self.text.to_lowercase())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_expressions_match_the_right_metrics() {
        let metric =
            Metric::new("AWS/ECS", "CPUUtilization", [("ClusterName", "prod"), ("ServiceName", "web")]);
        let rows = [
            (r#"{AWS/ECS,ClusterName,ServiceName} MetricName="CPUUtilization""#, true),
            (r#"{AWS/ECS,ClusterName} MetricName="CPUUtilization""#, false),
            (
                r#"{"AWS/ECS","ServiceName","ClusterName"} MetricName="CPUUtilization" "ServiceName"="web""#,
                true,
            ),
            (r#"Namespace="AWS/ECS" MetricName="CPU""#, false),
            (r#"Namespace="AWS/ECS" AND MetricName=cpu"#, true),
            (r#"ServiceName=("api" OR "web") NOT ClusterName="test""#, true),
            ("utilization prod", true),
            ("NOT web", false),
            ("", true),
        ];
        for (text, expected) in rows {
            assert_eq!(Search::parse(text).unwrap().matches(&metric), expected, "{text}");
        }
        for text in ["{AWS/ECS", "a=", "a=(b", "a=(b c)", "\"", "=b"] {
            assert!(Search::parse(text).is_err(), "{text}");
        }
    }
}
