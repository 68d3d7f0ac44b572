//! The length limits of each operation, from the generated `table.txt`, and the parts of the protobuf schema that are
//! needed to apply them.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use prost_reflect::{FieldDescriptor, MessageDescriptor};

use crate::api::descriptors::POOL;

/// The protobuf packages that only Berth's own processes call. The size of their messages is limited elsewhere.
const INTERNAL: [&str; 4] = ["agent", "blob", "peer", "traffic"];
/// Pagination tokens are exempt from the length limits, because Berth generates them and they may be longer than AWS's.
const EXEMPT: [&str; 2] = ["Marker", "NextToken"];

pub(super) static TABLE: LazyLock<Table> = LazyLock::new(Table::build);

/// The field length limits of all API operations, and the structure of their messages.
pub(super) struct Table {
    /// The operations, keyed by gRPC path.
    pub(super) operations: BTreeMap<String, Operation>,
    pub(super) messages: Vec<Message>,
}

pub(super) struct Operation {
    /// The short name of the protobuf package, such as `ecs`.
    pub(super) package: String,
    pub(super) name: String,
    /// The index of the request message in `Table::messages`.
    pub(super) input: usize,
    pub(super) limits: Limits,
}

/// The length limit of a value, and the limits of the values nested in it.
#[derive(Default)]
pub(super) struct Limits {
    /// The maximum number of characters of a string, or of items of a list or map.
    pub(super) max: Option<usize>,
    inner: Vec<(&'static str, Limits)>,
}

pub(super) struct Message {
    pub(super) fields: Vec<Field>,
    /// Whether the message only wraps a list, and so adds no nesting level in AWS's model.
    pub(super) is_bare_list: bool,
}

pub(super) struct Field {
    pub(super) number: u32,
    /// The field's name in AWS's model.
    pub(super) name: Box<str>,
    pub(super) cardinality: Cardinality,
    pub(super) kind: Kind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cardinality {
    One,
    List,
    Map,
}

#[derive(Clone, Copy)]
pub(super) enum Kind {
    Text,
    Message(usize),
    /// Integers, booleans and enums. A list of them may be packed.
    Varint,
    /// A fixed-width number of this many bytes. A list of them may be packed.
    Fixed(usize),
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
        let pool = POOL.clone();
        let indexes: BTreeMap<String, usize> =
            pool.all_messages().map(|message| message.full_name().to_owned()).zip(0..).collect();
        let bare = pool
            .get_extension_by_name("berth.options.v1.bare_list")
            .expect("the schema declares the bare_list option");
        let message = |message: MessageDescriptor| Message {
            fields: message.fields().map(|field| Field::new(&field, &indexes)).collect(),
            is_bare_list: message.options().get_extension(&bare).as_bool() == Some(true),
        };
        let mut limits: BTreeMap<String, Limits> = BTreeMap::new();
        for (package, operation, path, max) in rows() {
            let root = limits.entry(format!("{package}.{operation}")).or_default();
            path.split('.').fold(root, Limits::entry).max = Some(max);
        }
        let mut operations = BTreeMap::new();
        for service in pool.services() {
            let package = service.package_name().split('.').nth(1).unwrap_or_default();
            for method in service.methods().filter(|_| !INTERNAL.contains(&package)) {
                let operation = Operation {
                    package: package.to_owned(),
                    name: method.name().to_owned(),
                    input: indexes[method.input().full_name()],
                    limits: limits.remove(&format!("{package}.{}", method.name())).unwrap_or_default(),
                };
                operations.insert(format!("/{}/{}", service.full_name(), method.name()), operation);
            }
        }
        Self { operations, messages: pool.all_messages().map(message).collect() }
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

// === impl Field ===

impl Field {
    fn new(field: &FieldDescriptor, indexes: &BTreeMap<String, usize>) -> Self {
        use prost_reflect::Kind as Type;
        let kind = match field.kind() {
            Type::String | Type::Bytes => Kind::Text,
            Type::Message(message) => Kind::Message(indexes[message.full_name()]),
            Type::Double | Type::Fixed64 | Type::Sfixed64 => Kind::Fixed(8),
            Type::Float | Type::Fixed32 | Type::Sfixed32 => Kind::Fixed(4),
            _ => Kind::Varint,
        };
        let cardinality = match (field.is_map(), field.is_list()) {
            (true, _) => Cardinality::Map,
            (_, true) => Cardinality::List,
            _ => Cardinality::One,
        };
        Self { number: field.number(), name: field.json_name().into(), cardinality, kind }
    }
}
