//! Signs a client's gRPC requests, and adds their region.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::{Request, Status};

use super::proof::{self, Proof};
use super::{HostKey, METADATA, SCHEME, sign};
use crate::clock::Clock;
use crate::{region, telemetry};

/// The lifetime of a token: longer than any call takes to start, and short enough that a stolen token soon expires.
const TOKEN_LIFETIME: Duration = super::MAX_LIFETIME;

/// A tonic interceptor that adds a token and the current trace context to every request. A token is reused for half of
/// its lifetime. Clones share the token.
#[derive(Clone)]
pub struct Signer {
    clock: Clock,
    region: Option<MetadataValue<Ascii>>,
    proof: Option<MetadataValue<Ascii>>,
    session: Option<MetadataValue<Ascii>>,
    current: Arc<Mutex<CurrentKey>>,
    /// Signals a request to refresh the credential. The value is the controller to contact.
    refresh: Arc<watch::Sender<Option<String>>>,
}

/// The key with which tokens are signed.
#[derive(Clone)]
pub enum Key {
    /// The secret of an access key.
    Secret(String),
    /// The private key of a host.
    Host(HostKey),
}

struct CurrentKey {
    access_key_id: String,
    key: Key,
    signed: Option<CachedToken>,
}

struct CachedToken {
    header: MetadataValue<Ascii>,
    signed_unix_ms: i64,
}

// === impl Signer ===

impl Signer {
    /// Creates a signer from an access key id and its secret.
    pub fn new(access_key_id: impl Into<String>, secret: impl Into<String>, clock: Clock) -> Self {
        Self::with_key(access_key_id.into(), Key::Secret(secret.into()), clock)
    }

    /// Creates a signer from an access key id and either a secret or a host key.
    pub fn with_key(access_key_id: String, key: Key, clock: Clock) -> Self {
        let current = Arc::new(Mutex::new(CurrentKey { access_key_id, key, signed: None }));
        Self { clock, region: None, proof: None, session: None, current, refresh: Arc::default() }
    }

    /// Makes this signer and all its clones use another key.
    pub fn replace(&self, access_key_id: String, key: Key) {
        *self.current.lock() = CurrentKey { access_key_id, key, signed: None };
    }

    /// Requests a refresh of this signer's [`Credential`](crate::credential::Credential) from `controller`. Call it
    /// when a session opens or is rejected.
    pub fn request_refresh(&self, controller: &str) {
        self.refresh.send_replace(Some(controller.to_owned()));
    }

    pub(crate) fn refresh_requests(&self) -> watch::Receiver<Option<String>> {
        let mut requests = self.refresh.subscribe();
        requests.mark_changed();
        requests
    }

    /// Sets the region of the signed requests. A name that is not valid in metadata is sent as `?`, which matches no
    /// region.
    #[must_use]
    pub fn in_region(self, region: Option<&str>) -> Self {
        let region = region.map(|name| name.parse().unwrap_or_else(|_| MetadataValue::from_static("?")));
        Self { region, ..self }
    }

    /// Sets the signer's clock. The returned signer still shares its key with the original signer's clones.
    #[must_use]
    pub fn with_clock(self, clock: Clock) -> Self {
        Self { clock, ..self }
    }

    /// Adds `proof` of the caller's identity to every request.
    #[must_use]
    pub fn with_proof(self, proof: &Proof) -> Self {
        Self { proof: Some(proof.header()), ..self }
    }

    /// Adds the session token of temporary credentials to every request. A token that is not valid in metadata is sent
    /// as `?`, which controllers reject.
    #[must_use]
    pub fn with_session_token(self, token: Option<&str>) -> Self {
        let session = token.map(|token| {
            let mut value = token.parse().unwrap_or_else(|_| MetadataValue::from_static("?"));
            value.set_sensitive(true);
            value
        });
        Self { session, ..self }
    }

