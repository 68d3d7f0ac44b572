//! The handlers of reboots.

use berth_planners::ecs::disruption::Surroundings;
use berth_proto::admin::v1 as pb;
use berth_proto::admin::v1::reboots_server::Reboots;
use berth_state::command::Command;
use berth_validation::reboot as validate;
use tonic::{Request, Response};

use crate::api::error::Error;
use crate::api::handlers::{Handlers, RpcResult, Shared};

pub(crate) mod reconcile;

impl Reboots for Handlers {
    async fn describe_reboots(
        &self,
        request: Request<pb::DescribeRebootsRequest>,
    ) -> RpcResult<pb::RebootStatus> {
        describe(self.shared(), &request.get_ref().container_instance_ids).await
    }

    async fn reboot_hosts(&self, request: Request<pb::RebootHostsRequest>) -> RpcResult<pb::RebootStatus> {
        let shared = self.shared();
        let commands = validate::request(request.get_ref(), &*shared.installation().await?, shared.now());
        commit(shared, commands.map_err(Error::from)?).await
    }

    async fn cancel_reboots(&self, _: Request<pb::CancelRebootsRequest>) -> RpcResult<pb::RebootStatus> {
        let commands = validate::cancel(&*self.shared().installation().await?);
        commit(self.shared(), commands).await
    }

    async fn update_reboot_window(
        &self,
        request: Request<pb::UpdateRebootWindowRequest>,
    ) -> RpcResult<pb::RebootStatus> {
        self.change(request, validate::update_window, |(), _| Ok(())).await?;
        describe(self.shared(), &[]).await
    }
}

async fn commit(shared: &Shared, commands: Vec<Command>) -> RpcResult<pb::RebootStatus> {
    for command in commands {
        shared.commit(command).await?;
    }
    describe(shared, &[]).await
}

async fn describe(shared: &Shared, also: &[String]) -> RpcResult<pb::RebootStatus> {
    let view = shared.installation().await?;
    let controllers = shared.parts.membership.controllers().await.map_err(Error::from)?;
    Ok(Response::new(validate::describe(&Surroundings::new(&view, &controllers), also, shared.now())))
}
