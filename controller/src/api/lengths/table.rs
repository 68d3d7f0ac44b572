//! The length limits of each operation, from the generated `table.txt`.

use std::collections::BTreeMap;
use std::sync::{LazyLock, OnceLock};

use berth_proto::schema::{METHODS, Message};

/// The protobuf packages that only Berth's own processes call. The size of their messages is limited elsewhere.
const INTERNAL: [&str; 4] = ["agent", "blob", "peer", "traffic"];
/// Pagination tokens are exempt from the length limits, because Berth generates them and they may be longer than AWS's.
const EXEMPT: [&str; 2] = ["Marker", "NextToken"];

pub(super) static TABLE: LazyLock<Table> = LazyLock::new(Table::build);

/// The field length limits of all API operations.
pub(super) struct Table {
    /// The operations, keyed by gRPC path.
    pub(super) operations: BTreeMap<&'static str, Operation>,
}

pub(super) struct Operation {
    /// The short name of the protobuf package, such as `ecs`.
    pub(super) package: &'static str,
    pub(super) name: &'static str,
    pub(super) input: &'static Message,
    /// Read at the first call, because most operations are never called.
    limits: OnceLock<Limits>,
}

/// The length limit of a value, and the limits of the values nested in it.
#[derive(Default)]
pub(super) struct Limits {
    /// The maximum number of characters of a string, or of items of a list or map.
    pub(super) max: Option<usize>,
    inner: Vec<(&'static str, Limits)>,
}

/// Returns the package, operation, field path and limit of every enforced row of `table.txt`.
pub(super) fn rows() -> impl Iterator<Item = (&'static str, &'static str, &'static str, usize)> {
    let row = |line: &'static str| {
        let mut words = line.split(' ');
        Some((words.next()?, words.next()?, words.next()?, words.next()?.parse().ok()?))
    };
    let lines = include_str!("table.txt").lines().filter(|line| !line.starts_with('#'));
    lines
        .map(move |line| row(line).expect("every row of the generated table is well-formed"))
        .filter(|(_, _, path, _)| !EXEMPT.contains(path))
}

// === impl Table ===

impl Table {
    fn build() -> Self {
        let public = METHODS.iter().filter(|method| !INTERNAL.contains(&method.short_package()));
        let operations = public.map(|method| {
            let (package, name) = (method.short_package(), method.name);
            (method.path, Operation { package, name, input: method.input, limits: OnceLock::new() })
        });
        Self { operations: operations.collect() }
    }
}

// === impl Operation ===

impl Operation {
    pub(super) fn limits(&self) -> &Limits {
        self.limits.get_or_init(|| {
            let mut root = Limits::default();
            for (package, name, path, max) in rows() {
                if (package, name) == (self.package, self.name) {
                    path.split('.').fold(&mut root, Limits::entry).max = Some(max);
                }
            }
            root
        })
    }
}

// === impl Limits ===

impl Limits {
    /// Returns the limits of the nested field `step`, which are empty if it has none.
    pub(super) fn of(&self, step: &str) -> &Self {
        static NONE: Limits = Limits { max: None, inner: Vec::new() };
        self.inner.iter().find(|(name, _)| *name == step).map_or(&NONE, |(_, limits)| limits)
    }

    fn entry(&mut self, step: &'static str) -> &mut Self {
        let index = self.inner.iter().position(|(name, _)| *name == step).unwrap_or_else(|| {
            self.inner.push((step, Self::default()));
            self.inner.len() - 1
        });
        &mut self.inner[index].1
    }
}