    fn header(&self) -> MetadataValue<Ascii> {
        let now_unix_ms = self.clock.unix_ms();
        let mut current = self.current.lock();
        match &current.signed {
            Some(signed) if signed.is_fresh(now_unix_ms) => signed.header.clone(),
            _ => {
                let header = current.sign(now_unix_ms);
                current.signed = Some(CachedToken { header: header.clone(), signed_unix_ms: now_unix_ms });
                header
            }
        }
    }
}

impl CurrentKey {
    fn sign(&self, now_unix_ms: i64) -> MetadataValue<Ascii> {
        let token = match &self.key {
            Key::Secret(secret) => sign(&self.access_key_id, secret, now_unix_ms, TOKEN_LIFETIME),
            Key::Host(key) => key.sign(&self.access_key_id, now_unix_ms, TOKEN_LIFETIME),
        };
        let mut header: MetadataValue<Ascii> =
            format!("{SCHEME}{token}").parse().expect("a JWT contains only printable ASCII");
        header.set_sensitive(true);
        header
    }
}

impl Interceptor for Signer {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request.metadata_mut().insert(METADATA, self.header());
        if let Some(session) = &self.session {
            request.metadata_mut().insert(super::SESSION_METADATA, session.clone());
        }
        if let Some(region) = &self.region {
            request.metadata_mut().insert(region::METADATA, region.clone());
        }
        if let Some(proof) = &self.proof {
            request.metadata_mut().insert(proof::METADATA, proof.clone());
        }
        if let Some(trace) = telemetry::traceparent().and_then(|trace| trace.parse().ok()) {
            request.metadata_mut().insert("traceparent", trace);
        }
        Ok(request)
    }
}

impl fmt::Debug for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Signer")
            .field("access_key_id", &self.current.lock().access_key_id)
            .finish_non_exhaustive()
    }
}

// === impl CachedToken ===

impl CachedToken {
    /// Returns whether the cached token can be reused. A token signed after `now_unix_ms` is not reused: the clock was
    /// set back, and the server might reject the token as not yet valid.
    fn is_fresh(&self, now_unix_ms: i64) -> bool {
        let half_ms = i64::try_from(TOKEN_LIFETIME.as_millis() / 2).unwrap_or(i64::MAX);
        (0..half_ms).contains(&now_unix_ms.saturating_sub(self.signed_unix_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::super::{bearer, verify};
    use super::*;
    use crate::telemetry::test::capture;

    const NOW: i64 = 1_700_000_000_000;

    fn sent(signer: &mut Signer) -> String {
        let request = signer.call(Request::new(())).unwrap();
        bearer(request.metadata()).unwrap().to_owned()
    }

    #[test]
    fn a_token_is_reused_for_half_its_lifetime() {
        let (clock, hand) = Clock::manual(NOW);
        let mut signer = Signer::new("BKA123", "secret", clock.clone());
        let first = sent(&mut signer);
        hand.advance(Duration::from_secs(149));
        assert_eq!(sent(&mut signer.clone()), first);
        hand.advance(Duration::from_secs(1));
        let second = sent(&mut signer);
        assert_ne!(second, first);
        assert_eq!(verify(&second, "secret", clock.unix_ms()).unwrap().expires_at, 1_700_000_450);
    }

    #[test]
    fn requests_carry_the_current_trace_context() {
        let _logged = capture();
        let mut signer = Signer::new("BKA123", "secret", Clock::manual(NOW).0);
        assert!(signer.call(Request::new(())).unwrap().metadata().get("traceparent").is_none());
        let request = tracing::info_span!("call").in_scope(|| {
            let request = signer.call(Request::new(())).unwrap();
            (request.metadata().get("traceparent").cloned(), telemetry::traceparent())
        });
        assert_eq!(request.0.unwrap().to_str().unwrap(), request.1.unwrap());
    }

    #[test]
    fn debug_output_contains_no_secret() {
        let mut signer = Signer::new("BKA123", "hush", Clock::manual(NOW).0);
        let request = signer.call(Request::new(())).unwrap();
        let printed = format!("{signer:?} {request:?}");
        assert!(
            printed.contains("BKA123") && !printed.contains("hush") && !printed.contains("eyJ"),
            "{printed}"
        );
    }
}
