//! Implements `--aws-trust-loopback`: IAM policies treat a connection from a loopback address as encrypted.

use axum::extract::Request;
use berth_process::net::Encrypted;
use tonic::service::Routes;
use tonic::transport::server::TcpConnectInfo;
use tower::util::MapRequestLayer;

/// Adds the middleware that flags requests from a loopback address, so that IAM policies treat them as encrypted.
pub(crate) fn trust(routes: Routes) -> Routes {
    Routes::from(routes.into_axum_router().layer(MapRequestLayer::new(mark)))
}

fn mark(mut request: Request) -> Request {
    let peer = request.extensions().get::<TcpConnectInfo>().and_then(TcpConnectInfo::remote_addr);
    if peer.is_some_and(|peer| peer.ip().to_canonical().is_loopback()) {
        request.extensions_mut().insert(Encrypted);
    }
    request
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_loopback_peer_counts_as_encrypted() {
        let is_marked = |peer: Option<&str>| {
            let mut request = Request::default();
            let remote_addr = peer.map(|peer| peer.parse().unwrap());
            request.extensions_mut().insert(TcpConnectInfo { local_addr: None, remote_addr });
            mark(request).extensions().get::<Encrypted>().is_some()
        };
        assert!(is_marked(Some("127.0.0.1:9")) && is_marked(Some("[::ffff:127.0.0.1]:9")));
        assert!(!is_marked(Some("10.0.0.1:9")) && !is_marked(None));
    }
}
