//! The Smithy RPC v2 CBOR protocol: `POST /service/NAME/operation/OPERATION` with a CBOR map that has the same
//! structure as the JSON form.

use ciborium::Value as Cbor;
use http::header::{HeaderName, HeaderValue};
use serde_json::Value;

use super::codec::Response;
use super::fault::Fault;
use super::json::{self, ReadError};
use super::schema::{Cardinality, FieldSchema, Index, Schema, Shape};
use super::target;
use crate::api::document::Size;
use crate::services::definition::AwsService;

/// The content type of CBOR requests and responses.
pub(super) const MEDIA_TYPE: &str = "application/cbor";
/// The protocol header. Clients reject a response without it.
const PROTOCOL: (HeaderName, HeaderValue) =
    (HeaderName::from_static("smithy-protocol"), HeaderValue::from_static("rpc-v2-cbor"));
/// The CBOR tag for a timestamp in seconds since the Unix epoch. Source: RFC 8949, section 3.4.2.
const TIMESTAMP_TAG: u64 = 1;
/// The maximum nesting depth of a CBOR document.
const DEPTH: usize = 64;

/// Parses the service and the operation name from a request path.
pub(super) fn operation(path: &str) -> Option<(&'static AwsService, String)> {
    let (service, operation) = path.strip_prefix("/service/")?.split_once("/operation/")?;
    let (service, _) = target::of_target(&format!("{service}."))?;
    Some((service, operation.to_owned()))
}

/// Converts a CBOR request body into an encoded protobuf message.
pub(super) fn read(message: Index, body: &[u8]) -> Result<Vec<u8>, ReadError> {
    if body.is_empty() {
        return Ok(Vec::new());
    }
    let malformed = |error| match error {
        ciborium::de::Error::Semantic(_, cause) => ReadError::Malformed(cause),
        error => ReadError::Malformed(format!("The request is not valid CBOR: {error}")),
    };
    let _: Size = ciborium::de::from_reader_with_recursion_limit(body, DEPTH).map_err(malformed)?;
    let document: Cbor = ciborium::de::from_reader_with_recursion_limit(body, DEPTH).map_err(malformed)?;
    json::read_value(message, &to_json(document)?)
}

fn to_json(document: Cbor) -> Result<Value, ReadError> {
    let wrong = || ReadError::Malformed("The document contains an unsupported CBOR value.".to_owned());
    Ok(match document {
        Cbor::Null => Value::Null,
        Cbor::Bool(truth) => truth.into(),
        Cbor::Integer(number) => i64::try_from(number).map_err(|_| wrong())?.into(),
        Cbor::Float(number) => serde_json::Number::from_f64(number).map(Value::Number).ok_or_else(wrong)?,
        Cbor::Text(text) => text.into(),
        Cbor::Tag(TIMESTAMP_TAG, inner) => to_json(*inner)?,
        Cbor::Array(items) => items.into_iter().map(to_json).collect::<Result<_, _>>()?,
        Cbor::Map(members) => {
            let member =
                |(name, value): (Cbor, Cbor)| Ok((name.into_text().map_err(|_| wrong())?, to_json(value)?));
            Value::Object(members.into_iter().map(member).collect::<Result<_, ReadError>>()?)
        }
        _ => return Err(wrong()),
    })
}

/// Converts a JSON response document into CBOR.
pub(super) fn write(message: Index, document: &[u8]) -> Vec<u8> {
    let document: Value = serde_json::from_slice(document).expect("the JSON writer produces valid JSON");
    encode(&object(message, &document))
}

fn encode(document: &Cbor) -> Vec<u8> {
    let mut bytes = Vec::new();
    ciborium::into_writer(document, &mut bytes).expect("writing to a Vec cannot fail");
    bytes
}

fn object(message: Index, document: &Value) -> Cbor {
    let message = Schema::get().at(message);
    let members = document.as_object().into_iter().flatten().filter_map(|(name, value)| {
        let member = message.by_json_name(name)?;
        Some((Cbor::Text(name.clone()), self::member(member, value)))
    });
    Cbor::Map(members.collect())
}

fn member(field_schema: &FieldSchema, document: &Value) -> Cbor {
    match (field_schema.cardinality, document) {
        (Cardinality::Map, Value::Object(entries)) => Cbor::Map(
            entries
                .iter()
                .map(|(key, item)| (Cbor::Text(key.clone()), value(&field_schema.shape, item)))
                .collect(),
        ),
        (Cardinality::List | Cardinality::ShownList, Value::Array(items)) => {
            Cbor::Array(items.iter().map(|item| value(&field_schema.shape, item)).collect())
        }
        _ => value(&field_schema.shape, document),
    }
}

