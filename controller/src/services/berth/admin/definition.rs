//! The service definition of the administration API. Its subjects, such as reboots, have their handlers beside `admin`.

use berth_proto::admin::v1 as pb;

use super::reconcile;
use crate::api::scope::request_scope;
use crate::background;
use crate::services::berth::{conditions, ingress, login, preflight, quarantine, reboots};
use crate::services::definition::{Definition, routes};

pub(crate) static SERVICE: Definition = Definition {
    package: "berth.admin.v1",
    aws: None,
    is_throttled: true,
    routes: routes![
        pb::access_server::AccessServer,
        pb::admin_server::AdminServer,
        pb::logins_server::LoginsServer,
        pb::federation_server::FederationServer,
        pb::quarantines_server::QuarantinesServer,
        pb::ingress_server::IngressServer,
        pb::reboots_server::RebootsServer,
        pb::conditions_server::ConditionsServer,
        pb::registry_logins_server::RegistryLoginsServer,
        pb::disks_server::DisksServer,
        pb::dry_runs_server::DryRunsServer,
        pb::service_setup_server::ServiceSetupServer,
        pb::projects_server::ProjectsServer,
        pb::watches_server::WatchesServer,
        pb::domains_server::DomainsServer
    ],
    permissions: super::permissions::declare,
    reconcilers: &[
        reconcile::start_reaper,
        quarantine::reconcile::start,
        ingress::reconcile::start,
        ingress::reconcile::start_verdicts,
        reboots::reconcile::start,
    ],
    jobs: &[
        background::start::<super::blob_sweep::BlobSweep>,
        background::start::<login::refresh::Refresh>,
        background::start::<ingress::program::Publisher>,
        background::start::<conditions::announcer::Announcer>,
        background::start::<conditions::heartbeat::Heartbeat>,
        background::start::<preflight::monitor::Monitor>,
    ],
};

request_scope! {
    global:
    CreateAccessKeyRequest,
    UpdateAccessKeyRequest,
    DeleteAccessKeyRequest,
    DescribeLoginProviderRequest,
    UpdateLoginProviderRequest,
    DeleteLoginProviderRequest,
    ListLoginSessionsRequest,
    RevokeLoginSessionsRequest,
    DescribeFederationRequest,
    UpdateFederationRequest,
    RotateFederationKeysRequest,
    GetFederationTrustPolicyRequest,
    DescribeAccessModeRequest,
    UpdateAccessModeRequest,
    DescribeAcmeSettingsRequest,
    UpdateAcmeSettingsRequest,
        UpdateRebootWindowRequest,
    DescribeNotificationSettingsRequest, UpdateNotificationSettingsRequest,
}

request_scope! {
    region:
    WhoAmIRequest,
        DescribeIngressRequest,
        UpdateIngressRequest,
    DescribeQuarantineRequest,
    UpdateQuarantineRequest,
    ReleaseQuarantinedTaskRequest,
    CreateSecurityGroupRequest,
    ChangeSecurityGroupRequest,
    DescribeSecurityGroupsRequest,
    DeleteSecurityGroupRequest,
}

request_scope! {
    cluster(|request| Some(request.cluster.as_str()).filter(|cluster| !cluster.is_empty())):
    DescribeNamesRequest,
}

request_scope! {
    cluster(|request| Some(&request.cluster)):
    AddDomainsRequest,
    RemoveDomainsRequest,
    UpdateDomainRoutingRequest,
    UpdateDomainMaintenanceRequest,
    ListDomainsRequest,
    ReadLogsRequest,
    DescribeLoadRequest,
    ReadUsageRequest,
    RollBackServiceRequest,
    ValidateRegistryLoginRequest,
    WatchEventsRequest,
}
