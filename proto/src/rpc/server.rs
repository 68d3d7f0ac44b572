//! The side of a service that answers.

use std::any::Any;
use std::convert::Infallible;
use std::marker::PhantomData;

use tonic::body::Body;
use tonic::codec::{Codec, DecodeBuf, Decoder};
use tonic::codegen::{BoxFuture, Bytes, Context, Future, InterceptedService, Pin, Poll, Service, http};
use tonic::server::{Grpc, NamedService};
use tonic::service::Interceptor;

#[doc(hidden)]
pub use tonic::codegen::{Arc, tokio_stream::Stream};
#[doc(hidden)]
pub use tonic::{Request, Response, Status, Streaming};

use super::{Portable, Typed, Whole, read};

/// Serves what `T` answers to the methods of the service `S`.
#[derive(Debug)]
pub struct Server<T, S> {
    served: Arc<T>,
    limits: Limits,
    service: PhantomData<S>,
}

/// The longest messages, in bytes, where tonic's own limits are not meant.
#[derive(Clone, Copy, Debug, Default)]
struct Limits {
    decoding: Option<usize>,
    encoding: Option<usize>,
}

/// A service of the schema.
pub trait Named {
    /// What calls know it by.
    const NAME: &'static str;
}

/// What a service does when `T` answers.
pub trait Methods<T>: Named {
    /// The method at a path.
    fn method(path: &str) -> Option<fn(Arc<T>, Call) -> Answering>;
}

/// Checks an encoded request before it is decoded. Middleware puts a `&'static dyn Check` into the request's extensions.
/// It does not apply to streams of requests.
pub trait Check: Sync {
    /// Returns the status with which the request is rejected, if any.
    fn check(&self, message: &[u8]) -> Result<(), Status>;
}

/// Authorises a request after it is decoded and before its handler sees it. Middleware puts an `Arc<dyn Authorize>` into
/// the request's extensions. Of a stream of requests, it gets the first.
pub trait Authorize: Send + Sync {
    /// Returns the status with which the request is rejected, if any.
    fn authorize(&self, request: Decoded<'_>) -> Result<(), Status>;
}

/// A request, as [`Authorize`] gets it.
#[derive(Clone, Copy, Debug)]
pub struct Decoded<'a> {
    /// The message.
    pub message: &'a dyn Any,
    /// The same, encoded.
    pub encoded: &'a Bytes,
    /// Whether the call has a stream in either direction.
    pub is_stream: bool,
}

/// A call that waits for its answer.
#[derive(Debug)]
pub struct Call {
    request: http::Request<Body>,
    limits: Limits,
}

/// The answer to a call, as it is made.
pub type Answering = BoxFuture<http::Response<Body>, Infallible>;

/// What a method with one answer gives.
type Reply<'a, A> = Pin<Box<dyn Future<Output = Result<Response<A>, Status>> + Send + 'a>>;

/// Such a method of `T`, whatever its messages are.
type Unary<T> = fn(&T, Request<Bytes>) -> Result<Reply<'_, Vec<u8>>, Status>;

/// An answer that is written when it is there.
struct Written<'a, A>(Reply<'a, A>);

/// Leaves the request encoded for [`open`], and encodes responses of type `M`.
struct Unopened<M>(PhantomData<M>);

/// Decodes a stream of requests of type `Q` and has the first authorised. Encodes responses of type `M`.
struct Guarded<M, Q> {
    /// Until a message has passed it.
    guard: Option<Arc<dyn Authorize>>,
    types: PhantomData<(M, Q)>,
}

/// A method that is called once.
struct Once<F>(Option<F>);

/// Why a method is there when its request comes.
const ONE: &str = "a call has one request";

/// Reads the message of a request.
pub(crate) fn open<Q: Portable>(request: Request<Bytes>) -> Result<Request<Q>, Status> {
    open_call(request, false)
}

fn open_call<Q: Portable>(request: Request<Bytes>, is_stream: bool) -> Result<Request<Q>, Status> {
    if let Some(check) = request.extensions().get::<&'static dyn Check>() {
        check.check(request.get_ref())?;
    }
    let message: Q = read(request.get_ref())?;
    if let Some(guard) = request.extensions().get::<Arc<dyn Authorize>>() {
        guard.authorize(Decoded { message: &message, encoded: request.get_ref(), is_stream })?;
    }
    Ok(request.map(|_| message))
}

/// Writes the message of an answer.
pub(crate) fn written<A: Portable>(reply: Reply<'_, A>) -> Reply<'_, Vec<u8>> {
    Box::pin(Written(reply))
}

// === impl Server ===

impl<T, S> Server<T, S> {
    /// Lets `served` answer.
    pub fn new(served: T) -> Self {
        Self { served: Arc::new(served), limits: Limits::default(), service: PhantomData }
    }

    /// Lets `served` answer what `interceptor` lets through.
    pub fn with_interceptor<F: Interceptor>(served: T, interceptor: F) -> InterceptedService<Self, F> {
        InterceptedService::new(Self::new(served), interceptor)
    }

    /// Refuses longer requests. Without this the limit is 4 MiB.
    #[must_use]
    pub fn max_decoding_message_size(mut self, bytes: usize) -> Self {
        self.limits.decoding = Some(bytes);
        self
    }

    /// Refuses to send longer answers. Without this there is no limit.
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

impl<T, S: Methods<T>> Service<http::Request<Body>> for Server<T, S> {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Answering;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Answering {
        match S::method(request.uri().path()) {
            Some(method) => method(Arc::clone(&self.served), Call { request, limits: self.limits }),
            None => Box::pin(async { Ok(Status::unimplemented("").into_http()) }),
        }
    }
}

// === impl Call ===

impl Call {
    /// One request, one answer.
    pub(crate) fn unary<T: Send + Sync + 'static>(self, served: Arc<T>, method: Unary<T>) -> Answering {
        let mut grpc = self.grpc(Whole);
        let method = move |request| async move { method(&served, request)?.await };
        Box::pin(async move { Ok(grpc.unary(Once(Some(method)), self.request).await) })
    }

    /// One request, a stream of answers.
    pub fn server_streaming<Q, A, M, R, F>(self, method: F) -> Answering
    where
        Q: Portable,
        A: Stream<Item = Result<M, Status>> + Send + 'static,
        M: Portable,
        R: Future<Output = Result<Response<A>, Status>> + Send + 'static,
        F: FnOnce(Request<Q>) -> R + Send + 'static,
    {
        let mut grpc = self.grpc(Unopened::<M>(PhantomData));
        let method = move |request: Request<Bytes>| {
            let responding = open_call(request, true).map(method);
            async move { responding?.await }
        };
        Box::pin(async move { Ok(grpc.server_streaming(Once(Some(method)), self.request).await) })
    }

    /// A stream of requests, one answer.
    pub fn client_streaming<Q, A, R, F>(self, method: F) -> Answering
    where
        Q: Portable,
        A: Portable,
        R: Future<Output = Result<Response<A>, Status>> + Send + 'static,
        F: FnOnce(Request<Streaming<Q>>) -> R + Send + 'static,
    {
        let mut grpc = self.grpc(self.guarded::<A, Q>());
        Box::pin(async move { Ok(grpc.client_streaming(Once(Some(method)), self.request).await) })
    }

    /// Streams both ways.
    pub fn streaming<Q, A, M, R, F>(self, method: F) -> Answering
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
        let answer = std::task::ready!(self.0.as_mut().poll(context));
        Poll::Ready(answer.map(|answer| answer.map(|message| message.written())))
    }
}
