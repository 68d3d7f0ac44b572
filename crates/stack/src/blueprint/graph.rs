//! Sorts the resources of a template by their dependencies.

use std::collections::{BTreeMap, BTreeSet};

/// The dependencies of each resource, by logical id.
pub(super) type Graph = BTreeMap<String, BTreeSet<String>>;

/// Sorts the logical ids so that each follows its dependencies. On failure, returns the ids that are part of a cycle.
pub(super) fn order(graph: &Graph) -> Result<Vec<String>, Vec<String>> {
    let mut waiting: BTreeMap<&str, usize> =
        graph.iter().map(|(id, needs)| (id.as_str(), needs.len())).collect();
    let mut dependants: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (id, needs) in graph {
        needs.iter().for_each(|need| dependants.entry(need).or_default().push(id));
    }
    let mut ordered: Vec<&str> =
        waiting.iter().filter(|(_, count)| **count == 0).map(|(id, _)| *id).collect();
    let mut next = 0;
    while let Some(id) = ordered.get(next).copied() {
        next += 1;
        for dependant in dependants.remove(id).unwrap_or_default() {
            let count = waiting.entry(dependant).or_insert(1);
            *count -= 1;
            ordered.extend((*count == 0).then_some(dependant));
        }
    }
    if ordered.len() == graph.len() {
        return Ok(ordered.into_iter().map(str::to_owned).collect());
    }
    // Report only the ids on a cycle. Repeatedly removing ids without dependants drops those that merely depend on a
    // cycle.
    waiting.retain(|_, count| *count > 0);
    let is_needed = |id: &str, left: &BTreeMap<&str, usize>| {
        dependants.get(id).into_iter().flatten().any(|it| left.contains_key(it))
    };
    loop {
        let unneeded: Vec<&str> = waiting.keys().copied().filter(|id| !is_needed(id, &waiting)).collect();
        if unneeded.is_empty() {
            return Err(waiting.into_keys().map(str::to_owned).collect());
        }
        waiting.retain(|id, _| !unneeded.contains(id));
    }
}

/// Adds the dependencies `(first, second)`, skipping any that would create a cycle.
pub(super) fn add_implied(graph: &mut Graph, pairs: Vec<(String, String)>) {
    // Cache the result of `reachable` for the current `second`. Adding more edges for that resource does not change the
    // result.
    let mut reached: (String, BTreeSet<String>) = Default::default();
    let by_second: BTreeSet<_> = pairs.into_iter().map(|(first, second)| (second, first)).collect();
    for (second, first) in by_second {
        if reached.0 != second {
            reached = (second.clone(), reachable(graph, &second));
        }
        let is_allowed = graph.contains_key(&second) && !reached.1.contains(&first);
        if let Some(needs) = graph.get_mut(&first).filter(|_| is_allowed) {
            needs.insert(second);
        }
    }
}

fn reachable(graph: &Graph, from: &str) -> BTreeSet<String> {
    let (mut seen, mut open) = (BTreeSet::from([from]), vec![from]);
    while let Some(id) = open.pop() {
        open.extend(
            graph.get(id).into_iter().flatten().map(String::as_str).filter(|next| seen.insert(*next)),
        );
    }
    seen.into_iter().map(str::to_owned).collect()
}
