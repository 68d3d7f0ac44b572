//! The copies of what controllers store outside Raft: whether a controller may go, and what has no copy left.

use std::time::Duration;

use berth_proto::admin::v1 as pb;
use berth_proto::convention::phrase;
use berth_raft::unavailable::Unavailable;
use berth_state::blob::view::names;
use berth_types::core::error::ApiError;
use tokio::time::{Instant, sleep};

use crate::api::error::Error;
use crate::api::handlers::Shared;
use crate::limits::LOST_NAMES;
use crate::store::copies::{AUDIT, BLOBS, LOGS};

/// How long a removal waits for copies. A small cluster needs no more, so a script can remove a controller right after
/// it has added one.
const COPY_WAIT: Duration = Duration::from_secs(4);
const COPY_POLL: Duration = Duration::from_millis(250);

/// Rejects the removal of a running controller that may have the only copy of something.
pub(super) async fn check_removal(shared: &Shared, id: u64) -> Result<(), Error> {
    let (parts, deadline) = (&shared.parts, Instant::now() + COPY_WAIT);
    let rejection = |problem: String| {
        let advice =
            format!("Wait until `berth controller list` shows that no controller {}.", phrase::STILL_COPYING);
        Err(ApiError::client(format!("Controller {id:016x} {problem}. {advice}")).into())
    };
    while let Some(store) = uncopied(&parts.membership.controllers().await?, id, parts.blobs.has_bucket()) {
        if Instant::now() >= deadline {
            return rejection(format!("has data that is not copied yet: {store}"));
        }
        sleep(COPY_POLL).await;
    }
    // The local state of a new controller may not name all blobs yet.
    match parts.blobs.count_only_on(id, shared.installation().await?).await {
        0 => Ok(()),
        count => rejection(format!("has the only reachable copy of {count} blobs of images or S3 objects")),
    }
}

pub(super) async fn lost_content(shared: &Shared) -> Result<pb::ListLostContentResponse, Error> {
    let view = shared.installation().await?;
    let lost = shared.parts.blobs.lost(view.clone()).await.map_err(|error| Unavailable(error.to_string()))?;
    let mut names = berth_process::compute::run(move || names(&view, &lost)).await;
    let omitted = u32::try_from(names.len().saturating_sub(LOST_NAMES)).unwrap_or(u32::MAX);
    names.truncate(LOST_NAMES);
    Ok(pb::ListLostContentResponse { names, omitted })
}

/// Returns a store that would have no complete copy without the controller `id`. Waiting does not help if that
/// controller is down.
fn uncopied(controllers: &[pb::Controller], id: u64, has_bucket: bool) -> Option<&'static str> {
    let running = controllers.iter().filter(|one| one.reachable && one.voter);
    let (leaving, staying): (Vec<_>, Vec<_>) =
        running.partition(|one| u64::from_str_radix(&one.controller_id, 16) == Ok(id));
    let is_copying = |one: &pb::Controller, store: &str| one.copying.iter().any(|it| it == store);
    if is_copying(leaving.first()?, BLOBS) && has_bucket {
        return Some(BLOBS);
    }
    [LOGS, AUDIT]
        .into_iter()
        .find(|store| !staying.is_empty() && staying.iter().all(|one| is_copying(one, store)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_running_controller_stays_until_its_data_is_elsewhere() {
        let one = |id: &str, reachable, copying: &[&str]| pb::Controller {
            controller_id: id.to_owned(),
            voter: true,
            reachable,
            copying: copying.iter().map(ToString::to_string).collect(),
            ..Default::default()
        };
        let all = [one("1", true, &[]), one("2", true, &[BLOBS, AUDIT]), one("3", false, &[])];
        assert_eq!([1, 2, 3].map(|id| uncopied(&all, id, false)), [Some(AUDIT), None, None]);
        assert_eq!(uncopied(&all, 2, true), Some(BLOBS), "it has not moved its blobs to the bucket");
    }
}
