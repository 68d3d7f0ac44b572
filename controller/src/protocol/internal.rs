//! The controller's calls to its own API. Input is JSON as in CloudFormation templates: field names in any case, and
//! scalars of any type.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use berth_process::entropy::Entropy;
use berth_stack::Failure;
use futures::TryStreamExt as _;
use http::{HeaderMap, HeaderValue, header};
use serde_json::{Map, Value};
use tonic::service::Routes;

use super::direct::{self, DirectResponse};
use super::fault::Fault;
use super::schema::{Cardinality, FieldSchema, Index, Schema, Shape};
use super::target::Operation;
use crate::api::auth::Principal;
use crate::api::edge::RequestId;
use crate::api::error::THROTTLING;
use crate::api::transport::Transport;
use crate::config::region::SelectedRegion;

/// The protobuf package of each service whose package is not `berth.NAME.v1`, keyed by the service's name in botocore.
const PACKAGES: [(&str, &str); 6] = [
    ("application-autoscaling", "berth.autoscaling.v1"),
    ("autoscaling", "berth.asg.v1"),
    ("elb", "berth.classic.v1"),
    ("elbv2", "berth.elb.v2"),
    ("scheduler", "berth.schedules.v1"),
    ("servicediscovery", "berth.discovery.v1"),
];

/// All operations, by protobuf package and operation name.
static OPERATIONS: LazyLock<BTreeMap<(&str, &str), &Operation>> = LazyLock::new(|| {
    let package = |operation: &'static Operation| Some(operation.path.get(1..)?.rsplit_once('.')?.0);
    direct::all().filter_map(|operation| Some(((package(operation)?, &*operation.name), operation))).collect()
});

/// The [`Transport`] through which a controller calls its own API in-process.
pub(crate) struct Internal {
    pub(crate) routes: Routes,
    pub(crate) entropy: Entropy,
}

/// Converts the field names and value types of a JSON document to those of the API schema.
#[derive(Default)]
struct Converter {
    path: Vec<String>,
    problems: Vec<String>,
}

#[tonic::async_trait]
impl Transport for Internal {
    async fn call(
        &self,
        (principal, region): (Principal, SelectedRegion),
        service: &str,
        name: &str,
        input: &Value,
    ) -> Result<Value, Failure> {
        let operation =
            find(service, name).ok_or_else(|| failure(Fault::not_served(&format!("{service}:{name}"))))?;
        let mut converter = Converter::default();
        let document = converter.message(operation.input, input).to_string();
        if !converter.problems.is_empty() {
            return Err(failure(Fault::new("ValidationError", converter.problems.join(" "))));
        }
        let caller = (principal, region, RequestId::new(self.entropy.u128()));
        let headers =
            HeaderMap::from_iter([(header::USER_AGENT, HeaderValue::from_static("berth-controller"))]);
        let parse = |document: Vec<u8>| serde_json::from_slice(&document).unwrap_or_default();
        match Box::pin(direct::call(&self.routes, &operation.path, document.as_bytes(), caller, &headers))
            .await
        {
            Ok(DirectResponse::Unary(document)) => Ok(parse(document)),
            Ok(DirectResponse::Streaming(parts)) => {
                parts.map_ok(parse).try_collect().await.map(Value::Array).map_err(failure)
            }
            Err(fault) => Err(failure(fault)),
        }
    }

    fn routes(&self) -> Routes {
        self.routes.clone()
    }

    fn unknown_fields(&self, service: &str, name: &str, input: &Value) -> Vec<String> {
        let Some(operation) = find(service, name) else {
            return vec![format!("{service}:{name} is not supported.")];
        };
        let mut converter = Converter::default();
        converter.message(operation.input, input);
        converter.problems
    }

    fn json(&self, message: &str, encoded: &[u8]) -> Value {
        let (index, mut text) = (Schema::get().message(message), Vec::new());
        let written = index.and_then(|index| {
            super::json::write(index, encoded, super::json::TimeFormat::Rfc3339, &mut text).ok()
        });
        written.and_then(|()| serde_json::from_slice(&text).ok()).unwrap_or_default()
    }

    fn field_names(&self, service: &str, name: &str) -> Option<Vec<String>> {
        let message = Schema::get().at(find(service, name)?.input);
        Some(message.fields.iter().map(|member| member.json_name.to_string()).collect())
    }
}

fn find(service: &str, name: &str) -> Option<&'static Operation> {
    let listed = PACKAGES.iter().find(|(known, _)| *known == service);
    let package = listed.map_or_else(|| format!("berth.{service}.v1"), |(_, package)| (*package).to_owned());
    let operations: &BTreeMap<(&str, &str), &'static Operation> = &OPERATIONS;
    operations.get(&(package.as_str(), name)).copied()
}

fn failure(fault: Fault) -> Failure {
    let is_transient = fault.name == THROTTLING || fault.status().is_server_error();
    Failure { code: fault.name, message: fault.message, is_transient }
}

