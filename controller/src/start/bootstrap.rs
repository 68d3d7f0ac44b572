//! Bootstraps a new Raft cluster with its initial state, or joins an existing one.

use std::time::Duration;

use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_process::identity::{self, ClusterIdentity};
use berth_proto::ecs::v1::CreateClusterRequest;
use berth_raft::Consensus;
use berth_raft::consensus::ReadError;
use berth_raft::proposer::ProposeError;
use berth_state::command::{Bootstrap, Command};
use berth_state::state::View;
use berth_types::core::arn::Scope;
use berth_types::core::id::Ids;
use berth_types::core::time::Timestamp;
use berth_types::ec2::network::InitialAddressing;
use berth_types::elbv2::address::Pool;
use berth_types::iam::access_key::{AccessKey, KeyStatus, Role};
use berth_validation::Admission;
use berth_validation::ecs::cluster;

use super::Error;
use crate::api::auth::SealingKey;
use crate::config::Config;

/// The pause between attempts to write a new installation's initial state. Each attempt also waits for a leader.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Bootstraps or joins a Raft cluster, unless this controller is already a member.
pub(super) async fn bootstrap_or_join(
    config: &Config,
    identity: &ClusterIdentity,
    consensus: &Consensus,
    (clock, entropy): (&Clock, &Entropy),
) -> Result<(), Error> {
    if let Some(others) = consensus.join_addresses() {
        let members = consensus.join(others).await;
        tracing::info!(controllers = members.len(), "this controller joined the existing cluster");
        return Ok(());
    }
    if config.bootstrap {
        consensus.bootstrap().await.map_err(Error::Bootstrap)?;
        let addressing = config.addressing().unwrap_or_default().initial();
        return ensure_initial_state(identity, addressing, consensus, clock, entropy).await;
    }
    if !config.join.is_empty() && !consensus.is_voter(consensus.id()) {
        let members = consensus.join(&config.join).await;
        tracing::info!(controllers = members.len(), "this controller joined the cluster");
    }
    Ok(())
}

/// Writes the initial state, unless the installation already has it. Waits for a quorum indefinitely, because
/// `--bootstrap` may still be set when an old installation restarts, one controller at a time.
async fn ensure_initial_state(
    identity: &ClusterIdentity,
    addressing: InitialAddressing,
    consensus: &Consensus,
    clock: &Clock,
    entropy: &Entropy,
) -> Result<(), Error> {
    loop {
        let failure = match consensus.linearize().await {
            Ok(view) if view.cluster_id() == identity.cluster_id => return Ok(()),
            Ok(view) => {
                match propose_initial_state(&view, identity, addressing, consensus, clock, entropy).await {
                    Ok(()) => return Ok(()),
                    // The command was definitely rejected, so a retry would not help.
                    Err(Error::InitialState(
                        refused @ (ProposeError::Rejected(_) | ProposeError::TooLarge { .. }),
                    )) => {
                        return Err(Error::InitialState(refused));
                    }
                    Err(Error::InitialState(failure)) => failure.to_string(),
                    Err(other) => return Err(other),
                }
            }
            Err(ReadError::Stopping) => return Ok(()),
            Err(failure) => failure.to_string(),
        };
        tracing::info!(reason = failure, "waiting for a quorum of controllers");
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Proposes the initial state. The installation's identity and access keys are proposed last, so an installation that
/// has them is fully initialised.
async fn propose_initial_state(
    view: &View,
    identity: &ClusterIdentity,
    addressing: InitialAddressing,
    consensus: &Consensus,
    clock: &Clock,
    entropy: &Entropy,
) -> Result<(), Error> {
    let now = Timestamp::from_unix_ms(clock.unix_ms());
    let bootstrap = bootstrap(identity, addressing, now, entropy)?;
    let proposer = consensus.proposer();
    if let Some(create) = default_cluster(view, now) {
        proposer.propose(create).await.map_err(Error::InitialState)?;
    }
    proposer.propose(Command::Bootstrap(bootstrap)).await.map_err(Error::InitialState)?;
    Ok(())
}

/// Returns the command that creates the ECS cluster `default`, as a CreateCluster call would, or `None` if the cluster
/// exists.
fn default_cluster(view: &View, now: Timestamp) -> Option<Command> {
    let mut admission = Admission {
        now,
        ids: Ids::from_seed(0),
        principal: String::new(),
        traceparent: None,
        pool: Pool::default(),
        domain: String::new(),
        has_issuer: false,
        installation: View::clone(view),
    };
    let (name, create) = cluster::create(&CreateClusterRequest::default(), view, &mut admission).ok()?;
    view.cluster(&name).is_none().then_some(create)
}

fn bootstrap(
    identity: &ClusterIdentity,
    addressing: InitialAddressing,
    now: Timestamp,
    entropy: &Entropy,
) -> Result<Bootstrap, Error> {
    let sealing_key = SealingKey::from_hex(&identity.sealing_key_hex)?;
    let key = |key: &identity::AccessKey, role| AccessKey {
        id: key.access_key_id.clone(),
        sealed_secret: sealing_key.seal(&key.access_key_id, &key.secret_access_key, entropy),
        role,
        created_at: now,
        status: KeyStatus::Active,
        last_used_at: None,
        user: None,
        expires_at: None,
        description: String::new(),
    };
    Ok(Bootstrap {
        cluster_id: identity.cluster_id.clone(),
        scope: Scope {
            partition: identity.partition.clone(),
            region: identity.region.clone(),
            account: identity.account.clone(),
        },
        keys: vec![
            key(&identity.admin_key, Role::Admin),
            key(&identity.agent_key, Role::Agent),
            key(&identity.peer_key, Role::Peer),
        ],
        initial_addressing: Some(addressing),
    })
}
