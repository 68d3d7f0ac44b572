//! The handlers of VPCs, subnets and network ACLs, and code that the handlers of all VPC resources share.

use std::collections::BTreeSet;

use berth_proto::ec2::v1 as pb;
use berth_proto::ec2::v1::vpcs_server::Vpcs;
use berth_state::ec2::view::vpc::Catalog;
use berth_state::state::State;
use berth_types::core::error::{ApiError, Ec2Error};
use berth_types::ec2::vpc::{Cidr, IpRange, Ipv6Association, Kind, Resource, Vpc};
use berth_validation::ec2::vpc::{self as validate, acl, ipv6, subnet};
use berth_validation::{Admission, MaybeAccepted};
use tonic::Request;

use super::render::vpc as render;
use super::select::{page, select};
use crate::api::handlers::{Handlers, Reply, RpcResult, ScopedRequest};

/// Defines handlers whose response only reports success.
macro_rules! edits {
    ($($name:ident($request:ident) = $validate:expr;)+) => {
        $(fn $name(&self, request: Request<pb::$request>) -> $crate::api::handlers::Reply<'_, pb::DoneResponse> {
            self.edit_vpc(request, $validate, |(), _| pb::DoneResponse { is_done: Some(true) })
        })+
    };
}
pub(super) use edits;

/// Returns the resources with these ids, or all resources if `ids` is empty.
pub(super) fn named<T: Kind>(ids: &[String], catalog: &Catalog<'_>) -> Result<Vec<Resource<T>>, ApiError> {
    if ids.is_empty() {
        return Ok(catalog.all());
    }
    BTreeSet::from_iter(ids).into_iter().map(|id| catalog.get(id)).collect()
}

impl Vpcs for Handlers {
    edits! {
        delete_vpc(DeleteVpcRequest) = validate::delete;
        modify_vpc_attribute(ModifyVpcAttributeRequest) = validate::modify;
        delete_subnet(DeleteSubnetRequest) = subnet::delete;
        modify_subnet_attribute(ModifySubnetAttributeRequest) = subnet::modify;
        delete_network_acl(DeleteNetworkAclRequest) = acl::delete;
        create_network_acl_entry(CreateNetworkAclEntryRequest) = acl::create_entry;
        replace_network_acl_entry(CreateNetworkAclEntryRequest) = acl::replace_entry;
        delete_network_acl_entry(DeleteNetworkAclEntryRequest) = acl::delete_entry;
    }

    fn create_vpc(&self, request: Request<pb::CreateVpcRequest>) -> Reply<'_, pb::CreateVpcResponse> {
        self.edit_vpc(request, validate::create, |vpc, catalog| pb::CreateVpcResponse {
            vpc: Some(render::vpc(&vpc, catalog.view, self.task_range())),
        })
    }

    async fn create_default_vpc(
        &self,
        request: Request<pb::CreateDefaultVpcRequest>,
    ) -> RpcResult<pb::CreateVpcResponse> {
        let exists =
            ApiError::new(Ec2Error::DefaultVpcExists.into(), "Every region always has a default VPC.");
        self.read(request, |_, _| Err(exists)).await
    }

    fn describe_vpc_attribute(
        &self,
        request: Request<pb::DescribeVpcAttributeRequest>,
    ) -> Reply<'_, pb::DescribeVpcAttributeResponse> {
        self.read_vpc(request, |request, catalog| {
            let vpc = catalog.get::<Vpc>(request.vpc_id())?;
            let mut response =
                pb::DescribeVpcAttributeResponse { vpc_id: Some(vpc.id), ..Default::default() };
            let (member, value) = match request.attribute() {
                "enableDnsSupport" => (&mut response.enable_dns_support, vpc.spec.dns_support),
                "enableDnsHostnames" => (&mut response.enable_dns_hostnames, vpc.spec.dns_hostnames),
                "enableNetworkAddressUsageMetrics" => {
                    (&mut response.enable_network_address_usage_metrics, vpc.spec.usage_metrics)
                }
                other => return Err(ApiError::invalid(format!("A VPC has no attribute '{other:.64}'."))),
            };
            *member = Some(pb::AttributeBooleanValue { value: Some(value) });
            Ok(response)
        })
    }

    fn associate_vpc_cidr_block(
        &self,
        request: Request<pb::AssociateVpcCidrBlockRequest>,
    ) -> Reply<'_, pb::AssociateVpcCidrBlockResponse> {
        self.edit_vpc(request, validate::associate_cidr, |block, catalog| {
            cidr_block(block, "associated", catalog.view)
        })
    }

    fn disassociate_vpc_cidr_block(
        &self,
        request: Request<pb::DisassociateVpcCidrBlockRequest>,
    ) -> Reply<'_, pb::AssociateVpcCidrBlockResponse> {
        self.edit_vpc(request, validate::disassociate_cidr, |block, catalog| {
            cidr_block(block, "disassociated", catalog.view)
        })
    }

    fn create_subnet(
        &self,
        request: Request<pb::CreateSubnetRequest>,
    ) -> Reply<'_, pb::CreateSubnetResponse> {
        self.edit_vpc(request, subnet::create, |subnet, catalog| pb::CreateSubnetResponse {
            subnet: Some(render::subnet(&subnet, catalog, self.task_range(), 0)),
        })
    }

    fn associate_subnet_cidr_block(
        &self,
        request: Request<pb::AssociateSubnetCidrBlockRequest>,
    ) -> Reply<'_, pb::AssociateSubnetCidrBlockResponse> {
        self.edit_vpc(request, ipv6::associate_subnet, |block, _| subnet_block(block, "associated"))
    }

    fn disassociate_subnet_cidr_block(
        &self,
        request: Request<pb::DisassociateSubnetCidrBlockRequest>,
    ) -> Reply<'_, pb::AssociateSubnetCidrBlockResponse> {
        self.edit_vpc(request, ipv6::disassociate_subnet, |block, _| subnet_block(block, "disassociated"))
    }

    fn create_default_subnet(
        &self,
        request: Request<pb::CreateDefaultSubnetRequest>,
    ) -> Reply<'_, pb::CreateSubnetResponse> {
        self.edit_vpc(request, subnet::create_default, |subnet, catalog| pb::CreateSubnetResponse {
            subnet: Some(render::subnet(&subnet, catalog, self.task_range(), 0)),
        })
    }

    fn create_network_acl(
        &self,
        request: Request<pb::CreateNetworkAclRequest>,
    ) -> Reply<'_, pb::CreateNetworkAclResponse> {
        self.edit_vpc(request, acl::create, |acl, catalog| pb::CreateNetworkAclResponse {
            client_token: acl.client_token.clone(),
            network_acl: render::acls(&[acl], catalog).pop(),
        })
    }

    fn describe_network_acls(
        &self,
        request: Request<pb::DescribeNetworkAclsRequest>,
    ) -> Reply<'_, pb::DescribeNetworkAclsResponse> {
        self.read_vpc(request, |request, catalog| {
            let all = render::acls(&named(&request.network_acl_ids, catalog)?, catalog);
            let (network_acls, next_token) = select(all, &page!(request))?;
            Ok(pb::DescribeNetworkAclsResponse { network_acls, next_token })
        })
    }

    fn replace_network_acl_association(
        &self,
        request: Request<pb::ReplaceNetworkAclAssociationRequest>,
    ) -> Reply<'_, pb::ReplaceNetworkAclAssociationResponse> {
        self.edit_vpc(request, acl::replace_association, |id, _| pb::ReplaceNetworkAclAssociationResponse {
            new_association_id: Some(id),
        })
    }

    fn describe_dhcp_options(
        &self,
        request: Request<pb::DescribeDhcpOptionsRequest>,
    ) -> Reply<'_, pb::DescribeDhcpOptionsResponse> {
        self.read(request, |request, view| {
            let requested = page!(request, &request.dhcp_options_ids);
            let (dhcp_options, next_token) = select(vec![render::dhcp_options(view)], &requested)?;
            Ok(pb::DescribeDhcpOptionsResponse { dhcp_options, next_token })
        })
    }
}

