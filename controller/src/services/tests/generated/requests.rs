//! Builds and mutates requests from their protobuf descriptors, with extreme values and with values from earlier
//! requests and responses.

use std::collections::BTreeMap;

use berth_process::entropy::Entropy;
use prost_reflect::{
    DynamicMessage, FieldDescriptor, Kind, MapKey, MessageDescriptor, ReflectMessage as _, Value,
};
use serde_json::Value as Json;

const INTEGERS: [i64; 14] =
    [0, 1, 2, 3, 10, 60, 100, 3_600, 65_536, -1, i32::MAX as i64, i32::MIN as i64, i64::MAX, i64::MIN];
const FLOATS: [f64; 8] = [0.0, 1.0, 50.0, -1.0, f64::MAX, f64::MIN_POSITIVE, f64::INFINITY, f64::NAN];
const TEXTS: [&str; 16] = [
    "",
    "a",
    "web",
    "0",
    "-1",
    "18446744073709551615",
    "true",
    "*",
    "/",
    "a:b/c",
    "arn:aws:::::",
    "é€😀",
    "{}",
    "[]",
    "0.0.0.0/0",
    "255.255.255.255/32",
];

/// The maximum nesting depth of generated messages.
const DEPTH: usize = 4;

pub(super) struct Generator {
    entropy: Entropy,
    /// The caller's own access key, which no request may disable.
    own_key: String,
    /// The strings seen so far, newest last. Each is indexed under three keys: its field name, its message and field
    /// names, and its package.
    words: BTreeMap<String, Vec<String>>,
}

/// Normalises a field name, so that `TargetGroupArns` and `target_group_arn` compare equal.
fn normal(name: &str) -> String {
    name.replace('_', "").to_lowercase().trim_end_matches('s').to_owned()
}

// === impl Generator ===

impl Generator {
    pub(super) fn new(seed: u64, own_key: &str) -> Self {
        Self { entropy: Entropy::seeded(seed), own_key: own_key.to_owned(), words: BTreeMap::new() }
    }

    /// Returns a mutation of a request from `corpus`, or a new request that refers to known resources.
    pub(super) fn next(&self, input: &MessageDescriptor, corpus: &[DynamicMessage]) -> DynamicMessage {
        if corpus.is_empty() || self.below(5) == 0 {
            let mut request = DynamicMessage::new(input.clone());
            for field in input.fields().filter(|field| self.known(field).is_some()) {
                let is_name = ["name", "id", "arn", "key", "cluster", "service"]
                    .iter()
                    .any(|end| normal(field.name()).ends_with(end));
                if self.below(10) < if is_name { 9 } else { 4 } {
                    let word = Value::String(
                        self.pick(self.known(&field).expect("only fields with known values pass the filter"))
                            .clone(),
                    );
                    request.set_field(&field, if field.is_list() { Value::List(vec![word]) } else { word });
                }
            }
            return request;
        }
        let mut request = self.pick(corpus).clone();
        for _ in 0..=self.below(2) {
            self.mutate(&mut request, 0);
        }
        request
    }

    /// Remembers the string values in a message, so that later generated requests can reuse them.
    pub(super) fn learn(&mut self, message: &DynamicMessage) {
        for (field, value) in message.fields() {
            for value in value.as_list().unwrap_or_else(|| std::slice::from_ref(value)) {
                match value {
                    Value::Message(inner) => self.learn(inner),
                    Value::String(text) if !text.is_empty() && !text.contains(&self.own_key) => {
                        let owner = field.parent_message();
                        let (name, package) = (normal(field.name()), owner.package_name());
                        let kind = if text.starts_with("arn:") { "arn" } else { "" };
                        let together = normal(&format!("{}{name}", owner.name()));
                        for key in [
                            format!("{package} {name}"),
                            format!("{package} {together}"),
                            name,
                            together,
                            format!("{package} *{kind}"),
                        ] {
                            let words = self.words.entry(key).or_default();
                            words.retain(|word| word != text);
                            // Route 53 returns ids with a prefix that its gRPC requests must not have.
                            words.push(text.trim_start_matches("/hostedzone/").to_owned());
                        }
                    }
                    _ => {}
                }
            }
        }
    }

