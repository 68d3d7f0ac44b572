//! A priority queue that repeatedly yields the best instance while the task counts that determine the ranking change.
//!
//! Placement strategies rank a member (an instance) by its own values, such as its free resources, and by values that
//! it shares with other members, such as the task count of its zone. Members are stored in a tree with one level for
//! each shared attribute: a branch at the zone level holds the members of one zone, and a branch at the next level
//! holds, for example, one rack of that zone. Within a leaf only the members' own values differ, so a leaf keeps its
//! members in a heap. A branch orders its children by the score of their best member.
//!
//! Only what changed is re-ranked: the leaf from which a member was taken, the branches that represent a changed count,
//! and their ancestors as long as their best member changes.
//!
//! Invariant: [`Ranking::pop`] returns the member with the lowest full score. This holds because all members below a
//! branch have the same shared value at that level, so their order does not depend on it, and because two branches are
//! compared with all ranks from their level down filled in.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use berth_types::ecs::limits::STRATEGIES;
use berth_types::ecs::placement::{SpreadField, Strategy};

/// The sort key that ranks a placement candidate; lower is better. Fields are compared in declaration order, so earlier
/// fields take precedence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Score {
    /// A rank that takes precedence over all placement strategies.
    pub(super) class: u64,
    /// One rank for each placement strategy, in the order of the strategies.
    pub(super) ranks: [u64; STRATEGIES],
    /// The tie-breaker for instances that all placement strategies rank equally.
    pub(super) tie: u64,
    /// The final tie-breaker, which makes the order total.
    pub(super) id: u128,
}

/// Whether the ranking favours groups (such as zones) with few tasks or with many.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Prefer {
    /// Favours the group with the fewest tasks. Used to place tasks.
    Fewest,
    /// Favours the group with the most tasks. Used for scale-in.
    Most,
}

/// Identifies a cell: a leaf of the ranking tree, whose members have equal values for all spread attributes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CellId(usize);

