//! The handlers of DescribeAccessMode and UpdateAccessMode.

use berth_proto::admin::v1 as pb;
use berth_proto::admin::v1::access_server::Access;
use berth_validation::access as validate;
use tonic::Request;

use crate::api::auth::Principal;
use crate::api::authorization::{grace, has_administrator_rights};
use crate::api::handlers::{Handlers, Reply, RpcResult};

impl Access for Handlers {
    async fn describe_access_mode(
        &self,
        request: Request<pb::DescribeAccessModeRequest>,
    ) -> RpcResult<pb::AccessMode> {
        let principal = request.extensions().get::<Principal>().cloned();
        self.read(request, |_, view| {
            let sees_roles = principal.is_some_and(|principal| has_administrator_rights(&principal, view));
            Ok(if sees_roles {
                self.with_warnings(validate::describe(view))
            } else {
                validate::summary(view)
            })
        })
        .await
    }

    fn update_access_mode(&self, request: Request<pb::UpdateAccessModeRequest>) -> Reply<'_, pb::AccessMode> {
        let update = |request: &_, view: &_, _: &mut _| validate::update(request, view);
        self.change(request, update, |(), view| Ok(self.with_warnings(validate::describe(view))))
    }
}

// === impl Handlers ===

impl Handlers {
    fn with_warnings(&self, mut mode: pb::AccessMode) -> pb::AccessMode {
        let shared = self.shared();
        mode.upgrade_warnings.extend(grace::warnings(&shared.parts.consensus.view(), shared.now()));
        mode
    }
}
