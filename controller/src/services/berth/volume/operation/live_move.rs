//! Copies the volumes of a move while their tasks run, stops the tasks, and copies the last changes.

use berth_backup::transfer::READY;
use berth_planners::ecs::disruption::{self, Subject};
use berth_proto::agent::v1::volume_access::Action;
use berth_state::volume::view;
use berth_types::core::id::InstanceId;
use berth_types::volume::{Progress, Step};
use futures::future::try_join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::{Bytes, Failure, HEARTBEAT, Job, STOP_TIMEOUT, line, no_input};

// === impl Job ===

impl Job {
    /// Leaves the volumes unverified that have no data, are inside another one, or whose storage both hosts share.
    pub(super) async fn copy_live(&self, from: InstanceId) -> Result<(), Failure> {
        let (to, stopped) = (self.operation.to, CancellationToken::new());
        let (mut volumes, mut outputs, mut total_bytes) = (Vec::new(), Vec::new(), 0_u64);
        for volume in self.unverified() {
            if self.is_enclosed(&volume) {
                continue;
            }
            let probe = |host| self.call(host, &volume, Action::Probe, no_input());
            let (source, target) = futures::try_join!(probe(from), probe(to))?;
            let separate =
                source.split_once(' ').filter(|(storage, _)| target.split(' ').next() != Some(storage));
            let Some((_, size)) = separate else { continue };
            total_bytes = total_bytes.saturating_add(size.parse().unwrap_or(0));
            let signal =
                stream::once(stopped.clone().cancelled_owned()).map(|()| Ok(vec![0])).chain(no_input());
            let sent = self.count(self.open(from, &volume, Action::Send, signal.boxed()));
            outputs.push(self.open(to, &volume, Action::Receive, sent));
            volumes.push(volume);
        }
        *self.progress.lock() = Progress { copied_bytes: 0, total_bytes };
        try_join_all(outputs.iter_mut().map(await_ready)).await?;
        self.stop_when_permitted().await?;
        self.await_stop().await?;
        try_join_all(volumes.iter().map(|volume| self.call(from, volume, Action::CheckIdle, no_input())))
            .await?;
        stopped.cancel();
        let checksums = try_join_all(outputs.into_iter().map(line)).await?;
        for (volume, checksum) in volumes.into_iter().zip(checksums) {
            self.record_for(&[volume], Step::Verify(checksum)).await?;
        }
        Ok(())
    }

    /// Stops the volumes' tasks once the other members of their service groups are healthy.
    async fn stop_when_permitted(&self) -> Result<(), Failure> {
        let deadline = Instant::now() + STOP_TIMEOUT;
        loop {
            let view = self.view();
            let users: Vec<_> = self
                .volumes(&view)
                .flat_map(|volume| view::users(&view, volume))
                .map(|(task, _)| task.id)
                .collect();
            let result = match disruption::permit(&view, Subject::Tasks(&users), self.shared.now()) {
                Ok(permit) => self.propose(permit.guard(self.command(&self.volumes, Step::Stop))).await,
                Err(reason) => {
                    Err(Failure::Permanent(format!("The volume's tasks cannot stop, because {reason}.")))
                }
            };
            if result.is_ok() || Instant::now() >= deadline {
                return result;
            }
            sleep(HEARTBEAT).await;
        }
    }
}

async fn await_ready(output: &mut Bytes) -> Result<(), Failure> {
    let mut printed = Vec::new();
    while printed != READY.as_bytes() {
        let more = output.try_next().await?.filter(|more| printed.len() + more.len() <= READY.len());
        printed.extend(
            more.ok_or_else(|| Failure::Permanent("The target did not confirm the copy.".to_owned()))?,
        );
    }
    Ok(())
}
