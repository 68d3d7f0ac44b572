//! Finds out whether a container that has crashed soon after its start has left its persistent volumes unchanged. The
//! controllers can then roll its version back, because it has not migrated the data.

use std::sync::Arc;

use berth_types::volume::{Claim, Source};
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, stream};
use tokio::time::timeout;

use super::{Operator, Outcome};
use crate::limits::{CREATE_TIMEOUT, EARLY_CRASH, VOLUME_CHANGES_TIMEOUT};
use crate::task::Task;
use crate::volume::tool::UNCHANGED;
use crate::volume::toolbox::{IfMissing, Toolbox};

// === impl Operator ===

impl Operator {
    /// Adds the answer to the exit that `crash` ends with. The exit is reported only then, so that the controllers never
    /// judge the version without it.
    pub(crate) fn with_volume_check(
        self: &Arc<Self>,
        task: &Task,
        index: usize,
        crash: BoxFuture<'static, Outcome>,
    ) -> BoxFuture<'static, Outcome> {
        let sources = written_sources(task);
        let launched_at_ms = task.containers().get(index).and_then(|container| container.launched_at_ms);
        let is_early = |at_ms: &i64| {
            u128::try_from(self.clock.unix_ms() - at_ms).is_ok_and(|age_ms| age_ms <= EARLY_CRASH.as_millis())
        };
        let Some(since_ms) = launched_at_ms.filter(is_early) else { return crash };
        if sources.is_empty() || self.runtime.is_simulated() {
            return crash;
        }

        let operator = Arc::clone(self);
        async move {
            let mut outcome = crash.await;
            if let Outcome::Ended { exit, .. } = &mut outcome {
                let unchanged = stream::iter(&sources).then(|source| operator.is_unchanged(source, since_ms));
                exit.left_volumes_unchanged = unchanged.all(std::future::ready).boxed().await;
            }
            outcome
        }
        .boxed()
    }

    /// Returns false also if the volume cannot be read, or not in time.
    async fn is_unchanged(&self, source: &Source, since_ms: i64) -> bool {
        let runtime = &*self.runtime;
        let start = Box::pin(Toolbox::start(runtime, &self.pauses, source, IfMissing::Fail, None));
        let Ok(Ok(toolbox)) = timeout(CREATE_TIMEOUT, start).await else { return false };

        let input = stream::iter([Ok(since_ms.to_string().into())]).boxed();
        let printed = timeout(VOLUME_CHANGES_TIMEOUT, toolbox.run(runtime, ("changes", ""), input)).await;
        let _ = timeout(CREATE_TIMEOUT, toolbox.remove(runtime)).await;
        printed.is_ok_and(|printed| printed.is_ok_and(|text| text == UNCHANGED))
    }
}

fn written_sources(task: &Task) -> Vec<Source> {
    let desired = task.desired();
    let is_written = |source: &Source| {
        // A task without a claim of its own mounts a part of the volume.
        Claim::of(&desired.definition.message, "", source).is_none_or(|claim| claim.is_writable)
    };
    desired.volumes.iter().filter_map(Source::from_message).filter(is_written).collect()
}
