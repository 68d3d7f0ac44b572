//! The handlers of ingress.

use berth_proto::admin::v1 as pb;
use berth_proto::admin::v1::ingress_server::Ingress;
use berth_state::state::State;
use berth_types::ingress::SEAL_CONTEXT;
use berth_validation::ingress as validate;
use tonic::Request;

use crate::api::handlers::{Handlers, Reply};

pub(crate) mod program;
pub(crate) mod reconcile;

impl Ingress for Handlers {
    fn describe_ingress(&self, request: Request<pb::DescribeIngressRequest>) -> Reply<'_, pb::IngressStatus> {
        self.read(request, |_, view| Ok(describe(self, view)))
    }

    fn update_ingress(&self, request: Request<pb::UpdateIngressRequest>) -> Reply<'_, pb::IngressStatus> {
        let shared = self.shared();
        let seal = |token: &str| shared.authenticator.seal(SEAL_CONTEXT, token, &shared.parts.entropy);
        self.change(
            request,
            move |request, view, _| validate::update(request, &seal, view),
            |(), view| Ok(describe(self, view)),
        )
    }
}

fn describe(handlers: &Handlers, view: &State) -> pb::IngressStatus {
    validate::describe(view, handlers.shared().parts.consensus.view().is_drill())
}
