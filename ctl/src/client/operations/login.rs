//! The operations of single sign-on.

use berth_proto::admin::v1 as admin;
use berth_proto::admin::v1::logins_client::LoginsClient;

use super::{MAX_RESPONSE_BYTES, Operation, ResponseFuture, RetrySafety, SignedChannel, never, safe};
use crate::json::HasDescriptor;

operations! { admin, LoginsClient:
    StartLoginRequest => StartLoginResponse by start_login, safe;
    CompleteLoginRequest => CompleteLoginResponse by complete_login, safe;
    LogoutRequest => LogoutResponse by logout, safe;
    DescribeLoginProviderRequest => LoginProvider by describe_login_provider, safe;
    UpdateLoginProviderRequest => LoginProvider by update_login_provider, safe;
    DeleteLoginProviderRequest => DeleteLoginProviderResponse by delete_login_provider, never;
    ListLoginSessionsRequest => LoginSessions by list_login_sessions, safe;
    RevokeLoginSessionsRequest => LoginSessions by revoke_login_sessions, never;
}

described! { "berth.admin.v1", admin:
    StartLoginRequest, StartLoginResponse, CompleteLoginRequest, CompleteLoginResponse, LogoutRequest, LogoutResponse,
    DescribeLoginProviderRequest, UpdateLoginProviderRequest, LoginProvider, DeleteLoginProviderRequest,
    DeleteLoginProviderResponse, ListLoginSessionsRequest, RevokeLoginSessionsRequest, LoginSessions, LoginSession,
}
