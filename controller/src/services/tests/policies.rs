//! Holds the managed policies and the condition keys against the operations that Berth serves.
//!
//! Each operation's declaration is run on requests in which every field is set. The actions and keys that result are
//! compared with AWS's reference, `policies/aws_actions.txt`. `policies/exceptions.txt` explains each difference.

use std::collections::{BTreeMap, BTreeSet};

use berth_types::iam::built_in;
use berth_types::iam::policy::{AttachedPolicy, Caller, Context, Policies, Request, evaluate, keys};
use prost::Message as _;
use prost_reflect::{DynamicMessage, Kind, ReflectMessage as _, Value};

use super::generated::{path, seeded};
use crate::api::descriptors::POOL;
use crate::services;

/// The policies whose grants `aws_actions.txt` lists.
const BROAD: [&str; 3] = ["AmazonECS_FullAccess", "ReadOnlyAccess", "ViewOnlyAccess"];
/// How deep nested messages are filled.
const DEPTH: usize = 4;

type Table = BTreeMap<String, BTreeSet<String>>;

#[tokio::test]
async fn managed_policies_and_condition_keys_cover_the_served_operations() {
    let (served, reference) = (Box::pin(served_actions()).await, table("aws_actions.txt"));
    assert!(served.len() > 500, "only {} actions were found", served.len());
    let mut found = Table::new();
    let mut differs = |subject: &str, item: &str| {
        found.entry(subject.to_owned()).or_default().insert(item.to_owned());
    };
    for (action, present) in &served {
        present.iter().filter(|key| !keys::is_set(key)).for_each(|key| differs("not-in-keys.txt", key));
        let mut copies =
            built_in::all().filter(|it| it.header.path != "/berth/").map(|it| it.header.name.as_str());
        if !copies.any(|name| name != "AdministratorAccess" && allows(name, action)) {
            differs("in-no-managed-policy", action);
        }
        let Some(on_aws) = reference.get(action) else {
            if !action.starts_with("berth:") {
                differs("not-in-aws_actions.txt", action);
            }
            continue;
        };
        for name in BROAD.into_iter().filter(|name| on_aws.contains(*name) != allows(name, action)) {
            differs(name, action);
        }
        for key in on_aws.iter().filter(|key| key.contains(':') && !present.contains(&key.to_lowercase())) {
            if keys::is_set(key) { differs(key, action) } else { differs("never-set", key) }
        }
    }
    for key in keys::all().filter(|key| served.values().all(|present| !present.contains(&key.to_lowercase())))
    {
        differs("set-elsewhere", &key);
    }
    // A key that no declaration sets is listed once, and not again for each of its actions.
    for key in found.get("set-elsewhere").cloned().unwrap_or_default() {
        found.remove(&key);
    }
    let expected = table("exceptions.txt");
    let (new, stale) = (difference(&found, &expected), difference(&expected, &found));
    assert!(
        new.is_empty() && stale.is_empty(),
        "Fix these as exceptions.txt describes, or explain them there:\n{new}\nRemove these from it:\n{stale}"
    );
}

/// Returns a value for each name of a text field, which names an existing resource if it can.
pub(super) fn texts(seeds: &BTreeMap<String, Vec<DynamicMessage>>) -> BTreeMap<String, String> {
    let mut texts = BTreeMap::new();
    for (field, value) in seeds.values().flatten().flat_map(|request| request.fields()) {
        if let Some(text) = value.as_str() {
            texts.entry(field.name().to_owned()).or_insert_with(|| text.to_owned());
        }
    }
    texts.extend(
        table("fields.txt").into_iter().filter_map(|(name, mut values)| Some((name, values.pop_first()?))),
    );
    texts
}

/// Returns each action that an operation requires, with the condition keys that it can have.
async fn served_actions() -> Table {
    let (controller, mut seeds) = Box::pin(seeded()).await;
    let (view, texts, mut actions) = (controller.view(), texts(&seeds), Table::new());
    for method in POOL.services().flat_map(|service| service.methods().collect::<Vec<_>>()) {
        let mut requests = seeds.remove(&path(&method)).unwrap_or_default();
        requests.push(DynamicMessage::new(method.input()));
        for request in
            requests.into_iter().flat_map(|request| [filled(request.clone(), &texts, DEPTH), request])
        {
            for (action, context) in
                services::operations().inspect(&path(&method), &request.encode_to_vec(), &view)
            {
                let stems = context.names().filter_map(|key| key.split_inclusive('/').next());
                actions.entry(action).or_default().extend(stems.map(str::to_owned));
            }
        }
    }
    actions
}

/// Sets every field that is not set. Strings come from `texts`, by field name, so that they name existing resources.
pub(super) fn filled(
    mut message: DynamicMessage,
    texts: &BTreeMap<String, String>,
    depth: usize,
) -> DynamicMessage {
    let unset: Vec<_> = message.descriptor().fields().filter(|field| !message.has_field(field)).collect();
    for field in unset {
        let text =
            texts.get(field.full_name()).or_else(|| texts.get(field.name())).map_or("x", String::as_str);
        let one = |kind: Kind| match kind {
            Kind::String => Value::String(text.to_owned()),
            Kind::Enum(_) => Value::EnumNumber(1),
            Kind::Message(inner) if depth > 0 => {
                Value::Message(filled(DynamicMessage::new(inner), texts, depth - 1))
            }
            other => Value::default_value(&other),
        };
        let value = match field.kind() {
            Kind::Message(entry) if field.is_map() => {
                let key = one(entry.map_entry_key_field().kind()).into_map_key().unwrap();
                Value::Map([(key, one(entry.map_entry_value_field().kind()))].into())
            }
            kind if field.is_list() => Value::List(vec![one(kind)]),
            kind => one(kind),
        };
        message.set_field(&field, value);
    }
    message
}

fn allows(name: &str, action: &str) -> bool {
    let identity = vec![AttachedPolicy { name, document: built_in::get(name).unwrap().document().unwrap() }];
    let caller = Caller::User { arn: "arn:aws:iam::1:user/a" };
    let request = Request { caller, action, resource: "*", context: &Context::default() };
    evaluate(&request, &Policies { identity, ..Policies::default() }).is_allowed()
}

/// Reads a file whose lines have a subject and its items.
fn table(name: &str) -> Table {
    let file = format!("src/services/tests/policies/{name}");
    let mut table = Table::new();
    for line in std::fs::read_to_string(file).unwrap().lines().filter(|line| !line.starts_with('#')) {
        let mut words = line.split_whitespace().map(str::to_owned);
        if let Some(subject) = words.next() {
            table.entry(subject).or_default().extend(words);
        }
    }
    table
}

fn difference(all: &Table, known: &Table) -> String {
    let line = |(subject, items): (&String, &BTreeSet<String>)| {
        let is_new = |item: &&String| known.get(subject).is_none_or(|known| !known.contains(*item));
        let items: Vec<&str> = items.iter().filter(is_new).map(String::as_str).collect();
        (!items.is_empty()).then(|| format!("{subject} {}\n", items.join(" ")))
    };
    all.iter().filter_map(line).collect()
}
