//! The server side of the gRPC runtime.

use std::any::Any;
use std::convert::Infallible;
use std::marker::PhantomData;

use tonic::Extensions;
use tonic::body::Body;
use tonic::codec::{Codec, DecodeBuf, Decoder};
use tonic::codegen::{BoxFuture, Bytes, Context, Future, InterceptedService, Pin, Poll, Service, http};
use tonic::metadata::MetadataMap;
use tonic::server::{Grpc, NamedService};
use tonic::service::Interceptor;

#[doc(hidden)]
pub use tonic::codegen::{Arc, tokio_stream::Stream};
#[doc(hidden)]
pub use tonic::{Request, Response, Status, Streaming};

use super::{Portable, Typed, Whole, read, unreadable};

/// A server that dispatches the calls of the gRPC service `S` to the implementation `T`.
#[derive(Debug)]
pub struct Server<T, S> {
    served: Arc<T>,
    limits: Limits,
    service: PhantomData<S>,
}

/// The maximum message sizes, in bytes. `None` means tonic's default.
#[derive(Clone, Copy, Debug, Default)]
struct Limits {
    decoding: Option<usize>,
    encoding: Option<usize>,
}

/// A gRPC service of the schema.
pub trait Named {
    /// The fully qualified service name, as it appears in request paths.
    const NAME: &'static str;
}

/// Maps the methods of a gRPC service to the implementation `T`.
pub trait Methods<T>: Named {
    /// Returns the handler for a request path, or `None` for an unknown method.
    fn method(path: &str) -> Option<Method<T>>;
}

/// The handler of one method of `T`.
#[derive(Debug)]
pub enum Method<T> {
    /// One request and one response, with their types erased: it takes and returns encoded bytes.
    Unary(Unary<T>),
    /// A stream in either direction.
    Streaming(fn(Arc<T>, Call) -> ResponseFuture),
}

/// Checks an encoded request before it is decoded. Middleware puts a `&'static dyn Check` into the request's extensions.
/// It does not apply to streams of requests.
pub trait Check: Sync {
    /// Returns the status with which the request is rejected, if any.
    fn check(&self, message: &[u8]) -> Result<(), Status>;
}

/// Authorises a request after it is decoded and before its handler sees it. Middleware puts an `Arc<dyn Authorize>`
/// into the request's extensions. For a stream of requests, only the first is authorised.
pub trait Authorize: Send + Sync {
    /// Returns the status with which the request is rejected, if any.
    fn authorize(&self, request: Decoded<'_>) -> Result<(), Status>;
}

/// A decoded request, as passed to [`Authorize`].
#[derive(Clone, Copy, Debug)]
pub struct Decoded<'a> {
    /// The decoded request message.
    pub message: &'a dyn Any,
    /// The request message in its encoded form.
    pub encoded: &'a Bytes,
    /// Whether the call has a stream in either direction.
    pub is_stream: bool,
}

/// An incoming gRPC call that has not been handled yet.
#[derive(Debug)]
pub struct Call {
    request: http::Request<Body>,
    limits: Limits,
}

/// The future of a call's HTTP response.
pub type ResponseFuture = BoxFuture<http::Response<Body>, Infallible>;

/// The future that a unary method returns.
type Reply<'a, A> = Pin<Box<dyn Future<Output = Result<Response<A>, Status>> + Send + 'a>>;

type Unary<T> = fn(&T, Request<Bytes>) -> Result<Reply<'_, Vec<u8>>, Status>;

/// A future that encodes a response once it is ready.
struct Written<'a, A>(Reply<'a, A>);

/// A codec that leaves the request encoded for [`open_stream`], and encodes responses of type `M`.
struct Unopened<M>(PhantomData<M>);

/// A codec that decodes a stream of requests of type `Q`, authorises the first, and encodes responses of type `M`.
struct Guarded<M, Q> {
    /// The authoriser. Cleared once the first message has been authorised.
    guard: Option<Arc<dyn Authorize>>,
    types: PhantomData<(M, Q)>,
}

/// Adapts an `FnOnce` handler to a `Service` that is called only once.
struct Once<F>(Option<F>);

/// The panic message if a call's single-use handler ([`Once`]) is invoked twice.
const ONE: &str = "a call has one request";

