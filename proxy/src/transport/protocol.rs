//! The protocols of connections to targets.

use berth_proto::traffic::v1::Protocol;

/// Returns whether targets of this protocol are reached over HTTP/2.
pub(crate) fn is_http2(protocol: Protocol) -> bool {
    matches!(protocol, Protocol::Http2 | Protocol::Grpc)
}