/// Returns whether a value is an unresolved CloudFormation function (`Ref` or `Fn::*`), as in a change set.
fn is_function(value: &Value) -> bool {
    let is_name = |key: &String| key == "Ref" || key.starts_with("Fn::");
    value.as_object().is_some_and(|object| object.len() == 1 && object.keys().all(is_name))
}

/// Converts a string to the scalar type of `shape`. A string that cannot be converted is left for the JSON reader to
/// reject.
fn scalar(shape: &Shape, text: &str) -> Value {
    let converted = match shape {
        // Templates use an empty string for "not set", such as for the open end of a scaling step.
        Shape::Bool | Shape::Int32 | Shape::Int64 | Shape::Unsigned | Shape::Double if text.is_empty() => {
            Some(Value::Null)
        }
        Shape::Bool => text.to_ascii_lowercase().parse().ok().map(Value::Bool),
        Shape::Int32 | Shape::Int64 | Shape::Unsigned | Shape::Double => {
            text.trim().parse().ok().map(Value::Number)
        }
        _ => None,
    };
    converted.unwrap_or_else(|| text.into())
}

// === impl Converter ===

impl Converter {
    fn message(&mut self, index: Index, value: &Value) -> Value {
        let Some(object) = value.as_object().filter(|_| !is_function(value)) else { return value.clone() };
        let (message, mut converted) = (Schema::get().at(index), Map::new());
        for (name, value) in object.iter().filter(|(_, value)| !value.is_null()) {
            self.path.push(name.clone());
            if let Some(member) = message.by_any_name(name) {
                converted.insert(member.json_name.to_string(), self.member(member, value));
            } else {
                match message.unimplemented_any_case(name) {
                    Some(absent) if absent.accepts(value) => {}
                    Some(_) => self.problems.push(format!("{} is not supported.", self.path.join("."))),
                    None => {
                        self.problems.push(format!("{} is not a supported property.", self.path.join(".")))
                    }
                }
            }
            self.path.pop();
        }
        Value::Object(converted)
    }

    fn member(&mut self, field_schema: &FieldSchema, value: &Value) -> Value {
        match (field_schema.cardinality, value) {
            (Cardinality::List | Cardinality::ShownList, Value::Array(items)) => {
                items.iter().map(|item| self.single(&field_schema.shape, item)).collect()
            }
            (Cardinality::Map, Value::Object(entries)) if !is_function(value) => {
                let entries =
                    entries.iter().map(|(key, value)| (key.clone(), self.single(&field_schema.shape, value)));
                Value::Object(entries.collect())
            }
            (Cardinality::One, _) => self.single(&field_schema.shape, value),
            _ => value.clone(),
        }
    }

    fn single(&mut self, shape: &Shape, value: &Value) -> Value {
        match (shape, value) {
            (_, Value::Null) => Value::Null,
            (Shape::Message(index), _) => self.message(*index, value),
            (Shape::BareList(index), _) => match Schema::get().at(*index).fields.first() {
                Some(items) => self.member(items, value),
                None => value.clone(),
            },
            (_, Value::String(text)) => scalar(shape, text),
            (Shape::Text | Shape::Enum(_), other) => other.to_string().into(),
            _ => value.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn convert(service: &str, operation: &str, input: &Value) -> (Value, Vec<String>) {
        let mut converter = Converter::default();
        (converter.message(find(service, operation).unwrap().input, input), converter.problems)
    }

    #[test]
    fn names_and_scalars_follow_the_schema_and_map_keys_stay() {
        let container =
            json!({"Essential": "True", "Memory": "512", "DockerLabels": {"Team": 7}, "User": null});
        let input = json!({"Cpu": 256, "ContainerDefinitions": [container]});
        let container = json!({"essential": true, "memory": 512, "dockerLabels": {"Team": "7"}});
        let expected = json!({"cpu": "256", "containerDefinitions": [container]});
        assert_eq!(convert("ecs", "RegisterTaskDefinition", &input), (expected, vec![]));
        let (policy, _) = convert("iam", "PutRolePolicy", &json!({"PolicyDocument": {"Statement": []}}));
        assert_eq!(policy["PolicyDocument"], r#"{"Statement":[]}"#);
    }

    #[test]
    fn every_unknown_member_is_reported_and_functions_are_not() {
        let input = json!({"Colour": 1, "ContainerDefinitions": [{"Imgae": "x"}, {"Ref": "Other"}]});
        let expected = [
            "Colour is not a supported property.",
            "ContainerDefinitions.Imgae is not a supported property.",
        ];
        assert_eq!(convert("ecs", "RegisterTaskDefinition", &input).1, expected);
        let (_, problems) = convert("cloudformation", "CreateStack", &json!({"stackPolicyBody": "x"}));
        assert_eq!(problems, ["stackPolicyBody is not supported."]);
    }

    #[test]
    fn services_have_botocores_names() {
        assert!(find("elbv2", "CreateLoadBalancer").unwrap().path.starts_with("/berth.elb.v2."));
        assert!(find("autoscaling", "CreateAutoScalingGroup").is_some());
        assert!(find("ecs", "CreateAutoScalingGroup").is_none());
    }
}