/// Decodes and authorises a unary request, and passes it to `method`.
///
/// This and [`Written`] are compiled for every operation. They use `match`, because each `map` and `?` on a message's type
/// would be compiled as further functions.
pub(crate) fn invoke<'a, T, Q: Portable, A: Portable, F>(
    served: &'a T,
    request: Request<Bytes>,
    method: fn(&'a T, Request<Q>) -> F,
) -> Result<Reply<'a, Vec<u8>>, Status>
where
    F: Future<Output = Result<Response<A>, Status>> + Send + 'a,
{
    let message = match Q::read(request.get_ref()) {
        Ok(message) => message,
        Err(error) => return Err(unreadable(error)),
    };
    let (metadata, extensions) = authorize(request, &message, false)?;
    Ok(Box::pin(Written(Box::pin(method(served, Request::from_parts(metadata, extensions, message))))))
}

/// Checks, decodes and authorises the request for a stream of responses.
fn open_stream<Q: Portable>(request: Request<Bytes>) -> Result<Request<Q>, Status> {
    check(&request)?;
    let message: Q = read(request.get_ref())?;
    let (metadata, extensions) = authorize(request, &message, true)?;
    Ok(Request::from_parts(metadata, extensions, message))
}

fn check(request: &Request<Bytes>) -> Result<(), Status> {
    request.extensions().get::<&'static dyn Check>().map_or(Ok(()), |check| check.check(request.get_ref()))
}

/// Authorises the decoded `message` of a request, and returns the request's other parts.
fn authorize(
    request: Request<Bytes>,
    message: &dyn Any,
    is_stream: bool,
) -> Result<(MetadataMap, Extensions), Status> {
    let (metadata, extensions, encoded) = request.into_parts();
    if let Some(guard) = extensions.get::<Arc<dyn Authorize>>() {
        guard.authorize(Decoded { message, encoded: &encoded, is_stream })?;
    }
    Ok((metadata, extensions))
}

// === impl Server ===

impl<T, S> Server<T, S> {
    /// Creates a server that dispatches calls to `served`.
    pub fn new(served: T) -> Self {
        Self { served: Arc::new(served), limits: Limits::default(), service: PhantomData }
    }

    /// Creates a server that passes each request through `interceptor` before dispatching it to `served`.
    pub fn with_interceptor<F: Interceptor>(served: T, interceptor: F) -> InterceptedService<Self, F> {
        InterceptedService::new(Self::new(served), interceptor)
    }

    /// Sets the maximum size of a request. The default is 4 MiB.
    #[must_use]
    pub fn max_decoding_message_size(mut self, bytes: usize) -> Self {
        self.limits.decoding = Some(bytes);
        self
    }

    /// Sets the maximum size of a response. By default there is no limit.
    #[must_use]
    pub fn max_encoding_message_size(mut self, bytes: usize) -> Self {
        self.limits.encoding = Some(bytes);
        self
    }
}

impl<T, S> Clone for Server<T, S> {
    fn clone(&self) -> Self {
        Self { served: Arc::clone(&self.served), limits: self.limits, service: PhantomData }
    }
}

impl<T, S: Named> NamedService for Server<T, S> {
    const NAME: &'static str = S::NAME;
}

impl<T: Send + Sync + 'static, S: Methods<T>> Service<http::Request<Body>> for Server<T, S> {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> ResponseFuture {
        let call = Call { request, limits: self.limits };
        match S::method(call.request.uri().path()) {
            Some(Method::Unary(method)) => call.unary(Arc::clone(&self.served), method),
            Some(Method::Streaming(method)) => method(Arc::clone(&self.served), call),
            None => Box::pin(async { Ok(Status::unimplemented("").into_http()) }),
        }
    }
}

// === impl Call ===

