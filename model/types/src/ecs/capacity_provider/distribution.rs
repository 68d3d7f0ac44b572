//! Divides tasks between the capacity providers of a strategy. If a provider has a `base`, that many tasks go to it
//! first. The rest are divided in proportion to the weights.
//!
//! Tasks are removed in the reverse of the order in which they are added, so a given task count always has the same
//! division.

use std::cmp::Ordering;

use berth_proto::ecs::v1 as pb;

use crate::ecs::task::Task;

type Item = pb::CapacityProviderStrategyItem;

/// The number of tasks on each capacity provider of a strategy.
pub struct Distribution<'a> {
    items: &'a [Item],
    counts: Vec<i64>,
}

// === impl Distribution ===

impl<'a> Distribution<'a> {
    /// Counts the existing tasks of each provider in the strategy.
    pub fn new<'t>(items: &'a [Item], tasks: impl IntoIterator<Item = &'t Task>) -> Self {
        let mut counts = vec![0; items.len()];
        if !items.is_empty() {
            let position = |task: &Task| items.iter().position(|item| task.provider() == Some(name(item)));
            tasks.into_iter().filter_map(position).for_each(|at| counts[at] += 1);
        }
        Self { items, counts }
    }

    /// Assigns one more task to a provider, and returns that provider. Returns `None` if the strategy is empty.
    pub fn add(&mut self) -> Option<&'a str> {
        let all = || 0..self.items.len();
        let below_base = all().find(|at| self.beyond_base(*at) < 0);
        let weighted = || {
            let weighted = all().filter(|at| self.items[*at].weight() > 0);
            weighted.min_by(|one, other| self.by_share(*one, *other, 0))
        };
        // Fall back to the first provider, because a strategy with a single provider needs no weight.
        let at = below_base.or_else(weighted).or_else(|| all().next())?;
        self.counts[at] += 1;
        Some(name(&self.items[at]))
    }

    /// Removes a task from the provider that is furthest above its share. Only providers for which `can_spare` returns
    /// true are considered.
    pub fn remove(&mut self, mut can_spare: impl FnMut(&str) -> bool) -> Option<&'a str> {
        let rank = |at: usize| {
            let is_beyond = self.beyond_base(at) > 0;
            (is_beyond, is_beyond && self.items[at].weight() == 0)
        };
        let candidates = (0..self.items.len()).filter(|at| can_spare(name(&self.items[*at])));
        let at = candidates
            .max_by(|one, other| rank(*one).cmp(&rank(*other)).then(self.by_share(*one, *other, 1)))?;
        self.counts[at] -= 1;
        Some(name(&self.items[at]))
    }

    fn beyond_base(&self, at: usize) -> i64 {
        self.counts[at] - i64::from(self.items[at].base())
    }

    /// Compares two capacity providers by their number of tasks per unit of weight. Each provider's task count is first
    /// reduced by its `base` and by the argument `less`.
    fn by_share(&self, one: usize, other: usize, less: i64) -> Ordering {
        let scaled =
            |at: usize, by: usize| (self.beyond_base(at) - less) * i64::from(self.items[by].weight());
        scaled(one, other).cmp(&scaled(other, one))
    }
}

fn name(item: &Item) -> &str {
    item.capacity_provider()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn item(provider: &str, base: i32, weight: i32) -> Item {
        Item { capacity_provider: Some(provider.to_owned()), base: Some(base), weight: Some(weight) }
    }

    #[test]
    fn tasks_are_divided_by_base_and_weight() {
        let rows = [
            (vec![item("f", 2, 1), item("s", 0, 3)], "fffsssfsss"),
            (vec![item("f", 0, 1), item("s", 0, 1)], "fsfsfsfsfs"),
            (vec![item("f", 1, 0), item("s", 0, 1)], "fsssssssss"),
            (vec![item("s", 0, 0)], "ssssssssss"),
            (vec![], ""),
        ];
        for (items, expected) in rows {
            let mut division = Distribution::new(&items, []);
            assert_eq!((0..10).filter_map(|_| division.add()).collect::<String>(), expected);
        }
    }

    #[test]
    fn adding_and_removing_tasks_both_correct_an_uneven_division() {
        let items = [item("f", 1, 1), item("s", 0, 1)];
        let mut division = Distribution { items: &items, counts: vec![3, 0] };
        assert_eq!((0..3).filter_map(|_| division.add()).collect::<String>(), "ssf");
        let mut division = Distribution { items: &items, counts: vec![1, 3] };
        assert_eq!(division.remove(|_| true), Some("s"));
        assert_eq!(division.remove(|provider| provider == "f"), Some("f"));
    }

    proptest! {
        #[test]
        fn removal_reverses_addition(weights in prop::collection::vec(0..6, 1..5), base in 0..4, at in 0..4_usize) {
            prop_assume!(weights.len() == 1 || weights.iter().any(|weight| *weight > 0));
            let item = |(index, weight): (usize, &i32)| {
                item(&index.to_string(), if index == at { base } else { 0 }, *weight)
            };
            let items: Vec<Item> = weights.iter().enumerate().map(item).collect();
            let mut division = Distribution::new(&items, []);
            let mut added: Vec<&str> = (0..30).filter_map(|_| division.add()).collect();
            while let Some(last) = added.last().copied() {
                prop_assert_eq!(division.remove(|provider| added.contains(&provider)), Some(last));
                added.pop();
            }
        }
    }
}
