//! Converts requests and responses to JSON for audit records, with secrets redacted.
//!
//! Text is hidden unless its field is known to hold a name, an id or a setting, so newly added fields are hidden by
//! default. Numbers, booleans, enums, times and the keys of maps are shown.

use std::collections::HashSet;
use std::sync::LazyLock;

use berth_model::core::http_url;
use berth_model::core::mask::Mask;
use prost_reflect::{
    DynamicMessage, ExtensionDescriptor, FieldDescriptor, Kind, ReflectMessage as _, Value as Field,
};
use serde_json::{Map, Value};

use super::operation::{is_secret, option};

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
    adjustment_type default_version instance_type recurrence source_version time_zone versions";

/// How many levels of a response are searched for identifiers: the response's own fields, and the fields of the objects
/// in it.
const RESPONSE_DEPTH: usize = 2;
/// The maximum length of a top-level value that [`bounded`] retains when it shortens a record.
const SHORT_BYTES: usize = 256;

static SHOWN_FIELDS: LazyLock<HashSet<&str>> = LazyLock::new(|| SHOWN.split_ascii_whitespace().collect());
static BARE_LIST: LazyLock<ExtensionDescriptor> = LazyLock::new(|| option("bare_list"));
static AWS_NAME: LazyLock<ExtensionDescriptor> = LazyLock::new(|| option("aws_name"));

/// A request without its secrets.
pub(super) struct Redacted {
    pub(super) parameters: Value,
    /// Whether any value was hidden.
    pub(super) hides: bool,
}

/// Returns the redacted `requestParameters` of a request.
pub(super) fn request(message: &DynamicMessage) -> Redacted {
    let mut hides = false;
    Redacted { parameters: object(message, &mut hides), hides }
}

/// Returns the `responseElements` of a response: the ARNs and ids of the resources that were created, changed or read.
pub(super) fn response(message: &DynamicMessage) -> Value {
    identifiers(message, RESPONSE_DEPTH).unwrap_or_default()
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
fn is_secret_url(field: &FieldDescriptor, text: &str) -> bool {
    http_url::has_scheme(text) && (last_word(field) == "arn" || text.contains(['@', '?']))
}

/// Returns the name of a field in an audit record. CloudTrail starts it with a lowercase letter in every service.
fn field_name(field: &FieldDescriptor) -> String {
    let name = field.json_name();
    match name.split_at_checked(1) {
        _ if name == "ARN" => "arn".to_owned(),
        Some((first, rest)) => first.to_lowercase() + rest,
        None => name.to_owned(),
    }
}

fn last_word(field: &FieldDescriptor) -> &str {
    field.name().rsplit('_').next().unwrap_or_default()
}

fn is_shown(field: &FieldDescriptor) -> bool {
    let name = field.name();
    (IDENTIFIERS.contains(&last_word(field)) && !CONFIDENTIAL.contains(&name)) || SHOWN_FIELDS.contains(name)
}

fn object(message: &DynamicMessage, hides: &mut bool) -> Value {
    let members = message.fields().map(|(field, value)| {
        let value = if is_secret(&field) { hidden(hides) } else { redacted(&field, value, hides) };
        (field_name(&field), value)
    });
    members.collect::<Map<_, _>>().into()
}

fn hidden(hides: &mut bool) -> Value {
    *hides = true;
    HIDDEN.into()
}

fn redacted(field: &FieldDescriptor, value: &Field, hides: &mut bool) -> Value {
    if let Some(program) = program(field, value) {
        *hides = true;
        return program;
    }
    match value {
        Field::Bool(value) => (*value).into(),
        Field::I32(value) => (*value).into(),
        Field::I64(value) => (*value).into(),
        Field::U32(value) => (*value).into(),
        Field::U64(value) => (*value).into(),
        Field::F32(value) => (*value).into(),
        Field::F64(value) => (*value).into(),
        Field::EnumNumber(number) => enum_name(field, *number),
        Field::String(text) if is_secret_url(field, text) => hidden(hides),
        Field::String(text) if text.is_empty() || is_shown(field) => text.as_str().into(),
        Field::String(_) | Field::Bytes(_) => hidden(hides),
        Field::List(items) => items.iter().map(|item| redacted(field, item, hides)).collect(),
        Field::Map(entries) => {
            let keys = entries.keys().filter_map(|key| key.as_str());
            keys.map(|key| (key.to_owned(), hidden(hides))).collect::<Map<_, _>>().into()
        }
        Field::Message(inner) => {
            let descriptor = inner.descriptor();
            if descriptor.full_name() == "google.protobuf.Timestamp" {
                let time = inner.transcode_to::<prost_types::Timestamp>();
                return time.map_or(Value::Null, |time| time.seconds.into());
            }
            // Well-known protobuf types can hold free-form documents, so hide them.
            if descriptor.package_name() == "google.protobuf" {
                return hidden(hides);
            }
            if descriptor.options().get_extension(&BARE_LIST).as_bool() != Some(true) {
                return object(inner, hides);
            }
            let items = inner.fields().next();
            items.map_or_else(|| Value::Array(Vec::new()), |(_, items)| redacted(field, items, hides))
        }
    }
}

/// Returns only the program name of an exec command, because its arguments can contain passwords.
fn program(field: &FieldDescriptor, value: &Field) -> Option<Value> {
    let (first, has_more) = match field.full_name() {
        "berth.ecs.v1.ExecuteCommandRequest.command" => (value.as_str()?, false),
        "berth.agent.v1.Command.arguments" => {
            let (first, rest) = value.as_list()?.split_first()?;
            (first.as_str()?, !rest.is_empty())
        }
        _ => return None,
    };
    let Some(program) = program_name(first) else { return Some(HIDDEN.into()) };
    let has_more = has_more || first.trim() != program;
    Some(if has_more { format!("{program} {HIDDEN}").into() } else { program.into() })
}

fn enum_name(field: &FieldDescriptor, number: i32) -> Value {
    let Kind::Enum(kind) = field.kind() else { return number.into() };
    let Some(value) = kind.get_value(number) else { return number.into() };
    let options = value.options();
    let name = options.get_extension(&AWS_NAME);
    name.as_str().filter(|name| !name.is_empty()).unwrap_or_else(|| value.name()).into()
}

fn identifiers(message: &DynamicMessage, depth: usize) -> Option<Value> {
    let fields = message.fields().filter(|(field, _)| !is_secret(field));
    let members =
        fields.filter_map(|(field, value)| Some((field_name(&field), identifier(&field, value, depth)?)));
    Some(members.collect::<Map<_, _>>()).filter(|members| !members.is_empty()).map(Value::Object)
}

fn identifier(field: &FieldDescriptor, value: &Field, depth: usize) -> Option<Value> {
    match value {
        Field::String(text) if matches!(last_word(field), "arn" | "id") && is_shown(field) => {
            Some(text.as_str().into())
        }
        Field::Message(inner) if depth > 1 => identifiers(inner, depth - 1),
        Field::List(items) => {
            let items: Vec<_> = items.iter().filter_map(|item| identifier(field, item, depth)).collect();
            (!items.is_empty()).then(|| items.into())
        }
        _ => None,
    }
}
