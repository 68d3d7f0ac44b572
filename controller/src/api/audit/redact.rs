//! Converts requests and responses to JSON for audit records, with secrets redacted.
//!
//! Text is hidden unless its field is known to hold a name, an id or a setting, so newly added fields are hidden by
//! default. Numbers, booleans, enums, times and the keys of maps are shown.

use std::collections::HashSet;
use std::sync::LazyLock;

use berth_proto::schema::{self, Cardinality, Kind};
use berth_types::core::http_url;
use berth_types::core::mask::Mask;
use serde_json::{Map, Value};

use super::decoded::{Decoded, Value as Field};

/// The placeholder that CloudTrail writes in place of a redacted value.
pub(super) const HIDDEN: &str = "HIDDEN_DUE_TO_SECURITY_REASONS";

/// A field holds an identifier if its name ends in one of these words.
const IDENTIFIERS: [&str; 6] = ["arn", "arns", "id", "ids", "name", "names"];
/// Identifier fields that are hidden because some users treat them as passwords.
const CONFIDENTIAL: [&str; 1] = ["external_id"];

/// The text fields, other than identifiers, that audit records show.
const SHOWN: &str = "\
    action assume_role_policy_document availability_zone cap_add cap_drop capacity_provider capacity_providers cidr cidr_ip \
    cidr_ipv6 client_request_token client_token cluster clusters comparison_operator container container_instance \
    container_instances container_path cpu credentials_parameter family gateway group host host_path idempotency_token \
    image instances ip_protocol key log_group log_group_identifier memory namespace path permissions_boundary \
    platform_version policy policy_document policy_type primary_task_set protocol reason resource_policy resource_type \
    resources role scalable_dimension scheme secret_id_list security_group security_groups service service_namespace \
    services source_identity source_path source_volume started_by state_value statistic status subnets tag_keys target \
    target_type task task_definition task_definitions task_set tasks type user value_from version_stage version_stages \
    ecr_repository_prefix image_digest image_tag image_tag_mutability layer_digests lifecycle_policy_text policy_text \
    daemon_task_definition upstream_registry_url overlap schedule_expression schedule_expression_timezone \
    cidr_block cidr_ipv4 destination_cidr_block destination_ipv6_cidr_block ipv6_cidr_block public_ip rule_action \
    adjustment_type default_version instance_type recurrence source_version time_zone versions \
    commit forced_services one_off_service project replace_volumes";

/// How many levels of a response are searched for identifiers: the response's own fields, and the fields of the objects
/// in it.
const RESPONSE_DEPTH: usize = 2;
/// The maximum length of a top-level value that [`bounded`] retains when it shortens a record.
const SHORT_BYTES: usize = 256;

static SHOWN_FIELDS: LazyLock<HashSet<&str>> = LazyLock::new(|| SHOWN.split_ascii_whitespace().collect());

/// A request without its secrets.
pub(super) struct Redacted {
    pub(super) parameters: Value,
    /// Whether any value was hidden.
    pub(super) hides: bool,
}

/// Returns the redacted `requestParameters` of a request.
pub(super) fn request(message: &Decoded<'_>) -> Redacted {
    let mut hides = false;
    Redacted { parameters: object(message, &mut hides), hides }
}

/// Returns the `responseElements` of a response: the ARNs and ids of the resources that were created, changed or read.
pub(super) fn response(message: &Decoded<'_>) -> Value {
    identifiers(message, RESPONSE_DEPTH).unwrap_or_default()
}

/// Fuzz target: decoding and redacting arbitrary bytes must not panic.
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz(kind: &'static schema::Message, bytes: &[u8]) {
    drop(Decoded::of(kind, bytes).map(|message| (request(&message), response(&message))));
}

/// Returns `value`, or only its short top-level values if its JSON is longer than `bytes`.
pub(super) fn bounded(value: Value, bytes: usize) -> Value {
    if value.to_string().len() <= bytes {
        return value;
    }
    let mut short = if let Value::Object(members) = value { members } else { Map::new() };
    short.retain(|_, value| value.to_string().len() <= SHORT_BYTES);
    short.insert("omitted".to_owned(), true.into());
    short.into()
}

/// Hides known secret values, whichever field they are in.
pub(super) fn mask(value: &mut Value, secrets: &Mask) {
    match value {
        Value::String(text) if text.as_str() != HIDDEN => *text = secrets.replace(text, HIDDEN),
        Value::Number(number) if secrets.matches(&number.to_string()) => *value = HIDDEN.into(),
        Value::Array(items) => items.iter_mut().for_each(|item| mask(item, secrets)),
        Value::Object(members) => members.values_mut().for_each(|member| mask(member, secrets)),
        _ => {}
    }
}

/// Returns the first word of an exec command if it names a program, and not if it may be `PASSWORD=value`.
pub(crate) fn program_name(command: &str) -> Option<&str> {
    let is_path =
        |word: &&str| word.chars().all(|char| char.is_ascii_alphanumeric() || "/._-".contains(char));
    command.split_whitespace().next().filter(is_path)
}