// === impl Handlers ===

impl Handlers {
    /// Returns the CIDR block of the default VPC.
    pub(super) fn task_range(&self) -> Cidr {
        let parts = &self.shared().parts;
        parts.consensus.view().addressing(&parts.addressing).range
    }

    /// Serves a read like [`Self::read`], but from a `Catalog` of the region's VPC resources, including those of the
    /// default VPC.
    pub(super) fn read_vpc<'a, Q: ScopedRequest<Scope = State> + 'a, A: Send + 'static>(
        &'a self,
        request: Request<Q>,
        response: impl FnOnce(&Q, &Catalog<'_>) -> Result<A, ApiError> + Send + 'a,
    ) -> Reply<'a, A> {
        self.read(request, move |request, view| response(request, &self.vpc_catalog(view)))
    }

    /// Serves a write like [`Self::decide`], but with a `Catalog` of the region's VPC resources, including those of the
    /// default VPC.
    pub(super) fn edit_vpc<'a, Q: ScopedRequest<Scope = State> + 'a, T: Send + 'a, A: Send + 'static>(
        &'a self,
        request: Request<Q>,
        validate: fn(&Q, &Catalog<'_>, &mut Admission) -> MaybeAccepted<T>,
        response: impl FnOnce(T, &Catalog<'_>) -> A + Send + 'a,
    ) -> Reply<'a, A> {
        let validate = move |request: &Q, view: &State, admission: &mut Admission| {
            validate(request, &self.vpc_catalog(view), admission)
        };
        self.decide(request, validate, move |done| Ok(response(done.subject, &self.vpc_catalog(&done.view))))
    }

    fn vpc_catalog<'a>(&self, view: &'a State) -> Catalog<'a> {
        Catalog::new(view, &self.drivers(), self.shared().parts.consensus.view().level())
    }
}

fn cidr_block(
    (vpc_id, id, range): (String, String, IpRange),
    state: &str,
    view: &State,
) -> pb::AssociateVpcCidrBlockResponse {
    let (cidr_block_association, ipv6_cidr_block_association) = match range {
        IpRange::V4(cidr) => (Some(render::cidr_association(&id, cidr, state)), None),
        IpRange::V6(cidr) => {
            (None, Some(render::ipv6_association(&Ipv6Association { id, cidr }, state, view)))
        }
    };
    pb::AssociateVpcCidrBlockResponse {
        vpc_id: Some(vpc_id),
        cidr_block_association,
        ipv6_cidr_block_association,
    }
}

fn subnet_block((id, block): (String, Ipv6Association), state: &str) -> pb::AssociateSubnetCidrBlockResponse {
    let ipv6_cidr_block_association = Some(render::subnet_association(&block, state));
    pb::AssociateSubnetCidrBlockResponse { subnet_id: Some(id), ipv6_cidr_block_association }
}
