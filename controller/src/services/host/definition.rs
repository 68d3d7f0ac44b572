//! The service definition of hosts, join tokens and key rotation.

use berth_proto::host::v1 as pb;

use crate::api::scope::request_scope;
use crate::job;
use crate::services::definition::{Definition, routes};

pub(crate) static SERVICE: Definition = Definition {
    package: "berth.host.v1",
    aws: None,
    is_throttled: true,
    routes: routes![pb::hosts_server::HostsServer, pb::host_credentials_server::HostCredentialsServer],
    permissions: |operations| {
        operations.any_resource(&["ListJoinTokens", "ListHosts", "ListHostStatus", "DescribeKeyRotation"]);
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
    jobs: &[job::start::<super::worker::Rotation>],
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
