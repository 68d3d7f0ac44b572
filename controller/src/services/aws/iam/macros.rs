//! Macros for the three common kinds of IAM handler. Message types come from the package that the caller imports as
//! `pb`.

/// Defines handlers that propose a command and return an empty response.
macro_rules! changes {
    ($($method:ident($message:ident) -> $response:ident = |$request:ident, $view:ident $(, $admission:ident)?| $body:expr;)+) => {$(
        fn $method(&self, request: tonic::Request<pb::$message>) -> $crate::api::handlers::Reply<'_, pb::$response> {
            self.change(
                request,
                |$request, $view, _admission| {
                    $(let $admission = _admission;)?
                    $body
                },
                |(), _| Ok(pb::$response {}),
            )
        }
    )+};
}

/// Defines read-only handlers, which compute their response from the request and a snapshot of the state.
macro_rules! reads {
    ($($method:ident($message:ident) -> $response:ident = |$request:ident, $view:ident $(, $admission:ident)?| $body:expr;)+) => {$(
        fn $method(&self, request: tonic::Request<pb::$message>) -> $crate::api::handlers::Reply<'_, pb::$response> {
            self.read_as(request, |$request, $view, _admission| {
                $(let $admission = _admission;)?
                Ok($body)
            })
        }
    )+};
}

/// Builds a response with one page of `items`, which are sorted by `key`.
macro_rules! paged {
    ($response:ident.$field:ident, $request:ident, $items:expr, $key:expr, $render:expr) => {{
        let (marker, max_items) = ($request.marker.as_deref(), $request.max_items);
        let page = berth_validation::iam::page($items, $key, marker, max_items);
        let mut response = pb::$response::default();
        (response.is_truncated, response.marker) = (Some(page.next_token.is_some()), page.next_token);
        response.$field = page.items.into_iter().map($render).collect();
        response
    }};
}

pub(super) use {changes, paged, reads};
