//! Starts a key rotation and reports its status. The other steps of a rotation change only the controllers' identity
//! files.

use std::sync::Arc;
use std::time::Duration;

use berth_process::identity::{self, ClusterIdentity, KeyKind};
use berth_proto::host::v1 as pb;
use berth_state::host::view::sealed_values;
use berth_state::state::Installation;
use berth_types::core::error::ApiError;
use berth_types::host;
use berth_types::iam::access_key::{AccessKey, KeyStatus, Role};
use berth_validation::host as validate;

use crate::api::error::Error;
use crate::api::handlers::Shared;

/// The maximum lifetime of temporary credentials. Source: STS API, `GetSessionToken.DurationSeconds`.
const MAX_SESSION_DURATION: Duration = Duration::from_secs(129_600);

/// Collects every controller's report on its keys.
pub(super) async fn controller_keys(shared: &Shared) -> Vec<pb::ControllerKeys> {
    let own = shared.authenticator.keyring().describe(&shared.parts.consensus.view());
    shared.parts.membership.keys(own).await
}

/// Implements DescribeKeyRotation.
pub(super) async fn describe(shared: &Arc<Shared>) -> Result<pb::KeyRotation, Error> {
    let view = shared.installation().await?;
    let controllers = controller_keys(shared).await;
    let (generation, started_at) = (view.hosts().key_generation, view.hosts().rotated_at);
    let is_old = |keys: &&pb::ControllerKeys| keys.error.is_empty() && keys.generation < generation;
    let mut rotating = controllers.iter().filter(is_old).flat_map(|keys| &keys.rotating);
    let has_old_sessions = rotating.any(|kind| kind == KeyKind::Sealing.name());
    let counting = Arc::clone(shared);
    let counts = tokio::task::spawn_blocking(move || count_outdated(&counting, &view)).await;
    let (values_to_reseal, unreadable_values) = counts.map_err(|_| Error::NotYetApplied)?;
    Ok(pb::KeyRotation {
        status: status(&controllers, generation).to_owned(),
        generation,
        started_at: started_at.map(|at| at.to_message()),
        controllers,
        values_to_reseal,
        unreadable_values,
        sessions_expire_at: started_at
            .filter(|_| has_old_sessions)
            .map(|at| at.plus(MAX_SESSION_DURATION).to_message()),
    })
}

/// Implements StartKeyRotation. Succeeds without a change if the keys with this fingerprint are already in use.
pub(super) async fn start(shared: &Shared, fingerprint: &str) -> Result<(), Error> {
    let (view, identity) = (shared.installation().await?, shared.authenticator.keyring().identity());
    if identity.active(view.hosts().key_generation).fingerprint() == fingerprint {
        return Ok(());
    }
    let controllers = controller_keys(shared).await;
    let lacking = controllers.iter().filter(|keys| keys.next_fingerprint != fingerprint);
    let lacking: Vec<&str> = lacking.map(|keys| keys.address.as_str()).collect();
    let next = identity.prepared().filter(|_| lacking.is_empty()).ok_or_else(|| {
        ApiError::client(format!(
            "These controllers are unreachable or do not have the new keys: {}. Install the new controller.json on them \
             and restart them, one at a time.",
            lacking.join(", ")
        ))
    })?;
    activate(shared, &view, next, next.admin_key != identity.admin_key).await
}

/// Makes `keys` the installation's active set of keys, and stores any of its access keys that are not in the replicated
/// state yet.
pub(super) async fn activate(
    shared: &Shared,
    view: &Installation,
    keys: &ClusterIdentity,
    has_new_admin_key: bool,
) -> Result<(), Error> {
    let record = |(key, role): (&identity::AccessKey, Role)| AccessKey {
        id: key.access_key_id.clone(),
        sealed_secret: shared.seal(&key.access_key_id, &key.secret_access_key),
        role,
        created_at: shared.now(),
        status: KeyStatus::Active,
        last_used_at: None,
        description: String::new(),
        user: None,
        expires_at: None,
    };
    let admin = has_new_admin_key.then_some((&keys.admin_key, Role::Admin));
    let all = [(&keys.agent_key, Role::Agent), (&keys.peer_key, Role::Peer)].into_iter().chain(admin);
    let new = all.filter(|(key, _)| view.access_key(&key.access_key_id).is_none()).map(record).collect();
    let command = host::Command::Activate { generation: keys.history.generation, keys: new };
    shared.commit(validate::command(command)).await.map(drop)
}

/// Counts the stored values that are encrypted with an earlier key, and those that are encrypted with an unknown key.
fn count_outdated(shared: &Shared, view: &Installation) -> (u32, u32) {
    let (key, mut counts) = (shared.authenticator.sealing_key(), (0, 0));
    for value in view.every_region().flat_map(|region| sealed_values(view, region)) {
        if !key.is_current(&value.subject, value.sealed) {
            let is_readable = key.unseal_stored(&value.subject, value.sealed).is_some();
            *if is_readable { &mut counts.0 } else { &mut counts.1 } += 1;
        }
    }
    counts
}

/// Returns the status of the key rotation. While any controller does not respond, a rotation is not reported as
/// finished (`IDLE`), because that controller may still have the old keys.
fn status(controllers: &[pb::ControllerKeys], generation: u32) -> &'static str {
    let responding = || controllers.iter().filter(|keys| keys.error.is_empty());
    if responding().all(|keys| keys.generation < generation) {
        "STARTED"
    } else if controllers.iter().any(|keys| keys.generation < generation) {
        "FINISHING"
    } else if responding().any(|keys| !keys.next_fingerprint.is_empty()) {
        "PREPARED"
    } else {
        "IDLE"
    }
}