/// Converts a JSON value to CBOR according to its schema type. The schema is needed because a JSON number such as `2`
/// may be an integer, a double or a timestamp.
fn value(shape: &Shape, document: &Value) -> Cbor {
    let double = || Cbor::Float(document.as_f64().unwrap_or_default());
    match shape {
        Shape::Time => Cbor::Tag(TIMESTAMP_TAG, Box::new(double())),
        Shape::Double => double(),
        Shape::Int32 | Shape::Int64 | Shape::Unsigned => {
            Cbor::Integer(document.as_i64().unwrap_or_default().into())
        }
        Shape::Bool => Cbor::Bool(document.as_bool().unwrap_or_default()),
        Shape::Message(index) => object(*index, document),
        Shape::Text | Shape::Bytes | Shape::Enum(_) => {
            Cbor::Text(document.as_str().unwrap_or_default().to_owned())
        }
        // Lists of strings and free-form documents have no further schema types, so they are converted directly.
        Shape::Document | Shape::BareList(_) => {
            Cbor::serialized(document).expect("every JSON value has a CBOR form")
        }
    }
}

/// Encodes an error response body as CBOR.
pub(super) fn fault(fault: &Fault) -> Vec<u8> {
    let member = |name: &str, value: &str| (Cbor::Text(name.to_owned()), Cbor::Text(value.to_owned()));
    encode(&Cbor::Map(vec![
        member("__type", super::query::shape_name(fault)),
        member("message", &fault.message),
    ]))
}

/// Adds the `smithy-protocol` header that clients require.
pub(super) fn with_protocol_header(mut response: Response) -> Response {
    let (name, value) = PROTOCOL;
    response.headers_mut().insert(name, value);
    response
}

#[cfg(test)]
mod tests {
    use berth_proto::cloudwatch::v1::GetMetricStatisticsRequest;
    use prost::Message as _;

    use super::*;

    fn index(name: &str) -> Index {
        Schema::get().message(name).expect("the message is in the schema")
    }

    #[test]
    fn decodes_requests_as_aws_clients_encode_them() {
        let text = |text: &str| Cbor::Text(text.to_owned());
        let body = encode(&Cbor::Map(vec![
            (text("Namespace"), text("AWS/ECS")),
            (text("StartTime"), Cbor::Tag(TIMESTAMP_TAG, Box::new(Cbor::Float(1.5)))),
            (text("Period"), Cbor::Integer(60.into())),
            (text("Statistics"), Cbor::Array(vec![text("Sum")])),
        ]));
        let bytes = read(index("berth.cloudwatch.v1.GetMetricStatisticsRequest"), &body).unwrap();
        let request = GetMetricStatisticsRequest::decode(bytes.as_slice()).unwrap();
        assert_eq!((request.namespace(), request.period(), request.statistics.len()), ("AWS/ECS", 60, 1));
        assert_eq!(request.start_time.unwrap().nanos, 500_000_000);
        for wrong in [&b"\xff"[..], b"\xa1\x01\x02", b"\x5f"] {
            assert!(
                read(index("berth.cloudwatch.v1.GetMetricStatisticsRequest"), wrong).is_err(),
                "{wrong:?}"
            );
        }
    }

    #[test]
    fn responses_encode_timestamps_and_doubles_by_schema_type() {
        let document = br#"{"Label":"x","Datapoints":[{"Timestamp":60,"Sum":2}]}"#;
        let bytes = write(index("berth.cloudwatch.v1.GetMetricStatisticsResponse"), document);
        let read: Cbor = ciborium::from_reader(bytes.as_slice()).unwrap();
        let text = format!("{read:?}");
        assert!(text.contains("Tag(1, Float(60.0))") && text.contains("Float(2.0)"), "{text}");
    }

    #[test]
    fn a_path_names_an_operation() {
        let (service, name) =
            operation("/service/GraniteServiceVersion20100801/operation/ListMetrics").unwrap();
        assert_eq!((service.signing_name, &*name), ("monitoring", "ListMetrics"));
        assert!(operation("/service/Other/operation/ListMetrics").is_none());
    }

    #[test]
    fn wide_and_deep_documents_are_rejected_before_they_are_built() {
        for (item, cause) in [(0xa0, "50000 structures"), (0x81, "RecursionLimit"), (0xc1, "RecursionLimit")]
        {
            let body = [b"\xa1\x6aMetricData\x9f".to_vec(), vec![item; 1_000_000], vec![0xff]].concat();
            let error = read(index("berth.cloudwatch.v1.PutMetricDataRequest"), &body).unwrap_err();
            assert!(error.to_string().contains(cause), "{error}");
        }
    }
}
