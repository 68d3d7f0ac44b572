//! The service definition of STS.

use berth_proto::sts::v1 as pb;

use crate::services::definition::{AwsService, Definition, routes};

pub(crate) static SERVICE: Definition = Definition {
    package: "berth.sts.v1",
    aws: Some(AwsService {
        signing_name: "sts",
        target_prefix: "",
        query_version: "2011-06-15",
        is_strict: false,
        is_global: false,
    }),
    is_throttled: true,
    routes: routes![
        pb::security_tokens_server::SecurityTokensServer,
        pb::web_identity_tokens_server::WebIdentityTokensServer
    ],
    permissions: super::permissions::declare,
    reconcilers: &[],
    jobs: &[],
};
