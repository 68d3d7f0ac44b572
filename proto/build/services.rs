//! Generates the server trait and the client of every gRPC service, both built on `crate::rpc`.

use std::fmt::Write as _;

use prost_build::{Method, Service, ServiceGenerator};

use super::snake;

/// Generates a `…_server` and a `…_client` module for each service.
pub(crate) struct Services;

// === impl Services ===

impl ServiceGenerator for Services {
    fn generate(&mut self, service: Service, code: &mut String) {
        // Writing to a `String` cannot fail.
        let _ = server(code, &service).and_then(|()| client(code, &service));
    }
}

/// Generates the server module of a service. It avoids `async_trait`, which gives each method separate bounds. The
/// compiler would then have to prove for every method that the whole state is `Send`.
fn server(code: &mut String, service: &Service) -> std::fmt::Result {
    let name = &service.name;
    writeln!(code, "pub mod {}_server {{", snake(name))?;
    writeln!(code, "    use crate::rpc::server::*;")?;
    writeln!(code, "    pub type {name}Server<T> = Server<T, Service>;")?;
    writeln!(code, "    pub trait {name}: Send + Sync + 'static {{")?;
    for method in &service.methods {
        let (request, response) = (input(method), output(method));
        if method.server_streaming {
            writeln!(
                code,
                "type {}Stream: Stream<Item = Result<{response}, Status>> + Send + 'static;",
                method.proto_name
            )?;
        }
        let request = if method.client_streaming { format!("Streaming<{request}>") } else { request };
        let response =
            if method.server_streaming { format!("Self::{}Stream", method.proto_name) } else { response };
        method.comments.append_with_indent(2, code);
        writeln!(
            code,
            "fn {}(&self, request: Request<{request}>) -> impl Future<Output = Result<Response<{response}>, Status>> + Send;",
            method.name
        )?;
    }
    writeln!(code, "    }}\n    #[derive(Clone, Copy, Debug)]\n    pub struct Service;")?;
    writeln!(code, "    impl Named for Service {{ const NAME: &'static str = {:?}; }}", full_name(service))?;
    writeln!(code, "    impl<T: {name}> Methods<T> for Service {{")?;
    writeln!(code, "        fn method(path: &str) -> Option<Method<T>> {{")?;
    writeln!(code, "            Some(match path {{")?;
    for method in &service.methods {
        let name = &method.name;
        let call = match kind(method) {
            "unary" => format!("Unary(|served, request| invoke(served, request, T::{name}))"),
            kind => format!(
                "Streaming(|served, call| call.{kind}(|request| async move {{ served.{name}(request).await }}))"
            ),
        };
        writeln!(code, "{:?} => Method::{call},", path(service, method))?;
    }
    writeln!(code, "                _ => return None,\n            }})\n        }}\n    }}\n}}")
}

fn client(code: &mut String, service: &Service) -> std::fmt::Result {
    let name = &service.name;
    writeln!(code, "pub mod {}_client {{", snake(name))?;
    writeln!(code, "    use crate::rpc::client::*;")?;
    writeln!(code, "    #[derive(Clone, Copy, Debug)]\n    pub struct Service;")?;
    writeln!(code, "    pub type {name}Client<T> = Client<T, Service>;")?;
    writeln!(code, "    impl<T: Transport> Client<T, Service> {{")?;
    for method in &service.methods {
        let (request, response) = (input(method), output(method));
        let (into, request) = if method.client_streaming {
            ("into_streaming_request", format!("IntoStreamingRequest<Message = {request}>"))
        } else {
            ("into_request", format!("IntoRequest<{request}>"))
        };
        let response = if method.server_streaming { format!("Streaming<{response}>") } else { response };
        method.comments.append_with_indent(2, code);
        writeln!(
            code,
            "pub fn {}(&mut self, request: impl {request}) -> impl Future<Output = Result<Response<{response}>, Status>> {{",
            method.name
        )?;
        writeln!(code, "self.{}(request.{into}(), {:?}) }}", kind(method), path(service, method))?;
    }
    writeln!(code, "    }}\n}}")
}

/// Returns the name of the `Client` and `Call` method that implements this kind of RPC.
fn kind(method: &Method) -> &'static str {
    match (method.client_streaming, method.server_streaming) {
        (false, false) => "unary",
        (false, true) => "server_streaming",
        (true, false) => "client_streaming",
        (true, true) => "streaming",
    }
}

fn full_name(service: &Service) -> String {
    format!("{}.{}", service.package, service.proto_name)
}

fn path(service: &Service, method: &Method) -> String {
    format!("/{}/{}", full_name(service), method.proto_name)
}

/// Returns the path of the request type. Types are in the package's module, and services in a submodule of it.
fn input(method: &Method) -> String {
    format!("super::{}", method.input_type)
}

fn output(method: &Method) -> String {
    format!("super::{}", method.output_type)
}
