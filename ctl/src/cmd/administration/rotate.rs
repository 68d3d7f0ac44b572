//! `berth rotate`: replaces keys in `controller.json`.
//!
//! The CLI generates the new keys, and copies them to the controllers over SSH. They never pass through the
//! cluster, because anyone with the old keys could read them there. Every step can be repeated.

use std::path::PathBuf;

use berth_process::entropy::Entropy;
use berth_process::identity::{CONTROLLER_FILE, ClusterIdentity, KeyKind};
use berth_proto::host::v1::{DescribeKeyRotationRequest, KeyRotation, StartKeyRotationRequest};
use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand};

use crate::cmd::setup::install::cluster::Selected;
use crate::context::Context;
use crate::failure::{Exit, Failure, OrUsage as _};
use crate::time::{date_time, unix_ms};
use crate::view;

mod distribute;

const ALL: &str = "all";
const DISTRIBUTE: &str = "Run `berth rotate distribute`, which installs controller.json on every controller";

/// Rotate the CA and the keys in controller.json
#[derive(Debug, Subcommand)]
pub(crate) enum Rotate {
    /// Step 1: add new keys to controller.json
    #[command(after_help = "\
If controller.json has leaked, rotate `all`.

Example:
  berth rotate prepare ca sealing-key
  berth rotate distribute
  berth rotate start
  berth rotate finish
  berth rotate distribute")]
    Prepare {
        /// The keys to replace
        #[arg(required = true, value_name = "KEY", value_parser = key_names())]
        keys: Vec<String>,
        #[command(flatten)]
        directory: Directory,
    },
    /// After steps 1 and 3: copy the keys to the hosts over SSH, one at a time
    Distribute(distribute::Distribute),
    /// Step 2: switch to the new keys; the old ones are still accepted
    Start(Directory),
    /// Step 3: remove the old keys from controller.json
    Finish {
        #[command(flatten)]
        directory: Directory,
        /// Do not wait for temporary credentials of the old sealing key to expire; they stop working
        #[arg(long)]
        end_sessions: bool,
        /// Finish even if old keys are in use or a controller does not respond
        #[arg(long)]
        force: bool,
    },
    /// Discard prepared keys that are not in use yet
    Cancel(Directory),
    /// Show each controller's keys and the next step
    Status,
}

#[derive(Debug, Args)]
pub(crate) struct Directory {
    /// The directory that `berth init` wrote [default: ~/.config/berth or $BERTH_HOME, or else that of the profile]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

// === impl Rotate ===

impl Rotate {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        match self {
            Self::Prepare { keys, directory } => prepare(&keys, &directory, context)?,
            Self::Distribute(distribute) => Box::pin(distribute.run(context)).await?,
            Self::Start(directory) => start(&directory, context).await?,
            Self::Finish { directory, end_sessions, force } => {
                let rotation = describe(context).await?;
                let now_unix_ms = if end_sessions { i64::MAX } else { context.now_unix_ms() };
                directory.update(context, |identity| finish(identity, &rotation, now_unix_ms, force))?;
                context.output.note(&format!("{DISTRIBUTE}. Each rejects the old keys from its restart on."));
            }
            Self::Cancel(directory) => {
                let generation = describe(context).await?.generation;
                directory.update(context, |identity| cancel(identity, generation))?;
                context.output.note("controller.json has no prepared keys now. `berth rotate distribute` replaces the copies that do.");
            }
            Self::Status => show(&describe(context).await?, context)?,
        }
        Ok(Exit::Success)
    }
}

// === impl Directory ===

impl Directory {
    fn path(&self, context: &Context) -> Result<PathBuf, Failure> {
        let path = self.dir.clone().unwrap_or_else(|| context.home.clone());
        if path.join(CONTROLLER_FILE).exists() {
            return Ok(path);
        }
        if self.dir.is_none()
            && let Some(keys) = Selected::load(context)?.keys
        {
            return Ok(keys);
        }
        Err(Failure::usage(format!("there is no {CONTROLLER_FILE} in {}", path.display()))
            .hint("pass --dir with the directory that `berth init` wrote"))
    }

