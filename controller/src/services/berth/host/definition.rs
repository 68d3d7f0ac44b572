//! The service definition of hosts, join tokens and key rotation.

use berth_proto::host::v1 as pb;

use crate::api::scope::request_scope;
use crate::background;
use crate::services::definition::{Definition, routes};

pub(crate) static SERVICE: Definition = Definition {
    package: "berth.host.v1",
    aws: None,
    is_throttled: true,
    routes: routes![pb::hosts_server::HostsServer, pb::host_credentials_server::HostCredentialsServer],
    permissions: |operations| {
        operations.any_resource(&["ListJoinTokens", "ListHosts", "DescribeKeyRotation"]);
        operations.add::<pb::ListHostStatusRequest>("ListHostStatus", |request, needs| {
            match request.cluster.as_str() {
                "" => needs.on(crate::api::authorization::Resource::any()),
                cluster => needs.in_cluster(cluster),
            }
        });
        // Only administrators may call these operations, because a newly joined host can read the secrets of the tasks
        // that are placed on it.
        operations.administrator(&[
            "CreateJoinToken",
            "DeleteJoinToken",
            "RevokeHost",
            "UpdateSharedKeys",
            "StartKeyRotation",
        ]);
    },
    reconcilers: &[],
    jobs: &[background::start::<super::worker::Rotation>],
};

request_scope! {
    global:
    CreateJoinTokenRequest,
    ListJoinTokensRequest,
    DeleteJoinTokenRequest,
    ListHostsRequest,
    ListHostStatusRequest,
    RevokeHostRequest,
    UpdateSharedKeysRequest,
}