/// A set of members (instances) ordered by score. Attribute names and values are borrowed for `'a`.
pub(super) struct Ranking<'a> {
    prefer: Prefer,
    /// The tree levels below the root: for each strategy that spreads over an attribute, the strategy's index and the
    /// attribute's name.
    levels: Vec<(usize, &'a str)>,
    groups: Vec<Group>,
    group_by_value: BTreeMap<(usize, Option<&'a str>), usize>,
    /// All branches of the tree. Index 0 is the root.
    branches: Vec<Branch>,
    /// For each depth of the tree, the branches that are new or have changed, and so must be ranked among their
    /// siblings.
    dirty: Vec<Vec<usize>>,
}

/// The task count for one value of one attribute, such as one zone.
#[derive(Default)]
struct Group {
    tasks: u64,
    /// The branches of the ranking tree that represent this attribute value. There can be several, because the value
    /// may occur under different parent branches.
    branches: Vec<usize>,
}

#[derive(Default)]
struct Branch {
    parent: usize,
    depth: usize,
    /// The index of the `Group` (such as one zone) that this branch of the ranking tree represents. Unused at the root.
    group: usize,
    /// The indexes of this branch's children in the ranking tree, keyed by the index of the `Group` that each child
    /// represents.
    children: BTreeMap<usize, usize>,
    /// The non-empty child branches of the ranking tree, ordered by the score of the best placement candidate in each.
    order: BTreeSet<(Score, usize)>,
    /// The instances in this node of the ranking tree. Empty unless the node is a leaf.
    members: BinaryHeap<Reverse<(Score, usize)>>,
    /// The score under which this branch of the ranking tree is stored in its parent's `order`.
    ranked_at: Option<Score>,
    is_dirty: bool,
}

impl Prefer {
    /// Converts a count to a rank, so that the preferred count has the lowest rank.
    pub(super) fn rank(self, count: u64) -> u64 {
        match self {
            Self::Fewest => count,
            Self::Most => u64::MAX - count,
        }
    }
}

// === impl Ranking ===

impl<'a> Ranking<'a> {
    /// Creates an empty ranking for the given strategies, of which there may be at most [`STRATEGIES`].
    pub(super) fn new(strategy: &'a [Strategy], prefer: Prefer) -> Self {
        let levels = strategy.iter().enumerate().filter_map(|(place, strategy)| match strategy {
            Strategy::Spread(SpreadField::Attribute(name)) => Some((place, name.as_str())),
            Strategy::Spread(SpreadField::Instance) | Strategy::Binpack(_) | Strategy::Random => None,
        });
        let levels: Vec<(usize, &str)> = levels.collect();
        Self {
            prefer,
            dirty: vec![Vec::new(); levels.len() + 1],
            levels,
            groups: Vec::new(),
            group_by_value: BTreeMap::new(),
            branches: vec![Branch::default()],
        }
    }

    /// Returns the leaf of the ranking tree that an instance belongs in, creating it if necessary. `value` looks up the
    /// instance's attributes by name.
    pub(super) fn cell(&mut self, value: impl Fn(&str) -> Option<&'a str>) -> CellId {
        let mut at = 0;
        for level in 0..self.levels.len() {
            let (_, attribute) = self.levels[level];
            let group = self.group(level, value(attribute));
            at = match self.branches[at].children.get(&group) {
                Some(child) => *child,
                None => self.add_child(at, group),
            };
        }
        CellId(at)
    }

    fn group(&mut self, level: usize, value: Option<&'a str>) -> usize {
        let next = self.groups.len();
        let group = *self.group_by_value.entry((level, value)).or_insert(next);
        if group == next {
            self.groups.push(Group::default());
        }
        group
    }

    fn add_child(&mut self, parent: usize, group: usize) -> usize {
        let child = self.branches.len();
        let depth = self.branches[parent].depth + 1;
        self.branches.push(Branch { parent, depth, group, ..Branch::default() });
        self.branches[parent].children.insert(group, child);
        self.groups[group].branches.push(child);
        child
    }

    /// Adds `tasks` to the task count of every group (such as the zone) that the leaf `cell` belongs to.
    pub(super) fn count_more(&mut self, cell: CellId, tasks: u32) {
        self.recount(cell, |counted| counted + u64::from(tasks));
    }

    /// Subtracts one from the task count of every group (such as a zone) that contains this leaf of the ranking tree.
    pub(super) fn count_less(&mut self, cell: CellId) {
        self.recount(cell, |counted| counted.saturating_sub(1));
    }

    fn recount(&mut self, cell: CellId, change: impl Fn(u64) -> u64) {
        let mut at = cell.0;
        while at != 0 {
            let group = self.branches[at].group;
            self.groups[group].tasks = change(self.groups[group].tasks);
            for index in 0..self.groups[group].branches.len() {
                self.mark_dirty(self.groups[group].branches[index]);
            }
            at = self.branches[at].parent;
        }
    }

    /// Inserts an instance with its individual score, `own`. In that score, the rank of each strategy that spreads
    /// tasks over an attribute must be zero.
    pub(super) fn push(&mut self, cell: CellId, own: Score, member: usize) {
        self.branches[cell.0].members.push(Reverse((own, member)));
        self.mark_dirty(cell.0);
    }

    /// Returns the full score of the instance that [`Ranking::pop`] would return. It includes values that several
    /// instances share, such as the rank of their zone.
    pub(super) fn best(&mut self) -> Option<Score> {
        self.rerank_dirty();
        let root = &self.branches[0];
        if self.levels.is_empty() {
            root.members.peek().map(|Reverse((score, _))| *score)
        } else {
            root.order.first().map(|(score, _)| *score)
        }
    }

    /// Removes and returns the member with the lowest score.
    pub(super) fn pop(&mut self) -> Option<usize> {
        self.rerank_dirty();
        let mut at = 0;
        while self.branches[at].depth < self.levels.len() {
            (_, at) = *self.branches[at].order.first()?;
        }
        let Reverse((_, member)) = self.branches[at].members.pop()?;
        self.mark_dirty(at);
        Some(member)
    }

    fn mark_dirty(&mut self, at: usize) {
        let branch = &mut self.branches[at];
        if !branch.is_dirty {
            branch.is_dirty = true;
            self.dirty[branch.depth].push(at);
        }
    }

    /// Re-ranks the branches of the ranking tree that have changed, from the leaves to the root.
    fn rerank_dirty(&mut self) {
        for depth in (0..self.dirty.len()).rev() {
            while let Some(at) = self.dirty[depth].pop() {
                self.branches[at].is_dirty = false;
                if at != 0 {
                    self.rank(at);
                }
            }
        }
    }

    /// Updates a branch's position among its siblings, and marks the parent dirty if the parent's best entry changed.
    fn rank(&mut self, at: usize) {
        let score = self.score(at);
        let before = std::mem::replace(&mut self.branches[at].ranked_at, score);
        if before == score {
            return;
        }

        let parent = self.branches[at].parent;
        let order = &mut self.branches[parent].order;
        let best = order.first().copied();
        if let Some(before) = before {
            order.remove(&(before, at));
        }
        if let Some(score) = score {
            order.insert((score, at));
        }
        if order.first().copied() != best {
            self.mark_dirty(parent);
        }
    }

    /// Returns the score of the best instance in a branch of the ranking tree. It includes the ranks of the attributes
    /// that tasks are spread over, at this tree level and below.
    fn score(&self, at: usize) -> Option<Score> {
        let branch = &self.branches[at];
        let mut score = if branch.depth < self.levels.len() {
            let (score, _) = branch.order.first()?;
            *score
        } else {
            let Reverse((score, _)) = branch.members.peek()?;
            *score
        };
        let (place, _) = self.levels[branch.depth - 1];
        score.ranks[place] = self.prefer.rank(self.groups[branch.group].tasks);
        Some(score)
    }
}
