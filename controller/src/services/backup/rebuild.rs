//! `berth-controller fetch-backup DIRECTORY`, which `berth install --restore` runs on the first new host. It makes a data
//! directory from the newest backup of an installation, from which `--restore` starts.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use berth_backup::repository::{Content, Key, Point, Repository};
use berth_model::backup::validate::recovery;
use berth_model::backup::{Plan, SEAL_CONTEXT, Subject, view};
use berth_model::command::Envelope;
use berth_model::core::time::Timestamp;
use berth_model::state::Installation;
use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_process::identity::{CONTROLLER_FILE, ClusterIdentity};
use berth_proto::peer::v1::StoreLogsRequest;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use prost::Message as _;
use serde::Deserialize;
use tokio::runtime::Handle;
use tokio_util::io::ReaderStream;
use tokio_util::sync::CancellationToken;

use super::installation::{AUDIT, BLOBS, STATE};
use super::vault::{self, Secrets};
use crate::api::auth::SealingKey;
use crate::store::backups::{Access, Store};
use crate::store::blobs::Import;
use crate::store::logs::{Disk, Kind};

/// The first argument that makes the controller's binary run [`fetch`].
pub const COMMAND: &str = "fetch-backup";
const ORDER_BYTES: u64 = 1 << 20;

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
}

/// Fills `directory`. Returns the installation's keys and the time of the backup, as JSON.
pub async fn fetch(input: impl Read, directory: &Path) -> io::Result<String> {
    // The parser's message could quote a secret.
    let order: Order = serde_json::from_reader(input.take(ORDER_BYTES))
        .map_err(|_| io::Error::other("the input is not valid"))?;
    let (root, now) =
        (Store::new(&order.url, &order.access)?, Timestamp::from_unix_ms(Clock::system().unix_ms()));
    let (key, point) = download(&root, order.passphrase.clone(), directory, now).await?;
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
    if state.level() > berth_model::level::SUPPORTED {
        return Err(io::Error::other(format!("the backup needs Berth {} or later", header.version)));
    }

    // The store may have another address or another access key by now.
    let secrets =
        serde_json::to_string(&Secrets { access: order.access, passphrase: order.passphrase, key })?;
    let (view, entropy) = (Arc::new(state.clone()), Entropy::system());
    let sealing_key = SealingKey::of(&identity, move || Arc::clone(&view)).map_err(io::Error::other)?;
    let plan = Plan {
        url: order.url.trim_end_matches('/').to_owned(),
        sealed: sealing_key.seal(SEAL_CONTEXT, &secrets, &entropy),
        owner: entropy.u64(),
        enabled_at: (!order.is_drill).then_some(now),
        ..state
            .backup_plan()
            .cloned()
            .ok_or_else(|| io::Error::other("the saved state has no backup plan"))?
    };
    for command in recovery::rebuild(&state, plan.clone()) {
        let applied =
            state.apply(state.revision() + 1, &Envelope { command, issued_at: now, traceparent: None });
        applied.reply.map_err(|rejection| io::Error::other(rejection.to_string()))?;
    }
    let state = state.encode_snapshot();
    fs::write(directory.join(STATE), [berth_process::backup::head(header, &state), state].concat())?;
    rustix::fs::syncfs(File::open(directory)?)?;
    if !order.is_drill {
        vault::claim(&root, &identity.cluster_id, &plan).await?;
    }
    Ok(serde_json::json!({ "keys": identity, "takenAtMs": point.at_ms, "lacks": point.lacks }).to_string())
}

async fn download(
    root: &Store,
    passphrase: String,
    directory: &Path,
    now: Timestamp,
) -> io::Result<(Key, Point)> {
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
        // A backup that a wrong clock dated in the future is the last choice.
        let newest = |point: &Point| (point.at_ms <= now.unix_ms() + 3_600_000, point.at_ms);
        let point = repository.points()?.into_iter().max_by_key(newest).ok_or_else(none)?;
        repository.read(&point, &mut |path, content| place(path, content, (&directory, &audit), &runtime))?;
        Ok((key, point))
    });
    tokio::join!(read, writer.run(done, Entropy::system())).0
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
