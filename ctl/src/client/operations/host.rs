//! The operations of hosts, join tokens and key rotation.

use berth_proto::host::v1 as host;
use berth_proto::host::v1::host_credentials_client::HostCredentialsClient;
use berth_proto::host::v1::hosts_client::HostsClient;

use super::{MAX_RESPONSE_BYTES, Operation, ResponseFuture, RetrySafety, SignedChannel, never, safe};
use crate::json::HasDescriptor;

operations! { host, HostsClient:
    CreateJoinTokenRequest => CreateJoinTokenResponse by create_join_token, never;
    ListJoinTokensRequest => ListJoinTokensResponse by list_join_tokens, safe;
    DeleteJoinTokenRequest => DeleteJoinTokenResponse by delete_join_token, never;
    ListHostsRequest => ListHostsResponse by list_hosts, safe;
    ListHostStatusRequest => ListHostStatusResponse by list_host_status, safe;
    RevokeHostRequest => RevokeHostResponse by revoke_host, safe;
    UpdateSharedKeysRequest => UpdateSharedKeysResponse by update_shared_keys, safe;
    DescribeKeyRotationRequest => KeyRotation by describe_key_rotation, safe;
    StartKeyRotationRequest => KeyRotation by start_key_rotation, safe;
}

operations! { host, HostCredentialsClient:
    JoinHostRequest => JoinHostResponse by join_host, safe;
}

described! { "berth.host.v1", host:
    CreateJoinTokenRequest, CreateJoinTokenResponse, ListJoinTokensRequest, ListJoinTokensResponse,
    DeleteJoinTokenRequest, DeleteJoinTokenResponse, ListHostsRequest, ListHostsResponse, RevokeHostRequest,
    RevokeHostResponse, UpdateSharedKeysRequest, UpdateSharedKeysResponse, DescribeKeyRotationRequest,
    StartKeyRotationRequest, KeyRotation, JoinHostRequest, JoinHostResponse, Host, ListHostStatusRequest,
    ListHostStatusResponse, HostStatus,
}
