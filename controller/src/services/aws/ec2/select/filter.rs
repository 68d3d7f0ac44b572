//! Applies the filters of a request, with a limit on the total matching work.

use std::borrow::Cow;
use std::collections::BTreeSet;

use berth_proto::ec2::v1 as pb;
use berth_types::core::error::ApiError;
use berth_types::core::pattern::{cost, matches_wildcard};

use super::Filterable;

/// The maximum number of steps for the filters of one request, where a step is about one byte comparison. If a filter
/// would exceed this budget, the request is rejected before that filter runs.
const BUDGET: usize = 100_000_000;

/// The number of steps deducted from the filter's work budget for fetching a field or starting a match.
const OVERHEAD: usize = 100;

/// The values of one filter.
struct Values<'a> {
    exact: BTreeSet<&'a str>,
    patterns: Vec<&'a str>,
}

/// Retains the items that match all filters.
pub(super) fn retain<T: Filterable>(all: &mut Vec<T>, filters: &[pb::Filter]) -> Result<(), ApiError> {
    let mut spent: usize = 0;
    for filter in filters {
        let values = Values::of(filter);
        spent = spent.saturating_add(values.cost(all, filter.name()));
        if spent > BUDGET {
            return Err(ApiError::invalid(
                "The filters are too expensive for this many resources. Use fewer or shorter wildcard values, or put a \
                 filter without wildcards first.",
            ));
        }
        all.retain(|one| fields(one, filter.name()).iter().any(|text| values.matches(text)));
    }
    Ok(())
}

/// Returns the fields of an item that the named filter is compared with.
fn fields<'a>(one: &'a impl Filterable, filter: &str) -> Vec<Cow<'a, str>> {
    if let Some(numbers) = one.numbers(filter) {
        return numbers.iter().map(|number| number.to_string().into()).collect();
    }
    let texts = match filter.strip_prefix("tag:") {
        Some(key) => one.tags().iter().filter(|tag| tag.key() == key).map(pb::Tag::value).collect(),
        None if filter == "tag-key" => one.tags().iter().map(pb::Tag::key).collect(),
        None => one.values(filter).unwrap_or_default(),
    };
    texts.into_iter().map(Cow::Borrowed).collect()
}

impl<'a> Values<'a> {
    fn of(filter: &'a pb::Filter) -> Self {
        let values = filter.values.iter().map(String::as_str);
        let (patterns, exact): (Vec<_>, Vec<_>) = values.partition(|value| value.contains(['*', '?']));
        Self { exact: exact.into_iter().collect(), patterns }
    }

    fn matches(&self, text: &str) -> bool {
        self.exact.contains(text) || self.patterns.iter().any(|pattern| matches_wildcard(text, pattern))
    }

    fn cost(&self, all: &[impl Filterable], filter: &str) -> usize {
        let costs = self.patterns.iter().map(|pattern| cost(pattern));
        let (per_text, per_byte) =
            costs.fold((0, 0), |sum, (per_text, per_byte)| (sum.0 + OVERHEAD + per_text, sum.1 + per_byte));
        let texts = all.iter().flat_map(|one| fields(one, filter));
        let matching = texts.map(|text| per_text + per_byte * text.len());
        matching.fold(all.len() * OVERHEAD, usize::saturating_add)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expensive_patterns_are_rejected_and_exact_values_are_not() {
        let group = pb::SecurityGroup { description: Some("a".repeat(255)), ..Default::default() };
        let count = |groups: usize, value: &dyn Fn(usize) -> String| {
            let values = (0..199).map(value).chain(["*".to_owned()]).collect();
            let filter = pb::Filter { name: Some("description".to_owned()), values };
            let mut all = vec![group.clone(); groups];
            retain(&mut all, &[filter]).ok().map(|()| all.len())
        };
        let long = "a".repeat(125);
        assert_eq!(count(20, &|n| format!("*{long}b{n}")), Some(20));
        assert_eq!(count(2_500, &|n| format!("*{long}b{n}")), None);
        assert_eq!(count(20, &|n| format!("*{long}?b{n}*")), None);
        assert_eq!(count(2_500, &|n| format!("{long}b{n}")), Some(2_500));
    }
}
