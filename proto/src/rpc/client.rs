//! The client side of the gRPC runtime.

use std::marker::PhantomData;

use tonic::body::Body;
use tonic::client::{Grpc, GrpcService};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::codegen::tokio_stream::Stream;
use tonic::codegen::{self, Bytes, InterceptedService, StdError};
use tonic::service::Interceptor;

#[doc(hidden)]
pub use tonic::{IntoRequest, IntoStreamingRequest, Request, Response, Status, Streaming};

use super::{Portable, Typed, Whole, read};

/// A client of the gRPC service `S`, over the transport `T`.
#[derive(Clone, Debug)]
pub struct Client<T, S> {
    grpc: Grpc<T>,
    service: PhantomData<S>,
}

/// A transport for gRPC calls, such as a tonic channel.
pub trait Transport:
    GrpcService<
        Body,
        Error: Into<StdError>,
        ResponseBody: codegen::Body<Data = Bytes, Error: Into<StdError> + Send> + Send + 'static,
    >
{
}

impl<T> Transport for T where
    T: GrpcService<
            Body,
            Error: Into<StdError>,
            ResponseBody: codegen::Body<Data = Bytes, Error: Into<StdError> + Send> + Send + 'static,
        >
{
}

// === impl Client ===

impl<T, S> Client<T, S> {
    /// Creates a client that sends its calls over `transport`.
    pub fn new(transport: T) -> Self {
        Self { grpc: Grpc::new(transport), service: PhantomData }
    }

    /// Sets the maximum size of a response. The default is 4 MiB.
    #[must_use]
    pub fn max_decoding_message_size(self, bytes: usize) -> Self {
        Self { grpc: self.grpc.max_decoding_message_size(bytes), ..self }
    }

    /// Sets the maximum size of a request. By default there is no limit.
    #[must_use]
    pub fn max_encoding_message_size(self, bytes: usize) -> Self {
        Self { grpc: self.grpc.max_encoding_message_size(bytes), ..self }
    }
}

impl<T, S, F: Interceptor> Client<InterceptedService<T, F>, S> {
    /// Creates a client that passes each request through `interceptor`.
    pub fn with_interceptor(transport: T, interceptor: F) -> Self {
        Self::new(InterceptedService::new(transport, interceptor))
    }
}

impl<T: Transport, S> Client<T, S> {
    /// Makes a unary call: one request and one response.
    pub(crate) fn unary<Q: Portable, A: Portable>(
        &mut self,
        request: Request<Q>,
        path: &'static str,
    ) -> impl Future<Output = Result<Response<A>, Status>> {
        self.call_encoded(request.map(|message| message.written()), path)
    }

    async fn call_encoded<A: Portable>(
        &mut self,
        request: Request<Vec<u8>>,
        path: &'static str,
    ) -> Result<Response<A>, Status> {
        let response = self.send_encoded(request, path).await?;
        let message = read(response.get_ref())?;
        Ok(response.map(|_| message))
    }

    /// Makes a unary call with a message that is already encoded.
    pub async fn send_encoded(
        &mut self,
        request: Request<Vec<u8>>,
        path: &'static str,
    ) -> Result<Response<Bytes>, Status> {
        self.ready().await?;
        self.grpc.unary(request, PathAndQuery::from_static(path), Whole).await
    }

    /// Makes a call with one request and a stream of responses.
    pub async fn server_streaming<Q, A>(
        &mut self,
        request: Request<Q>,
        path: &'static str,
    ) -> Result<Response<Streaming<A>>, Status>
    where
        Q: Portable,
        A: Portable,
    {
        self.ready().await?;
        let codec = Typed::<Q, A>::new();
        self.grpc.server_streaming(request, PathAndQuery::from_static(path), codec).await
    }

    /// Makes a call with a stream of requests and one response.
    pub(crate) async fn client_streaming<Q, M, A>(
        &mut self,
        requests: Request<Q>,
        path: &'static str,
    ) -> Result<Response<A>, Status>
    where
        Q: Stream<Item = M> + Send + 'static,
        M: Portable,
        A: Portable,
    {
        self.ready().await?;
        let codec = Typed::<M, A>::new();
        self.grpc.client_streaming(requests, PathAndQuery::from_static(path), codec).await
    }

    /// Makes a bidirectional streaming call.
    pub(crate) async fn streaming<Q, M, A>(
        &mut self,
        requests: Request<Q>,
        path: &'static str,
    ) -> Result<Response<Streaming<A>>, Status>
    where
        Q: Stream<Item = M> + Send + 'static,
        M: Portable,
        A: Portable,
    {
        self.ready().await?;
        let codec = Typed::<M, A>::new();
        self.grpc.streaming(requests, PathAndQuery::from_static(path), codec).await
    }

    async fn ready(&mut self) -> Result<(), Status> {
        self.grpc.ready().await.map_err(|error| Status::from_error(error.into()))
    }
}
