//! Starts the members of a fleet, and waits until its controllers vote and its agents are registered.

use std::time::Duration;

use anyhow::{Result, ensure};

use super::{Fleet, Member};
use crate::harness::api::id_of;
use crate::harness::wait::try_until;

pub(super) const REGISTER_DEADLINE: Duration = Duration::from_secs(60);

/// The name of the instance attribute that holds the agent's index, by which the harness matches container instances to
/// agents.
pub(super) const AGENT_INDEX_ATTRIBUTE: &str = "seat";

pub(super) async fn bring_up(fleet: &mut Fleet, controllers: usize, agents: usize) -> Result<()> {
    for number in 0..controllers {
        fleet.try_start(Member::Controller(number)).await?;
    }
    for number in 0..agents {
        fleet.try_start(Member::Agent(number)).await?;
    }
    wait_for_instances(fleet, agents).await?;
    // Wait until all controllers are voters. Before that, losing one controller could lose the quorum.
    try_until(REGISTER_DEADLINE, async || {
        let voters = fleet.api().controllers().await?.iter().filter(|one| one.voter).count();
        ensure!(voters == controllers, "{voters} of {controllers} controllers vote");
        Ok(())
    })
    .await
}

impl Fleet {
    /// Starts a spare agent, and waits until its container instance is registered.
    ///
    /// # Panics
    /// If the agent does not start, or a spare agent with a lower index has not joined.
    pub async fn join(&mut self, agent: usize) {
        self.start(Member::Agent(agent)).await;
        if let Err(error) = wait_for_instances(self, agent + 1).await {
            panic!("agent {agent} does not join: {error:#}");
        }
    }
}

/// Waits until the first `agents` agents are registered, and stores the ids of their container instances.
async fn wait_for_instances(fleet: &mut Fleet, agents: usize) -> Result<()> {
    let instance_ids = try_until(REGISTER_DEADLINE, async || registered(fleet, agents).await).await?;
    fleet.slot.remember_instances(&instance_ids)?;
    for (agent, id) in fleet.agents.iter_mut().zip(instance_ids) {
        agent.instance_id = id;
    }
    Ok(())
}

/// Returns the container instance ids of the first `agents` agents, in order. Returns an error unless all of them are
/// connected.
async fn registered(fleet: &Fleet, agents: usize) -> Result<Vec<String>> {
    let instances = fleet.api().instances().await?;
    let of_seat = |seat: usize| {
        instances.iter().filter(|instance| instance.agent_connected()).find(|instance| {
            instance
                .attributes
                .iter()
                .any(|it| it.name() == AGENT_INDEX_ATTRIBUTE && it.value() == seat.to_string())
        })
    };
    let found: Vec<_> = (0..agents).filter_map(of_seat).collect();
    ensure!(found.len() == agents, "{} of {agents} agents are registered", found.len());
    Ok(found.into_iter().map(|instance| id_of(instance.container_instance_arn()).to_owned()).collect())
}