    /// Parses a request from JSON. The string `$Name` is replaced by the newest value of a field with that name.
    pub(super) fn parse(&self, input: &MessageDescriptor, json: &str) -> Result<DynamicMessage, String> {
        self.message(input, &serde_json::from_str(json).map_err(|error| error.to_string())?)
    }

    fn message(&self, descriptor: &MessageDescriptor, json: &Json) -> Result<DynamicMessage, String> {
        let mut message = DynamicMessage::new(descriptor.clone());
        for (name, given) in json.as_object().ok_or_else(|| format!("{json} is not an object"))? {
            let field =
                descriptor.fields().find(|field| field.name().replace('_', "").eq_ignore_ascii_case(name));
            let field = field.ok_or_else(|| format!("{} has no field {name}", descriptor.name()))?;
            let value = match given {
                Json::Array(list) if field.is_list() => Value::List(
                    list.iter().map(|one| self.given(&field.kind(), one)).collect::<Result<_, _>>()?,
                ),
                Json::Object(map) if field.is_map() => {
                    let kind = field
                        .kind()
                        .as_message()
                        .expect("a map has an entry type")
                        .map_entry_value_field()
                        .kind();
                    let entry = |(key, value): (&String, &Json)| {
                        self.given(&kind, value).map(|value| (MapKey::String(key.clone()), value))
                    };
                    Value::Map(map.iter().map(entry).collect::<Result<_, _>>()?)
                }
                _ => self.given(&field.kind(), given)?,
            };
            message.try_set_field(&field, value).map_err(|error| error.to_string())?;
        }
        Ok(message)
    }

    fn given(&self, kind: &Kind, json: &Json) -> Result<Value, String> {
        Ok(match (kind, json) {
            (Kind::Message(inner), _) => Value::Message(self.message(inner, json)?),
            (Kind::Bytes, Json::String(text)) => Value::Bytes(text.clone().into()),
            (Kind::Enum(values), Json::String(name)) => {
                let found = values.values().find(|value| value.name().ends_with(name));
                Value::EnumNumber(found.ok_or_else(|| format!("{} has no {name}", values.name()))?.number())
            }
            (_, Json::String(text)) => Value::String(match text.strip_prefix('$') {
                Some(name) => self
                    .words
                    .get(&normal(name))
                    .and_then(|words| words.last())
                    .ok_or_else(|| format!("no {text} yet"))?
                    .clone(),
                None => text.clone(),
            }),
            (_, Json::Bool(flag)) => Value::Bool(*flag),
            (Kind::Double, _) => Value::F64(json.as_f64().unwrap_or_default()),
            (_, Json::Number(number)) => integer(kind, number.as_i64().unwrap_or_default()),
            // Serialise nested JSON, such as a policy or a template, into the string field.
            _ => Value::String(json.to_string()),
        })
    }

    /// Mutates one field of `message`: clears it, replaces it, or mutates the message inside it.
    fn mutate(&self, message: &mut DynamicMessage, depth: usize) {
        let set: Vec<_> = message.fields().map(|(field, _)| field).collect();
        let fields =
            if set.is_empty() || self.below(2) == 0 { message.descriptor().fields().collect() } else { set };
        if fields.is_empty() {
            return;
        }
        let field = self.pick(&fields);
        if message.has_field(field) && self.below(4) > 0 {
            let inner = match message.get_field_mut(field) {
                Value::List(list) => list.first_mut().and_then(Value::as_message_mut),
                other => other.as_message_mut(),
            };
            if let Some(inner) = inner {
                return self.mutate(inner, depth + 1);
            }
        }
        if self.below(10) == 0 {
            message.clear_field(field);
        } else {
            message.set_field(field, self.value(field, depth));
        }
    }

