//! `berth-controller fetch-backup DIRECTORY`, which `berth install --restore` runs on the first new host. It makes a data
//! directory from a backup of an installation, from which `--restore` starts.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use berth_backup::FileSystem;
use berth_backup::repository::{Content, Key, Point, Repository, is_damage};
use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_process::identity::{CONTROLLER_FILE, ClusterIdentity};
use berth_proto::peer::v1::StoreLogsRequest;
use berth_state::backup::view;
use berth_state::command::Envelope;
use berth_state::state::Installation;
use berth_types::backup::history::History;
use berth_types::backup::register::{Register, Testimony};
use berth_types::backup::{Command, Plan, SEAL_CONTEXT, Subject};
use berth_types::core::time::Timestamp;
use berth_validation::backup::{histories, recovery};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use prost::Message as _;
use serde::Deserialize;
use tokio::runtime::Handle;
use tokio_util::io::ReaderStream;
use tokio_util::sync::CancellationToken;

use super::installation::{AUDIT, BLOBS, STATE};
use super::vault::Secrets;
use super::{witness, written};
use crate::api::auth::SealingKey;
use crate::store::backups::{Access, Patience, Store};
use crate::store::blobs::Import;
use crate::store::logs::{Disk, Kind};

/// The first argument that makes the controller's binary run [`fetch`].
pub const COMMAND: &str = "fetch-backup";
const ORDER_BYTES: u64 = 1 << 20;
/// A backup that is dated further in the future than this had a wrong clock.
const CLOCK_SKEW: Duration = Duration::from_secs(3_600);
/// The backups that are tried before a damaged store is reported.
const ATTEMPTS: usize = 8;

/// What the installer sends on standard input.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Order {
    url: String,
    access: Access,
    passphrase: String,
    /// The installation that the operator's profile belongs to, if it exists.
    installation: Option<String>,
    /// Whether to leave the store to the original installation.
    is_drill: bool,
    /// The time as of which everything is restored, if it is not the present.
    at_ms: Option<i64>,
    /// The history that the operator has chosen.
    history: Option<String>,
}

/// The backup that was read.
struct Downloaded {
    key: Key,
    point: Point,
    /// `None` if the store records none, as up to version 0.6.
    history: Option<History>,
    /// Why a newer backup was not taken. Empty if there is none.
    damage: String,
}

/// Fills `directory`. Returns the installation's keys and the time of the backup, as JSON.
pub async fn fetch(input: impl Read, directory: &Path) -> io::Result<String> {
    // The parser's message could quote a secret.
    let order: Order = serde_json::from_reader(input.take(ORDER_BYTES))
        .map_err(|_| io::Error::other("the input is not valid"))?;
    // A wrong URL or key should not take minutes to fail.
    let testimony = witness::testimony(&Store::new(&order.url, &order.access, Patience::Brief)?)
        .await?
        .unwrap_or_default();
    let root = Store::new(&order.url, &order.access, Patience::Minutes)?;
    let now = Timestamp::from_unix_ms(Clock::system().unix_ms());
    let file_system = FileSystem::open(directory)?;
    let Downloaded { key, point, history, damage } =
        download(&root, (&order, testimony), directory, now).await?;
    let identity = ClusterIdentity::load(&directory.join(CONTROLLER_FILE)).map_err(io::Error::other)?;
    fs::remove_file(directory.join(CONTROLLER_FILE))?;
    if order.installation.is_some_and(|id| id != identity.cluster_id) {
        return Err(io::Error::other(
            "the backup is of another installation than the profile; name a new one with --profile",
        ));
    }
    let saved = fs::read(directory.join(STATE))?;
    let (header, state) = berth_process::backup::read(&saved).map_err(io::Error::other)?;
    let mut state = Installation::decode_snapshot(state).map_err(io::Error::other)?;
    if state.level() > berth_state::level::SUPPORTED {
        return Err(io::Error::other(format!("the backup needs Berth {} or later", header.version)));
    }

    // The store may have another address or another access key by now.
    let secrets =
        serde_json::to_string(&Secrets { access: order.access, passphrase: order.passphrase, key })?;
    let (view, entropy) = (Arc::new(state.clone()), Entropy::system());
    let sealing_key = SealingKey::of(&identity, move || Arc::clone(&view)).map_err(io::Error::other)?;
    let former =
        state.backup_plan().cloned().ok_or_else(|| io::Error::other("the saved state has no backup plan"))?;
    // The original of a drill goes on making backups. Any other can add none once its store is claimed.
    let present = if order.is_drill { now } else { now.plus(CLOCK_SKEW) };
    let until = order.at_ms.map_or(present, Timestamp::from_unix_ms).min(present);
    let plan = Plan {
        url: order.url.trim_end_matches('/').to_owned(),
        sealed: sealing_key.seal(SEAL_CONTEXT, &secrets, &entropy),
        enabled_at: (!order.is_drill).then_some(now),
        is_drill: order.is_drill,
        ..former
    };
    let history = history.unwrap_or_else(|| {
        // The saved state is older than its own backup, and than the last ones of the volumes.
        let saved = state.backup_history();
        let owner = point.owner.unwrap_or_else(|| saved.owner());
        saved.including(owner)
    });
    let history = history.descendant(entropy.u64(), until.max(Timestamp::from_unix_ms(point.at_ms)));
    let owner = history.owner();
    for command in recovery::rebuild(&state, plan).into_iter().chain([Command::Inherit(history).into()]) {
        let applied =
            state.apply(state.revision() + 1, &Envelope { command, issued_at: now, traceparent: None });
        applied.reply.map_err(|rejection| io::Error::other(rejection.to_string()))?;
    }
    let state = state.encode_snapshot();
    fs::write(directory.join(STATE), [berth_process::backup::head(header, &state), state].concat())?;
    file_system.sync()?;
    if !order.is_drill {
        // The histories stay as they are until the new installation runs, so that an interrupted rebuild can be repeated.
        let register = witness::register(&root).await?.unwrap_or_default();
        witness::write(&root, &Register { cluster_id: identity.cluster_id.clone(), owner, ..register })
            .await?;
    }
    let fetched = serde_json::json!({
        "keys": identity, "takenAtMs": point.at_ms, "lacks": point.lacks, "damage": damage, "knowsHistories": true,
    });
    Ok(fetched.to_string())
}

