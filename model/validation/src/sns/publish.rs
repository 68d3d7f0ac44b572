//! Validates SNS `Publish` requests.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use berth_proto::sns::v1 as pb;
use berth_state::sns::view::fan_out;
use berth_state::state::State;
use berth_types::core::error::ApiError;
use berth_types::sns::limits::{ENCODED_MESSAGE_BYTES, MESSAGE_ATTRIBUTES, MESSAGE_BYTES, SUBJECT_LENGTH};
use berth_types::sns::message::Message;
use serde_json::Value;

use super::{find, invalid, is_line};
use crate::{Admission, MaybeAccepted};

/// Validates `Publish` and returns the id of the message.
pub fn publish(
    request: &pb::PublishRequest,
    view: &State,
    admission: &mut Admission,
) -> MaybeAccepted<String> {
    let arn = match (request.topic_arn(), request.target_arn()) {
        (arn, "") | ("", arn) => arn,
        _ => return Err(invalid("Only one of TopicArn and TargetArn can be given.")),
    };
    find(arn, view)?;
    if !is_line(request.subject()) {
        return Err(invalid(format!("A subject must be one line of at most {SUBJECT_LENGTH} characters.")));
    }
    let mut message = Message::new(admission.ids.number(), request.message().to_owned(), admission.now);
    request.subject().clone_into(&mut message.subject);
    message.attributes = attributes(request)?;
    let sizes = message.attributes.iter().map(|(name, (kind, value))| name.len() + kind.len() + value.len());
    let size = message.text.len() + sizes.sum::<usize>();
    if message.text.is_empty() || size > MESSAGE_BYTES || message.encode().len() > ENCODED_MESSAGE_BYTES {
        return Err(invalid(format!(
            "A message must have 1 to {MESSAGE_BYTES} bytes, including its attributes."
        )));
    }
    match request.message_structure() {
        "" => {}
        "json" => {
            let texts = serde_json::from_str::<BTreeMap<String, Value>>(&message.text).unwrap_or_default();
            message.texts =
                texts.into_iter().filter_map(|(key, text)| Some((key, text.as_str()?.to_owned()))).collect();
            let no_default = || {
                invalid(
                    "With MessageStructure json, the message must be an object with a string \"default\".",
                )
            };
            message.text = message.texts.remove("default").ok_or_else(no_default)?;
        }
        _ => return Err(invalid("MessageStructure must be json.")),
    }
    Ok((message.id.clone(), fan_out(arn, &message, view)))
}

fn attributes(request: &pb::PublishRequest) -> Result<BTreeMap<String, (String, String)>, ApiError> {
    if request.message_attributes.len() > MESSAGE_ATTRIBUTES {
        return Err(invalid(format!("A message can have at most {MESSAGE_ATTRIBUTES} attributes.")));
    }
    let one = |(name, given): (&String, &pb::MessageAttributeValue)| {
        let (kind, text) = (given.data_type(), given.string_value());
        let parsed = || serde_json::from_str::<Value>(text).unwrap_or_default();
        let value = match kind.split('.').next() {
            Some("Binary") => STANDARD.encode(given.binary_value()),
            Some("Number") if parsed().is_number() => text.to_owned(),
            Some("String") if kind != "String.Array" || parsed().is_array() => text.to_owned(),
            _ => String::new(),
        };
        if name.is_empty() || value.is_empty() {
            return Err(invalid(format!(
                "The message attribute {name:?} needs a name, and a value of its type: String, String.Array, Number or Binary."
            )));
        }
        Ok((name.clone(), (kind.to_owned(), value)))
    };
    request.message_attributes.iter().map(one).collect()
}
