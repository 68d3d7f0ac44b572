//! Maps AWS service and operation names to the gRPC path and the message types of the schema.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use berth_proto::schema::{METHODS, Message};

use super::schema::{Index, Schema};
use crate::services;
use crate::services::definition::AwsService;

/// An AWS operation and the gRPC method that serves it.
#[derive(Debug)]
pub struct Operation {
    /// The operation's name in AWS, such as `RunTask`.
    pub name: Box<str>,
    /// The path of the gRPC method, such as `/berth.ecs.v1.Tasks/RunTask`.
    pub path: Box<str>,
    /// The request message type.
    pub input: Index,
    /// The response message type.
    pub output: Index,
    /// Whether the response is a stream. If so, `output` is the type of one event.
    pub is_stream: bool,
    /// Whether unknown parameters are rejected. See [`AwsService::is_strict`].
    pub is_strict: bool,
}

/// The signing name and the query API version of a service. The version is needed because both versions of Elastic Load
/// Balancing have the same signing name.
type ServiceKey = (&'static str, &'static str);

static OPERATIONS: LazyLock<BTreeMap<(ServiceKey, String), Operation>> = LazyLock::new(operations);

/// Resolves an `X-Amz-Target` header to the service and the operation name.
pub fn of_target(target: &str) -> Option<(&'static AwsService, &str)> {
    let (prefix, operation) = target.rsplit_once('.')?;
    // Some clients put a namespace before CloudTrail's prefix.
    let prefix = prefix.rsplit('.').next()?;
    let mut spoken = services::aws().filter(|service| !service.target_prefix.is_empty());
    let service = spoken.find(|service| service.target_prefix == prefix)?;
    Some((service, operation))
}

/// Returns the service that a query protocol request's `Version` parameter identifies.
pub fn of_version(version: &str) -> Option<&'static AwsService> {
    services::aws().find(|service| !version.is_empty() && service.query_version == version)
}

// === impl AwsService ===

impl AwsService {
    /// Looks up one of the service's operations by its AWS name.
    pub fn operation(&self, name: &str) -> Option<&'static Operation> {
        OPERATIONS.get(&((self.signing_name, self.query_version), name.to_owned()))
    }

    /// Returns all of the service's operations, sorted by name.
    pub fn operations(&self) -> impl Iterator<Item = &'static Operation> {
        let key = (self.signing_name, self.query_version);
        OPERATIONS.iter().filter(move |((of, _), _)| *of == key).map(|(_, operation)| operation)
    }
}

fn operations() -> BTreeMap<(ServiceKey, String), Operation> {
    let mut operations = BTreeMap::new();
    for method in METHODS {
        let Some(served) = services::of_package(method.package).and_then(|served| served.aws.as_ref()) else {
            continue;
        };
        let index = |message: &Message| {
            Schema::get().message(message.full_name).expect("a service's messages are in its own package")
        };
        let operation = Operation {
            name: method.name.into(),
            path: method.path.into(),
            input: index(method.input),
            output: index(method.output),
            is_stream: method.is_server_streaming,
            is_strict: served.is_strict,
        };
        operations.insert(((served.signing_name, served.query_version), method.name.to_owned()), operation);
    }
    operations
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_names_an_operation() {
        let (service, name) = of_target("AmazonEC2ContainerServiceV20141113.RunTask").unwrap();
        assert_eq!(&*service.operation(name).unwrap().path, "/berth.ecs.v1.Tasks/RunTask");
        assert!(service.operation("Steal").is_none());
        assert_eq!(of_target("AmazonSQS.GetQueueUrl"), None);
        assert_eq!(of_target(".GetCallerIdentity"), None);
    }

    #[test]
    fn a_version_names_a_service() {
        assert_eq!(of_version("2011-06-15").map(|service| service.signing_name), Some("sts"));
        assert_eq!(of_version(""), None);
    }
}
