//! Verifies that a request is signed with the controllers' key.

use berth_process::clock::Clock;
use berth_process::token;
use tonic::{Request, Status};

use super::PeerService;

// === impl PeerService ===

impl PeerService {
    /// Checks the request's token, which must be valid at the time of at least one of `clocks`.
    pub(super) fn authenticate<T>(&self, request: &Request<T>, clocks: &[&Clock]) -> Result<(), Status> {
        let token = token::bearer(request.metadata()).map_err(|error| unauthenticated(&error))?;
        let id = token::access_key_id(token).map_err(|error| unauthenticated(&error))?;
        let accepted = self.keyring.iter().flat_map(|keyring| keyring.identity().accepted());
        let mut keys = accepted.map(|keys| &keys.peer_key).chain([self.consensus.peer_key()]);
        let key = keys.find(|key| key.access_key_id == id).ok_or(token::Error::Signature);
        let secret = &key.map_err(|error| unauthenticated(&error))?.secret_access_key;
        let results = clocks.iter().map(|clock| token::verify(token, secret, clock.unix_ms()).map(drop));
        let verified = results.reduce(Result::or).unwrap_or(Err(token::Error::Signature));
        verified.map_err(|error| unauthenticated(&error))
    }
}

fn unauthenticated(error: &token::Error) -> Status {
    Status::unauthenticated(error.to_string())
}
