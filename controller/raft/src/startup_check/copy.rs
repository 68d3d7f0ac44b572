//! Keeps a controller out of the cluster if its data is a copy of a running controller's (docs/design/agents.md).
//!
//! This precedes the first greeting, which would draw the original's traffic to the copy.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;

use berth_process::boot::COPY_MARKER;
use berth_process::own_address;
use berth_proto::peer::v1::GreetRequest;
use tracing::warn;

use crate::ControllerId;
use crate::consensus::Setup;
use crate::disk::sync_dir;
use crate::greeting::{GreetingReply, greet};
use crate::membership_file::MembershipFile;
use crate::peers::Peers;
use crate::start_error::StartError;

enum Evidence {
    /// A controller with this one's id responds.
    SameId,
    /// No controller has left its place. The original may have another id by now, or this one may be unreadable.
    NoVacancy,
}

/// Returns only at shutdown if this controller is a copy. `id` is 0 if the data is corrupt.
pub(super) async fn run(
    dir: &Path,
    (id, file): (ControllerId, &MembershipFile),
    setup: &Setup,
    peers: &Peers,
) -> Result<(), StartError> {
    // The mark keeps the copy from taking the original's place while that one reboots.
    let marker = dir.join(COPY_MARKER);
    if setup.cluster.recovery.is_some() {
        // A recovery skips the check, because the operator has chosen this data. Usually there is no mark to remove.
        let _ = std::fs::remove_file(&marker);
        return Ok(());
    }
    let evidence = if marker.exists() {
        Some(Evidence::SameId)
    } else {
        find_original(id, file, &setup.address, peers).await
    };
    refuse(dir, evidence, setup).await
}

/// Looks for this controller's id at the addresses that the others have named. The original of a machine that was moved by
/// its snapshot has not moved itself, and cannot know where its successor is. Outdated data is about to get a new id, after
/// which a copy could no longer be recognised, so all addresses are tried for it.
pub(super) async fn run_again(
    dir: &Path,
    (id, file): (ControllerId, &MembershipFile),
    heard: &[GreetingReply],
    is_outdated: bool,
    setup: &Setup,
    peers: &Peers,
) -> Result<(), StartError> {
    if file.controllers.is_empty() || setup.cluster.recovery.is_some() {
        return Ok(());
    }
    let is_news = |address: &String| file.controllers.iter().all(|known| known.address != *address);
    let named = heard.iter().flat_map(|reply| &reply.response.addresses);
    let addresses = named.filter(|address| **address != setup.address && (is_outdated || is_news(address)));
    let replies = greet(peers, &GreetRequest::default(), addresses.cloned().collect()).await;
    let is_taken = replies.iter().any(|reply| reply.response.controller_id == id.get());
    refuse(dir, is_taken.then_some(Evidence::SameId), setup).await
}

async fn refuse(dir: &Path, evidence: Option<Evidence>, setup: &Setup) -> Result<(), StartError> {
    let reason = match evidence {
        None => return Ok(()),
        Some(Evidence::SameId) => {
            if let Err(error) = File::create(dir.join(COPY_MARKER)).and_then(|_| sync_dir(dir)) {
                warn!(%error, "cannot mark this controller's data as a copy");
            }
            "this machine is a copy of another controller's; `berth status` has the cure"
        }
        Some(Evidence::NoVacancy) => {
            "another controller runs at this one's former address; to add this one, start it with an empty data directory"
        }
    };
    warn!(reason, "this controller does not join the cluster");
    setup.readiness.set_ready(false, reason);
    setup.shutdown.token().cancelled().await;
    Err(StartError::Stopping)
}

async fn find_original(
    id: ControllerId,
    file: &MembershipFile,
    address: &str,
    peers: &Peers,
) -> Option<Evidence> {
    let mut listed = BTreeSet::from_iter(file.controllers.iter().map(|it| it.address.clone()));
    let has_moved = match file.controllers.iter().find(|it| it.id == id.to_string()) {
        Some(own) => own.address != address,
        None => id.get() == 0 && !listed.is_empty() && !listed.contains(address),
    };
    // A copy that has no clear address of its own still advertises the original's.
    let is_elsewhere = own_address::of_endpoint(address).is_some_and(|it| !own_address::is_local(it));
    if !has_moved && !is_elsewhere {
        return None;
    }
    listed.retain(|it| is_elsewhere || it != address);
    let nameless = GreetRequest::default();
    let mut heard = greet(peers, &nameless, listed.clone()).await;
    let in_place = heard.iter().filter(|it| listed.contains(&it.address)).count();
    let named = heard.iter().flat_map(|it| &it.response.addresses);
    let further = named.filter(|it| *it != address && !listed.contains(*it)).cloned().collect();
    heard.extend(greet(peers, &nameless, further).await);
    if heard.iter().any(|it| it.response.controller_id == id.get()) {
        return Some(Evidence::SameId);
    }
    (has_moved && in_place == file.controllers.len()).then_some(Evidence::NoVacancy)
}