    fn update(
        &self,
        context: &Context,
        change: impl FnOnce(ClusterIdentity) -> Result<ClusterIdentity, Failure>,
    ) -> Result<ClusterIdentity, Failure> {
        ClusterIdentity::update(&self.path(context)?, change)
            .or_usage(|| "updating the identity files".to_owned())?
    }
}

fn key_names() -> PossibleValuesParser {
    PossibleValuesParser::new(KeyKind::ALL.map(KeyKind::name).into_iter().chain([ALL]))
}

fn names(kinds: &[KeyKind]) -> String {
    kinds.iter().map(|kind| kind.name()).collect::<Vec<_>>().join(", ")
}

async fn describe(context: &Context) -> Result<KeyRotation, Failure> {
    context.connect()?.client.call(DescribeKeyRotationRequest {}).await
}

fn prepare(keys: &[String], directory: &Directory, context: &Context) -> Result<(), Failure> {
    let is_named = |kind: &KeyKind| keys.iter().any(|key| key == ALL || key == kind.name());
    let kinds: Vec<KeyKind> = KeyKind::ALL.into_iter().filter(is_named).collect();
    let identity = directory.update(context, |identity| match identity.rotating() {
        rotating if rotating.is_empty() => {
            identity.prepare(&kinds, &Entropy::system()).or_usage(|| "creating the keys".to_owned())
        }
        rotating if rotating == kinds => Ok(identity),
        rotating => Err(Failure::usage(format!("a rotation of {} is not finished", names(&rotating)))
            .hint("finish or cancel it first")),
    })?;
    let fingerprint = identity.prepared().map(ClusterIdentity::fingerprint).unwrap_or_default();
    let ca = if kinds.contains(&KeyKind::Ca) { " Give the new ca.pem to your API clients." } else { "" };
    context.output.document(
        &serde_json::json!({ "fingerprint": fingerprint }),
        || vec![fingerprint.clone()],
        || {
            format!(
                "Prepared new keys {fingerprint}: {}.\n{DISTRIBUTE}.{ca}\nThen run `berth rotate start`.",
                names(&kinds)
            )
        },
    )
}

async fn start(directory: &Directory, context: &Context) -> Result<(), Failure> {
    let identity = ClusterIdentity::load(&directory.path(context)?.join(CONTROLLER_FILE));
    let identity = identity.or_usage(|| "reading the identity".to_owned())?;
    let next = identity.prepared();
    let next =
        next.ok_or_else(|| Failure::usage("no keys are prepared").hint("run `berth rotate prepare` first"))?;
    let rotation =
        context.connect()?.client.call(StartKeyRotationRequest { fingerprint: next.fingerprint() }).await?;
    directory.update(context, |mut identity| {
        identity.next.iter_mut().for_each(|next| next.is_started = true);
        Ok(identity)
    })?;
    if identity.rotating().iter().any(|kind| matches!(kind, KeyKind::Agent | KeyKind::Proxy | KeyKind::Admin))
    {
        context.output.note(
            "agent.json, proxy.json and admin.json now have the new keys. Replace the copies of admin.json. If hosts \
             use the shared keys, run `berth rotate distribute`.",
        );
    }
    show(&rotation, context)
}

/// Returns the controller identity without its prepared keys. `generation` is that of the cluster's keys.
fn cancel(identity: ClusterIdentity, generation: u32) -> Result<ClusterIdentity, Failure> {
    // A restored cluster has forgotten the start, but newer backups can be read only with these keys.
    let was_started = identity.next.as_ref().is_some_and(|next| next.is_started);
    if was_started || identity.prepared().is_some_and(|next| next.history.generation <= generation) {
        return Err(Failure::rejected("the new keys are in use").hint("finish the rotation instead"));
    }
    Ok(ClusterIdentity { next: None, ..identity })
}

