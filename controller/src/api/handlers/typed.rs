//! The four calls of which most handlers consist: `read`, `read_as`, `change` and `decide`.
//!
//! They are compiled for each of several hundred operations, so they are not `async`. They only box the handler's plain
//! functions, and hand them to one of two futures that all operations share. A handler that makes just one such call
//! returns its [`Reply`], and needs no future of its own (docs/design/build-and-tests.md).

use std::any::Any;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use berth_state::command::{Command, Outcome};
use berth_state::state::{State, View};
use berth_types::core::error::ApiError;
use berth_validation::{Accepted, Admission, MaybeAccepted};
use futures::future::BoxFuture;
use tonic::{Request, Response, Status};

use super::{Caller, CommitResult, Error, Handlers, RpcResult, Scope, ScopedRequest, Shared};

/// The future of a response of type `A`.
#[must_use = "the request is only served when this is awaited"]
pub(crate) struct Reply<'a, A>(Untyped<'a>, PhantomData<fn() -> A>);

/// The result of a write, from which the handler renders its response.
pub(crate) struct WriteResult<T, S = State> {
    /// The value that validation returned. It identifies the resource to render in the response.
    pub(crate) subject: T,
    /// The outcome of applying the command.
    pub(crate) outcome: Outcome,
    /// The state on which the request was validated.
    pub(crate) before: Arc<S>,
    /// A snapshot of the replicated state that includes the request's change.
    pub(crate) view: Arc<S>,
}

/// A response of any type.
type AnyResponse = Box<dyn Any + Send>;

type Untyped<'a> = BoxFuture<'a, Result<AnyResponse, Status>>;

/// A read-only request of any type, with the function that responds to it.
type Read<'a> = Box<dyn FnOnce(&Caller, &View) -> Result<AnyResponse, ApiError> + Send + 'a>;

/// A write of any type.
trait Write: Send {
    /// Returns the command to propose, if any. It is called again after a conflict.
    fn validate(
        &mut self,
        caller: &Caller,
        view: &View,
        admission: &mut Admission,
    ) -> Result<Option<Command>, ApiError>;

    fn respond(self: Box<Self>, caller: &Caller, committed: CommitResult) -> Result<AnyResponse, Error>;
}

/// The arguments of [`Handlers::decide`], and what its latest validation returned.
struct TypedWrite<Q, T, V, R> {
    request: Q,
    validate: V,
    response: R,
    subject: Option<T>,
}

// === impl Handlers ===

impl Handlers {
    /// Serves a read-only request from a linearizable view.
    pub(crate) fn read<'a, Q: ScopedRequest + 'a, A: Any + Send>(
        &'a self,
        request: Request<Q>,
        response: impl FnOnce(&Q, &Arc<Q::Scope>) -> Result<A, ApiError> + Send + 'a,
    ) -> Reply<'a, A> {
        let (caller, request) = split_request(request);
        let read = move |caller: &Caller, view: &View| erase(response(&request, &caller.select(view)));
        Reply(self.0.serve_read(caller, Box::new(read)), PhantomData)
    }

    /// Serves a read-only request like [`Self::read`], but also passes `response` an `Admission`, for responses that
    /// depend on the caller.
    pub(crate) fn read_as<'a, Q: ScopedRequest + 'a, A: Any + Send>(
        &'a self,
        request: Request<Q>,
        response: impl FnOnce(&Q, &Arc<Q::Scope>, &Admission) -> Result<A, ApiError> + Send + 'a,
    ) -> Reply<'a, A> {
        let (caller, request) = split_request(request);
        let read = move |caller: &Caller, view: &View| {
            let admission = self.0.admission(caller, view, self.0.parts.entropy.u128());
            erase(response(&request, &caller.select(view), &admission))
        };
        Reply(self.0.serve_read(caller, Box::new(read)), PhantomData)
    }

    /// Serves a write: validates the request, proposes its command, and renders the response with `response`. By the
    /// time `response` reads the state, the resource may already have been deleted.
    pub(crate) fn change<'a, Q: ScopedRequest + 'a, T: Send + 'a, A: Any + Send>(
        &'a self,
        request: Request<Q>,
        validate: impl Fn(&Q, &Q::Scope, &mut Admission) -> Accepted<T> + Send + 'a,
        response: impl FnOnce(T, &Arc<Q::Scope>) -> Result<A, Error> + Send + 'a,
    ) -> Reply<'a, A> {
        self.decide(
            request,
            move |request, view, admission| match validate(request, view, admission) {
                Ok((subject, command)) => Ok((subject, Some(command))),
                Err(error) => Err(error),
            },
            move |written| response(written.subject, &written.view),
        )
    }

    /// Serves a write like [`Self::change`], but validation may find that there is nothing to change.
    pub(crate) fn decide<'a, Q: ScopedRequest + 'a, T: Send + 'a, A: Any + Send>(
        &'a self,
        request: Request<Q>,
        validate: impl Fn(&Q, &Q::Scope, &mut Admission) -> MaybeAccepted<T> + Send + 'a,
        response: impl FnOnce(WriteResult<T, Q::Scope>) -> Result<A, Error> + Send + 'a,
    ) -> Reply<'a, A> {
        let (caller, request) = split_request(request);
        let write = TypedWrite { request, validate, response, subject: None::<T> };
        Reply(self.0.serve_write(caller, Box::new(write)), PhantomData)
    }
}