impl Call {
    /// Serves a unary call: one request and one response.
    fn unary<T: Send + Sync + 'static>(self, served: Arc<T>, method: Unary<T>) -> ResponseFuture {
        let mut grpc = self.grpc(Whole);
        let method = move |request| async move {
            check(&request)?;
            method(&served, request)?.await
        };
        Box::pin(async move { Ok(grpc.unary(Once(Some(method)), self.request).await) })
    }

    /// Serves a call with one request and a stream of responses.
    pub fn server_streaming<Q, A, M, R, F>(self, method: F) -> ResponseFuture
    where
        Q: Portable,
        A: Stream<Item = Result<M, Status>> + Send + 'static,
        M: Portable,
        R: Future<Output = Result<Response<A>, Status>> + Send + 'static,
        F: FnOnce(Request<Q>) -> R + Send + 'static,
    {
        let mut grpc = self.grpc(Unopened::<M>(PhantomData));
        let method = move |request: Request<Bytes>| {
            let responding = open_stream(request).map(method);
            async move { responding?.await }
        };
        Box::pin(async move { Ok(grpc.server_streaming(Once(Some(method)), self.request).await) })
    }

    /// Serves a call with a stream of requests and one response.
    pub fn client_streaming<Q, A, R, F>(self, method: F) -> ResponseFuture
    where
        Q: Portable,
        A: Portable,
        R: Future<Output = Result<Response<A>, Status>> + Send + 'static,
        F: FnOnce(Request<Streaming<Q>>) -> R + Send + 'static,
    {
        let mut grpc = self.grpc(self.guarded::<A, Q>());
        Box::pin(async move { Ok(grpc.client_streaming(Once(Some(method)), self.request).await) })
    }

    /// Serves a bidirectional streaming call.
    pub fn streaming<Q, A, M, R, F>(self, method: F) -> ResponseFuture
    where
        Q: Portable,
        A: Stream<Item = Result<M, Status>> + Send + 'static,
        M: Portable,
        R: Future<Output = Result<Response<A>, Status>> + Send + 'static,
        F: FnOnce(Request<Streaming<Q>>) -> R + Send + 'static,
    {
        let mut grpc = self.grpc(self.guarded::<M, Q>());
        Box::pin(async move { Ok(grpc.streaming(Once(Some(method)), self.request).await) })
    }

    fn guarded<M, Q>(&self) -> Guarded<M, Q> {
        Guarded { guard: self.request.extensions().get().cloned(), types: PhantomData }
    }

    fn grpc<C: Codec>(&self, codec: C) -> Grpc<C> {
        Grpc::new(codec).apply_max_message_size_config(self.limits.decoding, self.limits.encoding)
    }
}

// === impl Unopened ===

impl<M: Portable> Codec for Unopened<M> {
    type Encode = M;
    type Decode = Bytes;
    type Encoder = Typed<M, ()>;
    type Decoder = Whole;

    fn encoder(&mut self) -> Self::Encoder {
        Typed::new()
    }

    fn decoder(&mut self) -> Whole {
        Whole
    }
}

// === impl Guarded ===

impl<M: Portable, Q: Portable> Codec for Guarded<M, Q> {
    type Encode = M;
    type Decode = Q;
    type Encoder = Typed<M, ()>;
    type Decoder = Self;

    fn encoder(&mut self) -> Self::Encoder {
        Typed::new()
    }

    fn decoder(&mut self) -> Self {
        Self { guard: self.guard.clone(), types: PhantomData }
    }
}

impl<M, Q: Portable> Decoder for Guarded<M, Q> {
    type Item = Q;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Q>, Status> {
        let encoded = Whole.decode(buffer)?.unwrap_or_default();
        let message: Q = read(&encoded)?;
        if let Some(guard) = &self.guard {
            guard.authorize(Decoded { message: &message, encoded: &encoded, is_stream: true })?;
        }
        self.guard = None;
        Ok(Some(message))
    }
}

// === impl Once ===

impl<Q, A, R, F> Service<Request<Q>> for Once<F>
where
    F: FnOnce(Request<Q>) -> R,
    R: Future<Output = Result<Response<A>, Status>> + Send + 'static,
{
    type Response = Response<A>;
    type Error = Status;
    type Future = R;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Q>) -> Self::Future {
        let method = self.0.take().expect(ONE);
        method(request)
    }
}

// === impl Written ===

impl<A: Portable> Future for Written<'_, A> {
    type Output = Result<Response<Vec<u8>>, Status>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match self.0.as_mut().poll(context) {
            Poll::Ready(Ok(response)) => {
                let (metadata, message, extensions) = response.into_parts();
                Poll::Ready(Ok(Response::from_parts(metadata, message.written(), extensions)))
            }
            Poll::Ready(Err(status)) => Poll::Ready(Err(status)),
            Poll::Pending => Poll::Pending,
        }
    }
}
