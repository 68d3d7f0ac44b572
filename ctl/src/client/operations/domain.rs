//! The operations of domains and of the ACME settings.

use berth_proto::admin::v1 as admin;
use berth_proto::admin::v1::domains_client::DomainsClient;

use super::{MAX_RESPONSE_BYTES, Operation, ResponseFuture, RetrySafety, SignedChannel, never, safe};
use crate::json::HasDescriptor;

operations! { admin, DomainsClient:
    AddDomainsRequest => DomainsResponse by add_domains, safe;
    RemoveDomainsRequest => DomainsResponse by remove_domains, never;
    UpdateDomainRoutingRequest => DomainsResponse by update_domain_routing, safe;
    ListDomainsRequest => DomainsResponse by list_domains, safe;
    DescribeAcmeSettingsRequest => AcmeSettings by describe_acme_settings, safe;
    UpdateAcmeSettingsRequest => AcmeSettings by update_acme_settings, safe;
}

described! { "berth.admin.v1", admin:
    AddDomainsRequest, RemoveDomainsRequest, ListDomainsRequest, DomainsResponse, DescribeAcmeSettingsRequest,
    UpdateAcmeSettingsRequest, AcmeSettings, UpdateDomainRoutingRequest,
}