    fn value(&self, field: &FieldDescriptor, depth: usize) -> Value {
        match field.kind() {
            Kind::Message(entry) if field.is_map() => {
                let key = self.single(&entry.map_entry_key_field(), depth).into_map_key();
                let value = self.single(&entry.map_entry_value_field(), depth);
                Value::Map(key.map(|key| (key, value)).into_iter().collect())
            }
            _ if field.is_list() => {
                Value::List((0..=self.below(2)).map(|_| self.single(field, depth)).collect())
            }
            _ => self.single(field, depth),
        }
    }

    fn single(&self, field: &FieldDescriptor, depth: usize) -> Value {
        match field.kind() {
            Kind::Message(descriptor) => {
                let mut message = DynamicMessage::new(descriptor.clone());
                let count = descriptor.fields().len();
                for inner in descriptor.fields().filter(|_| depth < DEPTH && self.below(count) < 3) {
                    message.set_field(&inner, self.value(&inner, depth + 1));
                }
                Value::Message(message)
            }
            Kind::Enum(values) => {
                let numbers: Vec<_> = values.values().map(|value| value.number()).chain([99]).collect();
                Value::EnumNumber(*self.pick(&numbers))
            }
            Kind::String => Value::String(self.text(field)),
            Kind::Bytes => Value::Bytes(self.text(field).into()),
            Kind::Bool => Value::Bool(self.below(2) == 0),
            Kind::Double => Value::F64(*self.pick(&FLOATS)),
            Kind::Float => Value::F32(*self.pick(&[0.0, 1.0, -1.0, f32::MAX, f32::NAN])),
            other => integer(&other, *self.pick(&INTEGERS)),
        }
    }

    fn text(&self, field: &FieldDescriptor) -> String {
        let of_package = self.words.get(&format!("{} *", field.parent_message().package_name()));
        match (self.below(10), self.known(field).or(of_package)) {
            (0..=5, Some(words)) => self.pick(words).clone(),
            // Truncate a valid value, or insert something into it.
            (6..=7, Some(words)) => {
                let word: Vec<char> = self.pick(words).chars().collect();
                let (start, end) = word.split_at(self.below(word.len() + 1));
                let end = if self.below(2) == 0 { end } else { &[] };
                start.iter().copied().chain(self.pick(&TEXTS).chars()).chain(end.iter().copied()).collect()
            }
            (8, _) => self.pick(&TEXTS).repeat(self.below(100)),
            _ => (*self.pick(&TEXTS)).to_owned(),
        }
    }

    /// Returns the values seen so far in fields with this name.
    fn known(&self, field: &FieldDescriptor) -> Option<&Vec<String>> {
        let (name, package) = (normal(field.name()), field.parent_message().package_name().to_owned());
        let any_arn = name.ends_with("arn").then(|| format!("{package} *arn"));
        let keys =
            [format!("{package} {name}"), format!("{package} {name}name"), format!("{package} {name}arn")];
        keys.into_iter()
            .chain(any_arn)
            .chain([name])
            .find_map(|key| self.words.get(&key))
            .filter(|_| field.kind() == Kind::String)
    }

    fn below(&self, bound: usize) -> usize {
        usize::try_from(self.entropy.below(bound as u64)).expect("the result is below a usize bound")
    }

    fn pick<'a, T>(&self, choices: &'a [T]) -> &'a T {
        &choices[self.below(choices.len())]
    }
}

/// Converts `number` to the nearest value of the integer type `kind`. For an unsigned type, a negative number becomes
/// the maximum.
fn integer(kind: &Kind, number: i64) -> Value {
    match kind {
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => Value::I64(number),
        Kind::Uint64 | Kind::Fixed64 => Value::U64(number.try_into().unwrap_or(u64::MAX)),
        Kind::Uint32 | Kind::Fixed32 => Value::U32(number.try_into().unwrap_or(u32::MAX)),
        _ => Value::I32(number.try_into().unwrap_or(if number < 0 { i32::MIN } else { i32::MAX })),
    }
}
