//! Reads the resource usage of tasks, from the controller that has their agent's session or from the leader.

use berth_proto::agent::v1 as agent;
use berth_proto::peer::v1 as peer;
use berth_raft::unavailable::Unavailable;
use berth_types::core::id::InstanceId;
use tonic::async_trait;

use super::{PEER_TIMEOUT, UsageRouter, unavailable};
use crate::api;
use crate::session::usage::{DISK_TIMEOUT, QueryError};

// === impl UsageRouter ===

#[async_trait]
impl api::UsageSource for UsageRouter {
    async fn read(
        &self,
        instance: InstanceId,
        question: agent::ReadUsage,
    ) -> Result<agent::Usage, Unavailable> {
        match self.sessions.usage().query(instance, question.clone()).await {
            Ok(response) => return Ok(response),
            Err(QueryError::AgentNotConnected) => {}
            Err(error) => return Err(unavailable(error)),
        }
        let patience = if question.disks.is_some() { DISK_TIMEOUT } else { PEER_TIMEOUT };
        let others = self.consensus.members().into_iter().filter(|member| member.id != self.consensus.id());
        for member in others {
            let mut peer = self.consensus.peer_at(&member.address);
            if let Ok(Ok(response)) = tokio::time::timeout(patience, peer.read_usage(question.clone())).await
            {
                return Ok(response.into_inner());
            }
        }
        Err(Unavailable("the task's agent is not connected to any controller".into()))
    }

    async fn all(&self) -> Result<Vec<agent::TaskSample>, Unavailable> {
        Ok(self.leader_samples(peer::ListTaskSamplesRequest { of_hosts: false }).await?.tasks)
    }

    async fn hosts(&self) -> Result<Vec<agent::HostSample>, Unavailable> {
        Ok(self.leader_samples(peer::ListTaskSamplesRequest { of_hosts: true }).await?.hosts)
    }
}

impl UsageRouter {
    async fn leader_samples(
        &self,
        request: peer::ListTaskSamplesRequest,
    ) -> Result<agent::TaskSamples, Unavailable> {
        let leader = self.consensus.leadership().borrow().leader.clone();
        let leader = leader.ok_or_else(|| Unavailable("there is no leader".into()))?;
        if leader.id == self.consensus.id() {
            return Ok(self.sessions.samples().list(request));
        }
        let mut leader = self.consensus.peer_at(&leader.address);
        let response = leader.list_task_samples(request);
        match tokio::time::timeout(PEER_TIMEOUT, response).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(Unavailable(status.message().to_owned())),
            Err(_elapsed) => Err(Unavailable("the leader is not responding".into())),
        }
    }
}
