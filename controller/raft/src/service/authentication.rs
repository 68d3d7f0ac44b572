//! Verifies that a request is signed with the controllers' key, and is meant for this controller.

use berth_process::clock::Clock;
use berth_process::token;
use tonic::{Request, Status};

use super::{PeerService, TARGET_ID_KEY, not_proposed};

// === impl PeerService ===

impl PeerService {
    /// Authenticates a peer's request, checks that it is intended for this controller, and returns its message.
    pub(super) fn verify<T>(&self, request: Request<T>) -> Result<T, Status> {
        self.verify_at(request, &[self.consensus.clock()])
    }

    /// Checks a request like [`Self::verify`], but accepts a token that is valid at the time of any one of `clocks`.
    pub(super) fn verify_at<T>(&self, request: Request<T>, clocks: &[&Clock]) -> Result<T, Status> {
        self.authenticate(&request, clocks)?;
        if let Some(meant) = request.metadata().get(TARGET_ID_KEY)
            && meant.as_bytes() != self.consensus.id().to_string().as_bytes()
        {
            return Err(not_proposed(Status::failed_precondition(
                "the request is for a different controller",
            )));
        }
        Ok(request.into_inner())
    }

    /// Checks a request like `verify`, and also requires this controller to be a leader with a quorum. The quorum is
    /// required so that a follower drops its agent sessions even if its leader is on the same minority side of a
    /// partition.
    pub(super) fn verify_as_leader<T>(&self, request: Request<T>) -> Result<T, Status> {
        let (message, leads) = (self.verify(request)?, self.consensus.leadership().borrow().is_leader);
        leads
            .then_some(message)
            .ok_or_else(|| Status::unavailable("this controller is not a leader with a quorum"))
    }

    /// Checks the request's token, which must be valid at the time of at least one of `clocks`.
    fn authenticate<T>(&self, request: &Request<T>, clocks: &[&Clock]) -> Result<(), Status> {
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
