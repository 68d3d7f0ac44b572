//! REST-XML, as Route 53 uses it: XML bodies whose elements are the fields of the schema, and its error format.
//!
//! Entities other than the predefined ones are never expanded, and a document type declaration is rejected.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::LazyLock;

use berth_proto::schema::MESSAGES;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use quick_xml::Reader;
use quick_xml::escape::{escape, resolve_xml_entity};
use quick_xml::events::Event;
use serde_json::{Map, Value};

use super::fault::Fault;
use super::schema::{Cardinality, Index, Schema, Shape};
use super::target::Operation;
use super::{json, rest};
use crate::api::document::Size;
use crate::api::edge::RequestId;

const PROLOG: &str = r#"<?xml version="1.0" encoding="UTF-8"?>"#;
const NAMESPACE: &str = "https://route53.amazonaws.com/doc/2013-04-01/";
/// The maximum nesting depth of an XML body: twice that of the deepest valid request.
const DEPTH: usize = 16;

/// The XML element names of list items, by message and field number.
static ITEMS: LazyLock<BTreeMap<(Index, u32), String>> = LazyLock::new(items);

#[derive(Default)]
struct Element {
    name: String,
    text: String,
    children: Vec<Element>,
}

/// Decodes a request to protobuf bytes, from its XML body and the fields in its URI (`bound`).
pub(super) fn read(message: Index, bound: Map<String, Value>, body: &[u8]) -> Result<Vec<u8>, Fault> {
    let root = parse(body).map_err(|error| Fault::malformed(format!("The XML is not valid: {error}.")))?;
    let mut fields = root.fields(message);
    fields.extend(bound);
    Ok(json::read_value(message, &fields.into())?)
}

/// Converts the JSON of a result to the status, headers and XML body of the response.
pub(super) fn render_response(operation: &Operation, document: &[u8]) -> (StatusCode, HeaderMap, Vec<u8>) {
    let mut fields: Map<String, Value> =
        serde_json::from_slice(document).expect("our own writer produces valid JSON");
    let route = rest::route_of(operation);
    let header = |(name, field): &(String, String)| {
        let value = HeaderValue::from_str(fields.remove(field)?.as_str()?).ok()?;
        Some((HeaderName::try_from(name.as_str()).ok()?, value))
    };
    let headers = route.iter().flat_map(|route| &route.headers).filter_map(header).collect();
    let mut inner = String::new();
    write_fields(operation.output, &fields, &mut inner);
    let name = &operation.name;
    let body = format!("{PROLOG}<{name}Response xmlns=\"{NAMESPACE}\">{inner}</{name}Response>");
    (route.map_or(StatusCode::OK, |route| route.status), headers, body.into_bytes())
}

/// Returns the HTTP status and the XML body of an error response.
pub(super) fn fault(fault: &Fault, id: &RequestId) -> (StatusCode, Vec<u8>) {
    let (code, status) = match fault.name.as_str() {
        "AccessDeniedException" => ("AccessDenied", StatusCode::FORBIDDEN),
        "InvalidSignatureException" => ("SignatureDoesNotMatch", StatusCode::FORBIDDEN),
        "UnrecognizedClientException" => ("InvalidClientTokenId", StatusCode::FORBIDDEN),
        "ExpiredTokenException" => ("ExpiredToken", StatusCode::FORBIDDEN),
        "InvalidParameterException" | "ValidationException" | "SerializationException" => {
            ("InvalidInput", StatusCode::BAD_REQUEST)
        }
        "ThrottlingException" => ("Throttling", fault.status()),
        "ServerException" => ("InternalFailure", fault.status()),
        name @ ("NoSuchHostedZone" | "NoSuchChange" | "NoSuchHealthCheck" | "VPCAssociationNotFound") => {
            (name, StatusCode::NOT_FOUND)
        }
        name @ "HostedZoneAlreadyExists" => (name, StatusCode::CONFLICT),
        name => (name, fault.status()),
    };
    let side = if status.is_client_error() { "Sender" } else { "Receiver" };
    // An error may quote input from the URI, with characters that XML cannot carry.
    let message = fault.message.replace(|sign: char| sign.is_control() || sign > '\u{fffd}', " ");
    let body = format!(
        "{PROLOG}<ErrorResponse xmlns=\"{NAMESPACE}\"><Error><Type>{side}</Type><Code>{code}</Code>\
         <Message>{}</Message></Error><RequestId>{id}</RequestId></ErrorResponse>",
        escape(message)
    );
    (status, body.into_bytes())
}

/// Parses an XML body and returns its root element. An empty body gives an empty element.
fn parse(body: &[u8]) -> Result<Element, Box<dyn std::error::Error>> {
    let mut reader = Reader::from_str(std::str::from_utf8(body)?);
    reader.config_mut().expand_empty_elements = true;
    let (mut current, mut parents, mut size) = (Element::default(), Vec::new(), Size::default());
    loop {
        match reader.read_event()? {
            Event::Start(_) if parents.len() >= DEPTH => return Err("it is nested too deeply".into()),
            Event::Start(start) => {
                size.add_structure()?;
                let name = start.local_name().as_ref().to_owned();
                parents.push(std::mem::replace(&mut current, Element { name, ..Element::default() }));
            }
            Event::End(_) => {
                let child = std::mem::replace(&mut current, parents.pop().ok_or("an end tag has no start")?);
                current.children.push(child);
            }
            Event::Text(text) => current.text.push_str(&text.xml10_content()),
            Event::CData(text) => current.text.push_str(&text.xml10_content()),
            Event::GeneralRef(reference) => match reference.resolve_char_ref()? {
                Some(sign) => current.text.push(sign),
                None => {
                    current.text.push_str(resolve_xml_entity(&reference).ok_or("an entity is not known")?)
                }
            },
            Event::DocType(_) => return Err("document type declarations are not allowed".into()),
            Event::Eof if !parents.is_empty() => return Err("an element is not closed".into()),
            Event::Eof if current.children.len() > 1 || !current.text.trim().is_empty() => {
                return Err("it must have one root element".into());
            }
            Event::Eof => return Ok(current.children.pop().unwrap_or_default()),
            _ => {}
        }
    }
}

