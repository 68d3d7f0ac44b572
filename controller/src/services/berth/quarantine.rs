//! The handlers of quarantine.

use berth_proto::admin::v1 as pb;
use berth_proto::admin::v1::quarantines_server::Quarantines;
use berth_validation::ecs::quarantine as validate;
use tonic::Request;

use crate::api::handlers::{Handlers, Reply};

pub(crate) mod reconcile;

impl Quarantines for Handlers {
    fn describe_quarantine(
        &self,
        request: Request<pb::DescribeQuarantineRequest>,
    ) -> Reply<'_, pb::Quarantine> {
        self.read(request, |request, view| Ok(validate::describe(&request.finding_id, view)))
    }

    fn update_quarantine(&self, request: Request<pb::UpdateQuarantineRequest>) -> Reply<'_, pb::Quarantine> {
        self.change(
            request,
            |request, _, _| validate::update(request),
            |(), view| Ok(validate::describe("", view)),
        )
    }

    fn release_quarantined_task(
        &self,
        request: Request<pb::ReleaseQuarantinedTaskRequest>,
    ) -> Reply<'_, pb::QuarantinedTask> {
        self.change(request, |request, view, _| validate::release(request, view), |task, _| Ok(task))
    }
}
