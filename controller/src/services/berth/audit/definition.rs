//! The service definition of the access activity API.

use berth_proto::audit::v1 as pb;

use crate::services::definition::{Definition, routes};

pub(crate) static SERVICE: Definition = Definition {
    package: "berth.audit.v1",
    aws: None,
    is_throttled: true,
    routes: routes![pb::audit_server::AuditServer],
    permissions: |operations| operations.any_resource(&["ListAccessActivity"]),
    reconcilers: &[],
    jobs: &[],
};
