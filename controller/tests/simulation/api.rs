//! A gRPC client for every operation, with requests and responses in protobuf's JSON form.

use std::cell::Cell;
use std::error::Error as _;
use std::sync::LazyLock;
use std::time::Duration;

use berth_process::token::Signer;
use prost::Message as _;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor, MethodDescriptor, SerializeOptions};
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::metadata::MetadataMap;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use crate::world::World;

/// After this time the client tries the next controller.
const TIMEOUT: Duration = Duration::from_secs(3);

/// How long a failing call is retried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);

static SCHEMA: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(berth_proto::DESCRIPTOR_SET).unwrap());

/// A gRPC client for the simulated controllers. It uses one controller until a call to it fails.
pub(crate) struct Api {
    channels: Vec<Channel>,
    current: Cell<usize>,
    signer: Signer,
    metadata: MetadataMap,
}

/// A gRPC codec for dynamic protobuf messages, which decodes the given message type.
#[derive(Clone)]
struct DynamicCodec(MessageDescriptor);

/// Returns the items of a repeated field. Protobuf's JSON form omits an empty one, which yields an empty slice.
pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub(crate) fn to_json<M: berth_proto::operation::Named>(message: &M) -> Value {
    let descriptor = SCHEMA.get_message_by_name(M::NAME).unwrap();
    serde_json::to_value(DynamicMessage::decode(descriptor, &message.encode_to_vec()[..]).unwrap()).unwrap()
}

pub(crate) fn unix_ms(timestamp: &Value) -> i64 {
    let time: prost_types::Timestamp =
        timestamp.as_str().expect("the timestamp is a string").parse().unwrap();
    time.seconds * 1_000 + i64::from(time.nanos) / 1_000_000
}

// === impl Api ===

impl Api {
    pub(crate) fn new(world: &World, signer: Signer) -> Self {
        let channels = (0..world.controllers()).map(|number| world.channel(number)).collect();
        Self { channels, current: Cell::new(0), signer, metadata: MetadataMap::new() }
    }

    pub(crate) fn in_region(self, region: &str) -> Self {
        Self { signer: self.signer.in_region(Some(region)), ..self }
    }

    pub(crate) fn limited_to(mut self, project: &str) -> Self {
        self.metadata.insert(berth_proto::convention::PROJECT_FILTER, project.parse().unwrap());
        self
    }

    /// Directs the next call to the given controller.
    pub(crate) fn at(&self, controller: usize) -> &Self {
        self.current.set(controller);
        self
    }

    /// Calls an operation such as `ecs.CreateService` once.
    pub(crate) async fn call(&self, operation: &str, request: Value) -> Result<Value, Status> {
        let controller = self.current.get();
        let result = timeout(TIMEOUT, Box::pin(self.send(controller, method(operation), request))).await;
        let result = result.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response")));
        if let Err(status) = &result {
            tracing::info!(operation, controller, code = ?status.code(), error = status.message(), "a call failed");
            if is_temporary(status) {
                self.current.set((controller + 1) % self.channels.len());
            }
        }
        result
    }

    /// Calls an operation, and retries while the error is temporary. Any other error fails the test.
    pub(crate) async fn must_call(&self, operation: &str, request: Value) -> Value {
        let began = Instant::now();
        loop {
            match self.call(operation, request.clone()).await {
                Ok(response) => return response,
                Err(status) if is_temporary(&status) && began.elapsed() < RETRY_TIMEOUT => {
                    sleep(Duration::from_millis(100)).await;
                }
                Err(status) => panic!("{operation} {request} failed: {status}"),
            }
        }
    }

    /// Calls an operation once. Returns `None` after a temporary error, and fails the test on any other error.
    pub(crate) async fn try_call(&self, operation: &str, request: Value) -> Option<Value> {
        match self.call(operation, request.clone()).await {
            Err(status) if !is_temporary(&status) => panic!("{operation} {request} failed: {status}"),
            result => result.ok(),
        }
    }

    async fn send(
        &self,
        controller: usize,
        method: MethodDescriptor,
        request: Value,
    ) -> Result<Value, Status> {
        let message = DynamicMessage::deserialize(method.input(), request);
        let message = message.unwrap_or_else(|error| panic!("a request of {}: {error}", method.name()));
        let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
        let signed = InterceptedService::new(self.channels[controller].clone(), self.signer.clone());
        let mut client = tonic::client::Grpc::new(signed);
        client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let request = Request::from_parts(self.metadata.clone(), tonic::Extensions::new(), message);
        let response = client.unary(request, path.parse().unwrap(), DynamicCodec(method.output())).await?;
        let options = SerializeOptions::new().use_proto_field_name(true).stringify_64_bit_integers(false);
        Ok(response.get_ref().serialize_with_options(serde_json::value::Serializer, &options).unwrap())
    }
}

// === impl DynamicCodec ===

impl Codec for DynamicCodec {
    type Encode = DynamicMessage;
    type Decode = DynamicMessage;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        self.clone()
    }

    fn decoder(&mut self) -> Self {
        self.clone()
    }
}

impl Encoder for DynamicCodec {
    type Item = DynamicMessage;
    type Error = Status;

    fn encode(&mut self, message: DynamicMessage, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message.encode(buffer).unwrap();
        Ok(())
    }
}

impl Decoder for DynamicCodec {
    type Item = DynamicMessage;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<DynamicMessage>, Status> {
        Ok(Some(DynamicMessage::decode(self.0.clone(), buffer).unwrap()))
    }
}

fn method(operation: &str) -> MethodDescriptor {
    let (package, name) = operation.split_once('.').unwrap();
    let services =
        SCHEMA.services().filter(|service| service.package_name().split('.').nth(1) == Some(package));
    let mut methods = services.filter_map(|service| service.methods().find(|method| method.name() == name));
    methods.next().unwrap_or_else(|| panic!("there is no operation {operation}"))
}

/// Returns whether a call is worth retrying. An error with a source is a connection error. `Unauthenticated` counts,
/// because a controller with a wrong clock treats every token as expired.
pub(crate) fn is_temporary(status: &Status) -> bool {
    let codes = [Code::Unavailable, Code::DeadlineExceeded, Code::Aborted, Code::Unauthenticated];
    status.source().is_some() || codes.contains(&status.code())
}