// === impl Element ===

impl Element {
    fn fields(&self, message: Index) -> Map<String, Value> {
        let field = |child: &Self| {
            let value = match Schema::get().at(message).by_json_name(&child.name) {
                Some(member) if member.cardinality == Cardinality::One => child.value(&member.shape),
                Some(member) => child.children.iter().map(|item| item.value(&member.shape)).collect(),
                // An unknown element is passed on. The JSON reader decides whether to ignore or reject it.
                None => child.texts(),
            };
            (child.name.clone(), value)
        };
        self.children.iter().map(field).collect()
    }

    fn value(&self, shape: &Shape) -> Value {
        match shape {
            Shape::Message(message) => self.fields(*message).into(),
            _ if self.children.is_empty() => rest::scalar(shape, &self.text),
            _ => self.texts(),
        }
    }

    fn texts(&self) -> Value {
        if self.children.is_empty() {
            return self.text.as_str().into();
        }
        self.children.iter().map(Self::texts).collect()
    }
}

/// Writes the fields of a message as XML elements, in schema order.
fn write_fields(message: Index, fields: &Map<String, Value>, xml: &mut String) {
    for member in &Schema::get().at(message).fields {
        let Some(value) = fields.get(&*member.json_name) else { continue };
        let item = ITEMS.get(&(message, member.number)).map_or("member", String::as_str);
        write_element(&member.json_name, value, (&member.shape, item), xml);
    }
}

fn write_element(name: &str, value: &Value, (shape, item): (&Shape, &str), xml: &mut String) {
    let _ = write!(xml, "<{name}>");
    match (value, shape) {
        (Value::Array(items), _) => items.iter().for_each(|one| write_element(item, one, (shape, item), xml)),
        (Value::Object(fields), Shape::Message(message)) => write_fields(*message, fields, xml),
        (Value::String(text), _) => xml.push_str(&escape(text)),
        (other, _) => xml.push_str(&escape(other.to_string())),
    }
    let _ = write!(xml, "</{name}>");
}

fn items() -> BTreeMap<(Index, u32), String> {
    let mut items = BTreeMap::new();
    for message in MESSAGES {
        let Some(index) = Schema::get().message(message.full_name) else { continue };
        for field in message.fields {
            items.extend(field.options.get("xml_item").map(|name| ((index, field.number), name.to_owned())));
        }
    }
    items
}

#[cfg(test)]
mod tests {
    use berth_proto::route53::v1 as pb;
    use prost::Message as _;
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    const TAGS: &str = "<?xml version=\"1.0\"?>\n<R xmlns=\"x\">\n <AddTags><Tag><Key>a &lt;&#38;</Key><Value/></Tag></AddTags>\
        <RemoveTagKeys><Key><![CDATA[<b>]]></Key><Key> c </Key></RemoveTagKeys></R>";

    fn tags(body: &[u8]) -> Result<pb::ChangeTagsForResourceRequest, Fault> {
        let message = Schema::get().message("berth.route53.v1.ChangeTagsForResourceRequest").unwrap();
        read(message, Map::new(), body)
            .map(|bytes| pb::ChangeTagsForResourceRequest::decode(&*bytes).unwrap())
    }

    #[test]
    fn text_is_read_as_it_was_given() {
        let request = tags(TAGS.as_bytes()).unwrap();
        assert_eq!(request.add_tags, [pb::Tag { key: Some("a <&".into()), value: Some(String::new()) }]);
        assert_eq!(request.remove_tag_keys, ["<b>", " c "]);
    }

    #[test]
    fn malformed_documents_are_rejected() {
        let (deep, wide) = ("<a>".repeat(100_000), format!("<a>{}</a>", "<b/>".repeat(100_000)));
        for body in
            ["<a>", "</a>", "<a></b>", "<a/><a/>", "{}", "<a>&x;</a>", "<!DOCTYPE a><a/>", &deep, &wide]
        {
            assert_eq!(tags(body.as_bytes()).unwrap_err().name, "SerializationException", "{body:.20}");
        }
    }

    #[test]
    fn a_damaged_document_is_rejected_or_read() {
        let read = (0..2_000).filter(|seed| {
            let (mut rng, mut body) = (StdRng::seed_from_u64(*seed), TAGS.as_bytes().to_vec());
            let at = rng.random_range(0..body.len());
            body[at] = rng.random();
            tags(&body).is_ok()
        });
        assert!((1..2_000).contains(&read.count()));
    }

    #[test]
    fn lists_have_their_own_element_names_and_text_is_escaped() {
        let service = crate::services::of_package("berth.route53.v1").unwrap().aws.as_ref().unwrap();
        let document = br#"{"Location": "/z", "DelegationSet": {"NameServers": ["a<"]}}"#;
        let (status, headers, body) =
            render_response(service.operation("CreateHostedZone").unwrap(), document);
        assert_eq!((status, headers["location"].to_str().unwrap()), (StatusCode::CREATED, "/z"));
        let expected = "\"><DelegationSet><NameServers><NameServer>a&lt;</NameServer></NameServers></DelegationSet>\
            </CreateHostedZoneResponse>";
        assert!(body.ends_with(expected.as_bytes()), "{}", String::from_utf8_lossy(&body));
    }
}
