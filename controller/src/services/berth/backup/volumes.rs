//! Backs up a group of volumes of one host, with one pause for all of them.

use std::sync::Arc;

use berth_backup::protocol::{Job, Method, Request, Summary};
use berth_backup::repository::{Chunking, Point};
use berth_proto::agent::v1 as agent;
use berth_proto::agent::v1::conduit_target::Target;
use berth_proto::agent::v1::volume_access::Action;
use berth_state::backup::view::Entry;
use berth_state::state::State;
use berth_types::core::id::InstanceId;
use berth_types::volume::{Volume, label};
use futures::future::try_join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::sync::oneshot;
use tokio::time::{Duration, Instant};

use super::relay::{Relay, out_of_turn};
use super::vault::Vault;
use crate::api::handlers::Shared;
use crate::services::berth::volume::access;
use crate::services::berth::volume::access::Failure;

/// How long a dump command may print nothing.
const DUMP_TIMEOUT: Duration = Duration::from_secs(3_600);

/// A volume that is to be backed up.
pub(super) struct Member {
    volume: Volume,
    host: InstanceId,
    vault: Vault,
    latest: Option<String>,
    /// The request that runs its dump command.
    dump: Option<agent::OpenConduit>,
}

/// Returns the recorded backups, in the order of `members`. It records none unless all have been saved.
pub(super) async fn back_up(shared: &Arc<Shared>, members: &[Member]) -> Result<Vec<Point>, Failure> {
    let recorded = Box::pin(save_and_record(shared, members)).await;
    for member in members.iter().filter(|_| recorded.is_err()) {
        member.vault.discard_unfinished().await;
    }
    recorded
}

async fn save_and_record(shared: &Arc<Shared>, members: &[Member]) -> Result<Vec<Point>, Failure> {
    let copied: Vec<&Member> = members.iter().filter(|member| member.dump.is_none()).collect();
    let (mut copies, mut saved) = (Box::pin(copy_files(shared, &copied)).await?.into_iter(), Vec::new());
    for member in members {
        match &member.dump {
            Some(command) => saved.push(Box::pin(member.save_dump(shared, command)).await?),
            None => saved.extend(copies.next()),
        }
    }
    let mut recorded = Vec::new();
    for (member, point) in members.iter().zip(saved) {
        recorded.push(member.vault.record(shared, point, member.latest.clone()).await?);
    }
    Ok(recorded)
}

async fn copy_files(shared: &Arc<Shared>, members: &[&Member]) -> Result<Vec<Point>, Failure> {
    let Some((first, others)) = members.split_first() else { return Ok(Vec::new()) };
    let mut relays = Vec::new();
    for member in members {
        let parent = member.vault.prepare(shared, Chunking::Fixed, member.latest.clone()).await?;
        relays.push(member.start(shared, &Job::Files { parent })?);
    }
    try_join_all(relays.iter_mut().map(|relay| expect(relay, Request::Pause))).await?;

    let others = others.iter().map(|member| access::message(&member.volume)).collect();
    let request = agent::VolumeAccess { others, ..access::request(&first.volume, Action::Pause) };
    let (resume, resumed) = oneshot::channel::<()>();
    let input = stream::once(resumed).filter_map(|_| async { None }).boxed();
    let (at_ms, started) = (shared.now().unix_ms(), Instant::now());
    let mut pause = access::open_request(shared, first.host, request, input);
    let has_writers = pause.try_next().await?.is_some_and(|count| count != b"0");
    try_join_all(relays.iter_mut().map(|relay| expect(relay, Request::Resume))).await?;
    drop(resume);
    while pause.try_next().await?.is_some() {}
    let pause_ms = if has_writers { started.elapsed().as_millis() as u64 } else { 0 };

    let together: Vec<String> = members.iter().map(|member| member.volume.name.clone()).collect();
    let point = |summary: Summary| {
        let method = match summary.method {
            _ if !has_writers => Method::Stopped,
            Method::Reflink => Method::Reflink,
            _ => Method::Pause,
        };
        Point {
            at_ms,
            summary: Summary { method, ..summary },
            pause_ms,
            together: together.clone(),
            ..Point::default()
        }
    };
    Ok(try_join_all(relays.iter_mut().map(finish)).await?.into_iter().map(point).collect())
}