/// Splits a request into its caller and its message.
fn split_request<Q: ScopedRequest>(request: Request<Q>) -> (Result<Caller, Error>, Q) {
    let (_metadata, extensions, request) = request.into_parts();
    (Caller::of(&extensions, Q::Scope::IS_REGION, request.cluster()), request)
}

fn erase<A: Any + Send, E>(response: Result<A, E>) -> Result<AnyResponse, E> {
    match response {
        Ok(response) => Ok(Box::new(response)),
        Err(error) => Err(error),
    }
}

// === impl Shared ===

impl Shared {
    fn serve_read<'a>(&'a self, caller: Result<Caller, Error>, read: Read<'a>) -> Untyped<'a> {
        Box::pin(async move {
            let caller = caller?;
            let view = self.view_for(&caller).await?;
            Ok(read(&caller, &view).map_err(Error::from)?)
        })
    }

    fn serve_write<'a>(
        &'a self,
        caller: Result<Caller, Error>,
        mut write: Box<dyn Write + 'a>,
    ) -> Untyped<'a> {
        Box::pin(async move {
            let caller = caller?;
            let mut validate =
                |view: &View, admission: &mut Admission| write.validate(&caller, view, admission);
            let committed = self.validate_and_propose(&caller, &mut validate).await?;
            Ok(write.respond(&caller, committed)?)
        })
    }
}

// === impl TypedWrite ===

impl<Q, T, A, V, R> Write for TypedWrite<Q, T, V, R>
where
    Q: ScopedRequest,
    T: Send,
    A: Any + Send,
    V: Fn(&Q, &Q::Scope, &mut Admission) -> MaybeAccepted<T> + Send,
    R: FnOnce(WriteResult<T, Q::Scope>) -> Result<A, Error> + Send,
{
    fn validate(
        &mut self,
        caller: &Caller,
        view: &View,
        admission: &mut Admission,
    ) -> Result<Option<Command>, ApiError> {
        match (self.validate)(&self.request, &caller.select::<Q::Scope>(view), admission) {
            Ok((subject, command)) => {
                self.subject = Some(subject);
                Ok(command)
            }
            Err(error) => Err(error),
        }
    }

    fn respond(self: Box<Self>, caller: &Caller, committed: CommitResult) -> Result<AnyResponse, Error> {
        let Some(subject) = self.subject else { unreachable!("a write is validated before it is committed") };
        let (before, view) = (caller.select(&committed.before), caller.select(&committed.view));
        erase((self.response)(WriteResult { subject, outcome: committed.outcome, before, view }))
    }
}

// === impl Reply ===

impl<A: Any> Future for Reply<'_, A> {
    type Output = RpcResult<A>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<RpcResult<A>> {
        match self.0.as_mut().poll(context) {
            Poll::Ready(Ok(response)) => match response.downcast() {
                Ok(response) => Poll::Ready(Ok(Response::new(*response))),
                Err(_) => unreachable!("a reply has the type of its handler's response"),
            },
            Poll::Ready(Err(status)) => Poll::Ready(Err(status)),
            Poll::Pending => Poll::Pending,
        }
    }
}
