//! A non-recursive topological sort of nodes that refer to each other by name, for expressions and composite alarms.

use std::collections::BTreeMap;

/// Returns the indexes of the nodes in `graph`, each after the nodes it refers to. Unknown names are ignored. Nodes
/// that depend on a cycle are omitted.
pub(super) fn sort(graph: &[(&str, Vec<&str>)]) -> Vec<usize> {
    let indexes: BTreeMap<&str, usize> = graph.iter().map(|(name, _)| *name).zip(0..).collect();
    let mut waiting_for = vec![0_usize; graph.len()];
    let mut dependents = vec![Vec::new(); graph.len()];
    for (index, (_, references)) in graph.iter().enumerate() {
        for target in references.iter().filter_map(|name| indexes.get(name)) {
            waiting_for[index] += 1;
            dependents[*target].push(index);
        }
    }
    let mut order: Vec<usize> = (0..graph.len()).filter(|index| waiting_for[*index] == 0).collect();
    let mut next = 0;
    while let Some(&done) = order.get(next) {
        next += 1;
        for &dependent in &dependents[done] {
            waiting_for[dependent] -= 1;
            if waiting_for[dependent] == 0 {
                order.push(dependent);
            }
        }
    }
    order
}
