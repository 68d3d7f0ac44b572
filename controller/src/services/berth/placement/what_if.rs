//! The handler of WhatIf.

use berth_process::compute;
use berth_proto::scheduler::v1 as pb;
use berth_proto::scheduler::v1::forecasts_server::Forecasts;
use berth_scheduler::what_if::{Usage, answer};
use berth_validation::placement::what_if::{Question, blame_dead_voters, loses_quorum, question};
use tonic::{Request, Response};

use crate::api::error::Error;
use crate::api::handlers::{Handlers, RpcResult, ScopedRequest as _, Shared, note_cluster};
use crate::config::region::SelectedRegion;

impl Forecasts for Handlers {
    async fn what_if(&self, request: Request<pb::WhatIfRequest>) -> RpcResult<pb::WhatIfResponse> {
        let region = SelectedRegion::of(request.extensions()).cloned();
        let (request, shared) = (request.into_inner(), self.shared());
        note_cluster(request.cluster());
        let view = shared.linearized_view(region.as_ref()).await?;
        let (cluster, question) = question(&request, &view).map_err(Error::from)?;
        let controllers = shared.parts.membership.controllers().await.map_err(Error::from)?;
        let own_name = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let question = match question {
            Question::Without(hosts) if loses_quorum(&view, &controllers, &own_name, &hosts) => {
                Question::WithoutQuorum(hosts)
            }
            other => other,
        };
        let (usage, now) = (memory_in_use(shared).await?, shared.now());
        let mut forecast =
            compute::run_for_request(move || answer(&view, &cluster, &question, &usage, now)).await;
        blame_dead_voters(&mut forecast, &controllers);
        Ok(Response::new(forecast))
    }
}

pub(crate) async fn memory_in_use(shared: &Shared) -> Result<Usage, Error> {
    let samples = shared.parts.usage.all().await?.into_iter();
    Ok(samples
        .filter_map(|it| Some((it.task_id.parse().ok()?, (it.memory_bytes >> 20).try_into().ok()?)))
        .collect())
}