/// Returns the controller identity without its old keys. Fails if the old keys are still needed, unless `force` is set.
fn finish(
    identity: ClusterIdentity,
    rotation: &KeyRotation,
    now_unix_ms: i64,
    force: bool,
) -> Result<ClusterIdentity, Failure> {
    let newest = identity.prepared().unwrap_or(&identity);
    let fingerprint = newest.fingerprint();
    let is_known = rotation
        .controllers
        .iter()
        .any(|keys| [&keys.fingerprint, &keys.next_fingerprint].contains(&&fingerprint));
    if !is_known || rotation.generation != newest.history.generation {
        return Err(Failure::rejected("the cluster does not use the newest keys in this controller.json")
            .hint("run `berth rotate start` first, and check --dir"));
    }
    let obstacles = blockers(newest, rotation, now_unix_ms);
    if force || obstacles.is_empty() || identity.prepared().is_none() {
        return Ok(newest.clone());
    }
    Err(Failure::rejected(format!("the old keys are still needed: {}", obstacles.join("; ")))
        .hint("repeat this later; after a leak, --force locks the old keys out regardless"))
}

fn blockers(next: &ClusterIdentity, rotation: &KeyRotation, now_unix_ms: i64) -> Vec<String> {
    let behind = rotation.controllers.iter().filter(|keys| keys.active_generation != rotation.generation);
    let mut obstacles: Vec<_> =
        behind.map(|keys| format!("controller {} has not switched", keys.address)).collect();
    if rotation.values_to_reseal > 0 {
        obstacles.push(format!("{} values are still being re-sealed", rotation.values_to_reseal));
    }
    let sessions = rotation.controllers.iter().flat_map(|keys| &keys.shared_key_sessions);
    let old =
        view::host::sessions(sessions.filter(|it| next.history.retired_key_ids.contains(&it.access_key_id)));
    if !old.is_empty() {
        obstacles.push(format!("connected with an old shared key: {old}"));
    }
    if let Some(expiry) = rotation.sessions_expire_at.as_ref().filter(|at| unix_ms(at) > now_unix_ms) {
        obstacles.push(format!(
            "temporary credentials are valid until {} (see --end-sessions)",
            date_time(Some(expiry))
        ));
    }
    obstacles
}

fn next_step(rotation: &KeyRotation) -> Option<&'static str> {
    match rotation.status.as_str() {
        "PREPARED" => Some("Next: when every controller has the new keys, run `berth rotate start`."),
        "STARTED" => Some("Next: run `berth rotate finish`, and then `berth rotate distribute`."),
        "FINISHING" => {
            Some("Next: run `berth rotate distribute`, to give the other controllers the final keys.")
        }
        _ => None,
    }
}

fn show(rotation: &KeyRotation, context: &Context) -> Result<(), Failure> {
    let text = || {
        let mut lines = vec![format!("Status: {} (generation {})", rotation.status, rotation.generation)];
        if rotation.values_to_reseal > 0 {
            lines.push(format!("Values to re-seal: {}", rotation.values_to_reseal));
        }
        if rotation.unreadable_values > 0 {
            lines.push(format!(
                "Values that no key in controller.json decrypts: {}",
                rotation.unreadable_values
            ));
        }
        if let Some(expiry) = &rotation.sessions_expire_at {
            lines.push(format!(
                "Temporary credentials of the old sealing key expire by {}",
                date_time(Some(expiry))
            ));
        }
        lines.extend(next_step(rotation).map(str::to_owned));
        let table = context.output.table(&view::host::controller_keys(&rotation.controllers), "");
        format!("{}\n\n{table}", lines.join("\n"))
    };
    context.output.result(rotation, || vec![rotation.status.clone()], text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_that_were_ever_used_are_not_discarded() {
        let entropy = Entropy::seeded(1);
        let identity = ClusterIdentity::generate(&entropy, "us-east-1", "000000000000", "aws").unwrap();
        let mut identity = identity.prepare(&[KeyKind::Sealing], &entropy).unwrap();
        assert!(cancel(identity.clone(), 0).is_ok());
        identity.next.iter_mut().for_each(|next| next.is_started = true);
        assert!(cancel(identity, 0).is_err());
    }
}