async fn download(
    root: &Store,
    (order, testimony): (&Order, Testimony),
    directory: &Path,
    now: Timestamp,
) -> io::Result<Downloaded> {
    let (passphrase, at_ms) = (order.passphrase.clone(), order.at_ms);
    let wanted = order.history.clone();
    let (audit, writer) = Disk::open_as(Kind::Audit, directory, u64::MAX >> 8).map_err(io::Error::other)?;
    let (done, directory, runtime) = (CancellationToken::new(), directory.to_owned(), Handle::current());
    let (store, guard) = (
        root.below(&view::repository(&Installation::default(), &Subject::Installation)),
        done.clone().drop_guard(),
    );
    let read = store.blocking(move |server| {
        let (_guard, none) =
            (guard, || io::Error::other("the store has no backup of an installation at this URL"));
        let key = Key::unlock(server, &passphrase)?.ok_or_else(none)?;
        let repository = Repository::open(server, &key)?.ok_or_else(none)?;
        let mut points = repository.points()?;
        let first =
            points.first().map(|point| Timestamp::from_unix_ms(point.at_ms).to_message()).ok_or_else(none)?;
        points.retain(|point| at_ms.is_none_or(|at_ms| point.at_ms <= at_ms));
        let backups = Vec::from_iter(points.iter().map(written));
        let history = histories::choose_for_rebuild(&testimony, &backups, wanted.as_deref(), now);
        let history = history.map_err(io::Error::other)?.cloned();
        if let Some(history) = &history {
            points.retain(|point| history.has(point.owner, Timestamp::from_unix_ms(point.at_ms)));
        }
        let owner = history.is_none().then_some(testimony.register.owner);
        points.sort_by_key(|point| preference(point, owner, now));
        let mut damage = String::new();
        for point in points.into_iter().rev().take(ATTEMPTS) {
            match repository
                .read(&point, &mut |path, content| place(path, content, (&directory, &audit), &runtime))
            {
                Ok(()) => return Ok(Downloaded { key, point, history, damage }),
                Err(error) if !is_damage(&error) => return Err(error),
                Err(error) if damage.is_empty() => {
                    let time = Timestamp::from_unix_ms(point.at_ms).to_message();
                    damage = format!("the backup from {time} is damaged: {error}");
                }
                Err(_) => {}
            }
        }
        Err(io::Error::other(if damage.is_empty() {
            format!("the oldest backup of the installation is from {first}")
        } else {
            format!("{damage}. No earlier one that was tried is whole; --at chooses an older one")
        }))
    });
    tokio::join!(read, writer.run(done, Entropy::system())).0
}

/// Orders backups from the last choice to the first. In a store that records no history, a copy that has lost the store to
/// `owner` may have written newer ones.
fn preference(point: &Point, owner: Option<u64>, now: Timestamp) -> (bool, bool, i64) {
    (point.at_ms <= now.plus(CLOCK_SKEW).unix_ms(), owner.is_some() && point.owner == owner, point.at_ms)
}

fn place(
    path: &Path,
    content: Content<'_>,
    (directory, audit): (&Path, &Disk),
    runtime: &Handle,
) -> io::Result<()> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    if path.starts_with(AUDIT) {
        let (mut bytes, mut requests) = (Vec::new(), Vec::<StoreLogsRequest>::new());
        content(&mut bytes)?;
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            let next = StoreLogsRequest::decode_length_delimited(&mut rest)?;
            match requests.iter_mut().find(|earlier| earlier.stream == next.stream) {
                Some(earlier) => earlier.events.extend(next.events),
                None => requests.push(next),
            }
        }
        let stored = stream::iter(requests).map(Ok).try_for_each(|request| audit.store(request));
        runtime.block_on(stored).map_err(io::Error::other)
    } else if path.starts_with(BLOBS) {
        let (draft, digest) = (directory.join("blob.tmp"), name.parse().map_err(io::Error::other)?);
        content(&mut File::create(&draft)?)?;
        let body =
            ReaderStream::with_capacity(tokio::fs::File::from_std(File::open(&draft)?), 1 << 20).boxed();
        runtime.block_on(Import::new(directory).put(&digest, body)).map_err(io::Error::other)?;
        fs::remove_file(draft)
    } else if name == STATE || name == CONTROLLER_FILE {
        content(&mut File::create(directory.join(&*name))?)
    } else {
        Ok(())
    }
}