/// Returns whether a field that is otherwise shown holds the URL of a webhook, or a URL with a password.
fn is_secret_url(field: &schema::Field, text: &str) -> bool {
    http_url::has_scheme(text) && (last_word(field) == "arn" || text.contains(['@', '?']))
}

/// Returns the name of a field in an audit record. CloudTrail starts it with a lowercase letter in every service.
fn field_name(field: &schema::Field) -> String {
    let name = field.json_name;
    match name.split_at_checked(1) {
        _ if name == "ARN" => "arn".to_owned(),
        Some((first, rest)) => first.to_lowercase() + rest,
        None => name.to_owned(),
    }
}

fn last_word(field: &schema::Field) -> &str {
    field.name.rsplit('_').next().unwrap_or_default()
}

fn is_shown(field: &schema::Field) -> bool {
    let name = field.name;
    (IDENTIFIERS.contains(&last_word(field)) && !CONFIDENTIAL.contains(&name)) || SHOWN_FIELDS.contains(name)
}

fn object(message: &Decoded<'_>, hides: &mut bool) -> Value {
    let members = message.fields().map(|(field, value)| {
        let value = if field.is_secret() {
            hidden(hides)
        } else if let Some(program) = program(message.kind, field, value) {
            *hides = true;
            program
        } else {
            redacted(field, value, hides)
        };
        (field_name(field), value)
    });
    members.collect::<Map<_, _>>().into()
}

fn hidden(hides: &mut bool) -> Value {
    *hides = true;
    HIDDEN.into()
}

fn redacted(field: &schema::Field, value: &Field<'_>, hides: &mut bool) -> Value {
    match value {
        Field::Scalar(value) => enum_name(field, value).map_or_else(|| value.clone(), Value::from),
        Field::String(text) if is_secret_url(field, text) => hidden(hides),
        Field::String(text) if text.is_empty() || is_shown(field) => (*text).into(),
        Field::String(_) | Field::Bytes => hidden(hides),
        Field::List(entries) if field.cardinality == Cardinality::Map => {
            let keys = entries.iter().filter_map(|entry| {
                if let Field::Message(entry) = entry {
                    entry.get("key").map_or(Some(""), Field::as_str)
                } else {
                    None
                }
            });
            keys.map(|key| (key.to_owned(), hidden(hides))).collect::<Map<_, _>>().into()
        }
        Field::List(items) => items.iter().map(|item| redacted(field, item, hides)).collect(),
        Field::Message(inner) => {
            if inner.kind.full_name == "google.protobuf.Timestamp" {
                return inner
                    .get("seconds")
                    .and_then(Field::as_scalar)
                    .map_or_else(|| 0.into(), Value::clone);
            }
            // Well-known protobuf types can hold free-form documents, so hide them.
            if inner.kind.package == "google.protobuf" {
                return hidden(hides);
            }
            if !inner.kind.is_bare_list {
                return object(inner, hides);
            }
            let items = inner.fields().next();
            items.map_or_else(|| Value::Array(Vec::new()), |(_, items)| redacted(field, items, hides))
        }
    }
}

/// Returns only the program name of an exec command, because its arguments can contain passwords.
fn program(message: &schema::Message, field: &schema::Field, value: &Field<'_>) -> Option<Value> {
    let (first, has_more) = match (message.full_name, field.name) {
        ("berth.ecs.v1.ExecuteCommandRequest", "command") => (value.as_str()?, false),
        ("berth.agent.v1.Command", "arguments") => {
            let (first, rest) = value.items().split_first()?;
            (first.as_str()?, !rest.is_empty())
        }
        _ => return None,
    };
    let Some(program) = program_name(first) else { return Some(HIDDEN.into()) };
    let has_more = has_more || first.trim() != program;
    Some(if has_more { format!("{program} {HIDDEN}").into() } else { program.into() })
}

fn enum_name(field: &schema::Field, number: &Value) -> Option<&'static str> {
    let Kind::Enum(kind) = field.kind else { return None };
    let value = kind.values.iter().find(|value| *number == value.number)?;
    Some(value.options.get("aws_name").unwrap_or(value.name))
}

fn identifiers(message: &Decoded<'_>, depth: usize) -> Option<Value> {
    let fields = message.fields().filter(|(field, _)| !field.is_secret());
    let members =
        fields.filter_map(|(field, value)| Some((field_name(field), identifier(field, value, depth)?)));
    Some(members.collect::<Map<_, _>>()).filter(|members| !members.is_empty()).map(Value::Object)
}

fn identifier(field: &schema::Field, value: &Field<'_>, depth: usize) -> Option<Value> {
    match value {
        Field::String(text) if matches!(last_word(field), "arn" | "id") && is_shown(field) => {
            Some((*text).into())
        }
        Field::Message(inner) if depth > 1 => identifiers(inner, depth - 1),
        Field::List(items) => {
            let items: Vec<_> = items.iter().filter_map(|item| identifier(field, item, depth)).collect();
            (!items.is_empty()).then(|| items.into())
        }
        _ => None,
    }
}
