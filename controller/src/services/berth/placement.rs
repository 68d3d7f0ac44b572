//! The handlers of Berth's scheduling API: placement explanations, drains, interruptions and rebalancing.

use berth_proto::scheduler::v1 as pb;
use berth_proto::scheduler::v1::scheduler_server::Scheduler;
use berth_scheduler::explain::explain;
use berth_scheduler::rebalance::{Proposal, Scope, commands, propose};
use berth_state::state::State;
use berth_types::core::id::{ClusterName, Ids, InstanceId, ServiceKey};
use berth_types::core::time::Timestamp;
use berth_validation::placement as validate;
use tonic::{Request, Response};

use crate::api::error::Error;
use crate::api::handlers::{Handlers, Reply, RpcResult, ScopedRequest as _, note_cluster};
use crate::config::region::SelectedRegion;
use crate::services::aws::ecs::diagnosis;
use crate::services::aws::ecs::diagnosis::Reader;
use crate::services::aws::ecs::render::container_instance as instance;
use crate::services::aws::ecs::render::container_instance::Include;

pub(crate) mod definition;
mod permissions;
mod quota;
mod reconcile;
mod render;
pub(crate) mod what_if;

impl Scheduler for Handlers {
    fn explain(&self, request: Request<pb::ExplainRequest>) -> Reply<'_, pb::ExplainResponse> {
        let reader = Reader::of(&request);
        self.decide(
            request,
            |request, view, admission| Ok((explain(request, view, admission)?, None)),
            move |done| {
                let service = done.subject.service.as_ref().and_then(|key| done.view.service(key));
                let diagnosis = service.and_then(|service| diagnosis::render(service, &done.view, &reader));
                Ok(pb::ExplainResponse { diagnosis, ..render::explanation(&done.subject, &done.view) })
            },
        )
    }

    async fn drain_instances(
        &self,
        request: Request<pb::DrainInstancesRequest>,
    ) -> RpcResult<pb::DrainInstancesResponse> {
        let now = self.shared().now();
        self.decide(
            request,
            |request, view, admission| {
                let drained = validate::drain(request, view, admission)?;
                let (now, level) = (admission.now, admission.installation.level());
                let command = drained
                    .command
                    .map(|it| berth_scheduler::room::with_drain(it, view, now, level, &mut admission.ids));
                Ok(((drained.ids, drained.failures), command))
            },
            |done| {
                let (ids, failures) = done.subject;
                Ok(pb::DrainInstancesResponse { drains: drains(&ids, &done.view, now), failures })
            },
        )
        .await
    }

    fn interrupt_instances(
        &self,
        request: Request<pb::InterruptInstancesRequest>,
    ) -> Reply<'_, pb::InterruptInstancesResponse> {
        self.decide(
            request,
            |request, view, admission| {
                let interrupted = validate::interrupt(request, view, admission)?;
                Ok(((interrupted.ids, interrupted.failures), interrupted.command))
            },
            |done| {
                let (ids, failures) = done.subject;
                let found = ids.iter().filter_map(|id| done.view.instance(*id));
                let container_instances =
                    found.map(|instance| instance::instance(instance, &done.view, Include::ECHO)).collect();
                Ok(pb::InterruptInstancesResponse { container_instances, failures })
            },
        )
    }

    async fn describe_drains(
        &self,
        request: Request<pb::DescribeDrainsRequest>,
    ) -> RpcResult<pb::DescribeDrainsResponse> {
        let now = self.shared().now();
        self.read(request, |request, view| {
            let found = validate::describe_drains(request, view)?;
            Ok(pb::DescribeDrainsResponse { drains: drains(&found.ids, view, now), failures: found.failures })
        })
        .await
    }

    async fn rebalance(&self, request: Request<pb::RebalanceRequest>) -> RpcResult<pb::RebalanceResponse> {
        let region = SelectedRegion::of(request.extensions()).cloned();
        let request = request.into_inner();
        note_cluster(request.cluster());
        let view = self.shared().linearized_view(region.as_ref()).await?;
        let (cluster, service) = validate::rebalance(&request, &view).map_err(Error::from)?;
        let proposal = self.proposal(&view, &cluster, service.as_ref());
        if !request.dry_run {
            let mut ids = Ids::from_seed(self.shared().parts.entropy.u128());
            for command in commands(&view, &proposal.moves, self.shared().now(), &mut ids) {
                let command = view.addressed(command);
                self.shared().parts.consensus.propose(command).await.map_err(Error::from)?;
            }
        }
        Ok(Response::new(render::proposal(&proposal, &cluster, &view)))
    }
}

// === impl Handlers ===

impl Handlers {
    fn proposal(&self, view: &State, cluster: &ClusterName, service: Option<&ServiceKey>) -> Proposal {
        let policy = &self.shared().parts.policy;
        propose(view, cluster, Scope::Requested(service), self.shared().now(), policy)
    }
}

fn drains(ids: &[InstanceId], view: &State, now: Timestamp) -> Vec<pb::Drain> {
    let found = ids.iter().filter_map(|id| view.instance(*id));
    found.map(|instance| render::drain(instance, view, now)).collect()
}
