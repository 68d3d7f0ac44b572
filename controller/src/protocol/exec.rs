//! Opens exec streams into containers for an already authenticated caller.

use berth_proto::admin::v1::admin_client::AdminClient;
use berth_proto::admin::v1::{ConduitRequest, ConduitStart, conduit_request};
use berth_raft::sessions::Outputs;
use futures::future::{BoxFuture, FutureExt as _};
use futures::stream::{self, StreamExt as _};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::service::Routes;
use tonic::transport::server::TcpConnectInfo;

use crate::api::auth::Principal;
use crate::api::authorization::GrantedBy;
use crate::config::region::SelectedRegion;

/// Opens exec streams on behalf of the principal that requested the session.
pub(crate) struct Opener {
    pub(crate) routes: Routes,
    pub(crate) region: SelectedRegion,
    pub(crate) principal: Principal,
    /// The IAM action that authorised the session. Set only for Session Manager sessions.
    pub(crate) granted_by: Option<GrantedBy>,
    pub(crate) from: Option<TcpConnectInfo>,
}

// === impl Opener ===

impl Opener {
    /// Opens an exec stream with an in-process `OpenConduit` call, which goes through the API's middleware.
    pub(crate) fn open_stream(
        &self,
        start: ConduitStart,
        requests: mpsc::Receiver<ConduitRequest>,
    ) -> BoxFuture<'static, Result<Outputs, Status>> {
        let mut client = AdminClient::new(self.routes.clone());
        let first = ConduitRequest { message: Some(conduit_request::Message::Start(start)) };
        let requests = stream::iter([first]).chain(ReceiverStream::new(requests));
        let mut request = tonic::Request::new(requests);
        request.extensions_mut().insert(self.principal.clone());
        request.extensions_mut().insert(self.region.clone());
        if let Some(action) = self.granted_by.clone() {
            request.extensions_mut().insert(action);
        }
        if let Some(from) = self.from.clone() {
            request.extensions_mut().insert(from);
        }
        async move { Ok(client.open_conduit(request).await?.into_inner().boxed()) }.boxed()
    }
}
