//! The errors that the proxy responds with itself.

use http::StatusCode;

/// The reason that the proxy responds with an error itself. Source of the statuses: ELB user guide, "Troubleshoot your
/// Application Load Balancers".
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProxyError {
    /// The request has been through too many proxies.
    TooManyHops,
    /// No target could be reached, or the target sent no valid response.
    BadGateway,
    /// The listener's mutual TLS settings have changed since the handshake, and reject the connection.
    ClientCertificate,
    /// A trusted proxy forwarded a client on the internet to an internal load balancer.
    PublicClient,
    /// No target is available for the request.
    NoTarget,
    /// Too many requests are already waiting for a task to start.
    TooManyHeld,
    /// No task became ready while the request was held.
    WakeTimeout,
    /// The target did not respond in time.
    Timeout,
    /// TRACE is rejected, because it would echo headers that the client must not see.
    Trace,
    /// CONNECT is rejected, because a load balancer is not a forward proxy.
    Connect,
    /// The request has a transfer coding other than `chunked`.
    TransferCoding,
    /// A rule's rewrite produced an invalid request.
    Rewrite,
    /// Targets could interpret the path in several ways, and those interpretations match listener rules with different
    /// authentication settings.
    AmbiguousPath,
    /// The request's protocol does not match the target group's protocol version.
    WrongProtocol,
    /// The request has no valid JWT with the required claims.
    InvalidToken,
    /// The keys for validating JWTs are unavailable.
    NoKeys,
}

// === impl ProxyError ===

impl ProxyError {
    pub(crate) fn status(self) -> StatusCode {
        match self {
            // 463 and 464 are ELB's own status codes, and have no `StatusCode` constants.
            Self::TooManyHops => StatusCode::from_u16(463).unwrap_or(StatusCode::BAD_REQUEST),
            Self::WrongProtocol => StatusCode::from_u16(464).unwrap_or(StatusCode::BAD_REQUEST),
            Self::AmbiguousPath => StatusCode::BAD_REQUEST,
            Self::BadGateway => StatusCode::BAD_GATEWAY,
            // Clients may repeat such a request on a new connection. Source: RFC 9110, section 15.5.20.
            Self::ClientCertificate => StatusCode::MISDIRECTED_REQUEST,
            Self::PublicClient => StatusCode::FORBIDDEN,
            Self::NoTarget | Self::TooManyHeld | Self::WakeTimeout => StatusCode::SERVICE_UNAVAILABLE,
            Self::Timeout => StatusCode::GATEWAY_TIMEOUT,
            Self::TransferCoding => StatusCode::NOT_IMPLEMENTED,
            Self::Trace | Self::Connect => StatusCode::METHOD_NOT_ALLOWED,
            Self::Rewrite | Self::NoKeys => StatusCode::INTERNAL_SERVER_ERROR,
            Self::InvalidToken => StatusCode::UNAUTHORIZED,
        }
    }

    /// Returns the `reason` label of this error in metrics.
    pub(crate) fn reason(self) -> &'static str {
        match self {
            Self::TooManyHops => "too_many_hops",
            Self::BadGateway => "bad_gateway",
            Self::ClientCertificate => "client_certificate",
            Self::PublicClient => "public_client",
            Self::NoTarget => "no_target",
            Self::TooManyHeld => "too_many_held",
            Self::WakeTimeout => "wake_timeout",
            Self::Timeout => "timeout",
            Self::TransferCoding => "transfer_coding",
            Self::Trace | Self::Connect => "method_not_allowed",
            Self::Rewrite => "invalid_rewrite",
            Self::AmbiguousPath => "ambiguous_path",
            Self::WrongProtocol => "wrong_protocol",
            Self::InvalidToken => "invalid_token",
            Self::NoKeys => "jwks_unavailable",
        }
    }
}