/// Waits for a request. The host goes on only when the relay is used again.
async fn expect(relay: &mut Relay, request: Request) -> Result<(), Failure> {
    if relay.next(&drop).await? == Some(request) { relay.respond(None) } else { Err(out_of_turn()) }
}

async fn finish(relay: &mut Relay) -> Result<Summary, Failure> {
    let Some(Request::Done(summary)) = relay.next(&drop).await? else { return Err(out_of_turn()) };
    relay.respond(None)?;
    relay.next(&drop).await?.map_or(Ok(summary), |_| Err(out_of_turn()))
}

// === impl Member ===

impl Member {
    pub(super) fn of(shared: &Shared, entry: &Entry<'_>) -> Result<Self, Failure> {
        let failed = |why: &str| Failure::Permanent(why.to_owned());
        let (region, volume) =
            entry.volume.filter(|_| entry.has_data()).ok_or_else(|| failed("it holds no data yet"))?;
        if entry.is_held() {
            return Err(failed("it was rolled back, so its backups are paused; `berth status` has the cure"));
        }
        let host = berth_validation::volume::connected_host(volume, region)
            .map_err(|_| failed("its host is not connected"))?;
        if !berth_state::volume::view::can_back_up(region, host) {
            return Err(failed("the agent of its host cannot make backups; upgrade it"));
        }
        let (vault, latest) =
            (Vault::open(shared, &entry.subject)?, entry.status.latest.as_ref().map(|it| it.id.clone()));
        Ok(Self { volume: volume.clone(), host, vault, latest, dump: dump_command(region, volume) })
    }

    fn start(&self, shared: &Arc<Shared>, job: &Job) -> Result<Relay, Failure> {
        Relay::start(&self.vault, job, |input| {
            access::open(shared, self.host, &self.volume, Action::BackUp, input)
        })
    }

    async fn save_dump(&self, shared: &Arc<Shared>, command: &agent::OpenConduit) -> Result<Point, Failure> {
        self.vault.prepare(shared, Chunking::Content, None).await?;
        let (mut relay, at_ms) = (self.start(shared, &Job::Dump)?, shared.now().unix_ms());
        let subject = (berth_types::backup::DUMP_COMMAND.to_owned(), DUMP_TIMEOUT);
        let mut output =
            access::open_stream(shared, self.host, command.clone(), subject, stream::empty().boxed())
                .ready_chunks(64);
        loop {
            if relay.next(&drop).await? != Some(Request::Dump) {
                return Err(out_of_turn());
            }
            let Some(parts) = crate::background::without_timeout(output.next()).await else { break };
            relay.respond(Some(parts.into_iter().collect::<Result<Vec<_>, _>>()?.concat().into()))?;
        }
        relay.respond(None)?;
        Ok(Point {
            at_ms,
            summary: Summary { method: Method::Dump, ..finish(&mut relay).await? },
            ..Point::default()
        })
    }
}

fn dump_command(region: &State, volume: &Volume) -> Option<agent::OpenConduit> {
    berth_state::volume::view::users(region, volume).filter(|(task, _)| task.is_running()).find_map(
        |(task, _)| {
            let (container, line) =
                label::dump_command(&region.task_definition(&task.definition)?.definition, &volume.source)?;
            let command = agent::Command {
                arguments: ["sh", "-c", line].map(str::to_owned).into(),
                ..Default::default()
            };
            let target = Some(agent::ConduitTarget { target: Some(Target::Command(command)) });
            Some(agent::OpenConduit {
                task_id: task.id.to_string(),
                container: container.to_owned(),
                target,
                ..Default::default()
            })
        },
    )
}
