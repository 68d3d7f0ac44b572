//! Finds the patterns that match an event without evaluating all of them.
//!
//! Each pattern is indexed by one field for which it requires specific strings or prefixes. The field chosen is the one
//! whose values are shared with the fewest other patterns. A pattern is evaluated only if its indexed value occurs in
//! the event, or if it has no field to index.

use std::collections::{BTreeMap, BTreeSet};

use super::matcher::Matcher;
use super::{Field, Fields, Object, Pattern};

/// An index of named event patterns.
#[derive(Debug, Default)]
pub struct Index {
    patterns: Vec<(String, Pattern)>,
    root: Branch,
    unindexed: Vec<usize>,
}

/// The patterns that match one event, in the order in which they were given to the index.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Matches {
    /// The names of the patterns that match.
    pub matched: Vec<String>,
    /// The names of the patterns whose evaluation exceeded the step limit.
    pub undecided: Vec<String>,
}

/// A node of the index tree: the patterns that are indexed under one field path.
#[derive(Debug, Default)]
struct Branch {
    children: BTreeMap<String, Branch>,
    texts: BTreeMap<String, Vec<usize>>,
    /// The indexes of the patterns that require a string prefix at this field, keyed by the prefix's length and then by
    /// the prefix.
    prefixes: BTreeMap<usize, BTreeMap<String, Vec<usize>>>,
}

/// A field path and a list of strings. A matching event must have one of the strings at that path. `true` marks a
/// string as a prefix.
type Requirement<'a> = (Vec<&'a str>, Vec<(&'a str, bool)>);

// === impl Index ===

impl Index {
    /// Builds the index of the named `patterns`.
    pub fn new(patterns: Vec<(String, Pattern)>) -> Self {
        let required: Vec<Vec<Requirement<'_>>> =
            patterns.iter().map(|(_, it)| requirements(&it.0, &[])).collect();
        let mut uses: BTreeMap<(&[&str], &str), usize> = BTreeMap::new();
        for (path, texts) in required.iter().flatten() {
            texts.iter().for_each(|(text, _)| *uses.entry((path.as_slice(), *text)).or_default() += 1);
        }
        let (mut root, mut unindexed) = (Branch::default(), Vec::new());
        for (number, choices) in required.iter().enumerate() {
            let rarest = choices.iter().min_by_key(|(path, texts)| {
                texts.iter().filter_map(|(text, _)| uses.get(&(path.as_slice(), *text))).max()
            });
            match rarest {
                Some(requirement) => root.insert(requirement, number),
                None => unindexed.push(number),
            }
        }
        Self { patterns, root, unindexed }
    }

    /// Returns the patterns that match an event, evaluating only the candidates from the index.
    pub fn find(&self, event: &Fields<'_>) -> Matches {
        let mut found = Matches::default();
        for (name, pattern) in self.candidates(event).into_iter().map(|number| &self.patterns[number]) {
            match pattern.matches(event) {
                Some(true) => found.matched.push(name.clone()),
                Some(false) => {}
                None => found.undecided.push(name.clone()),
            }
        }
        found
    }

    pub(super) fn candidates(&self, event: &Fields<'_>) -> BTreeSet<usize> {
        let mut found = self.unindexed.iter().copied().collect();
        self.root.collect(event, &mut found, &mut BTreeSet::new());
        found
    }
}

// === impl Branch ===

impl Branch {
    fn insert(&mut self, (path, texts): &Requirement<'_>, number: usize) {
        let branch =
            path.iter().fold(self, |branch, name| branch.children.entry((*name).to_owned()).or_default());
        for (text, is_prefix) in texts {
            let entries =
                if *is_prefix { branch.prefixes.entry(text.len()).or_default() } else { &mut branch.texts };
            entries.entry((*text).to_owned()).or_default().push(number);
        }
    }

    /// Adds the candidate patterns for `event` to `found`. `seen` holds pointers to the index entries that were already
    /// added, so that a value that is repeated in an array costs little.
    fn collect(&self, event: &Fields<'_>, found: &mut BTreeSet<usize>, seen: &mut BTreeSet<*const usize>) {
        for (name, node) in event.iter() {
            let Some(branch) = self.children.get(name) else { continue };
            for text in node.leaves.iter().filter_map(|leaf| leaf.as_str()) {
                let lengths = branch.prefixes.range(..=text.len());
                let prefixed = lengths.filter_map(|(length, entries)| entries.get(text.get(..*length)?));
                for entry in prefixed.chain(branch.texts.get(text)) {
                    if seen.insert(entry.as_ptr()) {
                        found.extend(entry);
                    }
                }
            }
            node.objects.iter().for_each(|object| branch.collect(object, found, seen));
        }
    }
}

fn requirements<'a>(object: &'a Object, above: &[&'a str]) -> Vec<Requirement<'a>> {
    let mut all = Vec::new();
    for (name, field) in &object.fields {
        let path = [above, &[name.as_str()]].concat();
        match field {
            Field::Object(inner) => all.extend(requirements(inner, &path)),
            Field::Values(matchers) => {
                all.extend(matchers.iter().map(entry).collect::<Option<Vec<_>>>().map(|texts| (path, texts)));
            }
        }
    }
    all
}

fn entry(matcher: &Matcher) -> Option<(&str, bool)> {
    if let Matcher::Equal(value) = matcher {
        value.as_str().map(|text| (text, false))
    } else if let Matcher::Prefix(prefix) = matcher {
        Some((prefix, true))
    } else if let Matcher::Wildcard(parts) = matcher {
        parts.first().filter(|first| !first.is_empty()).map(|first| (first.as_str(), true))
    } else {
        None
    }
}
