//! The limits of EC2, and what happens when each is reached.
//!
//! Manual section: VPC.

/// The maximum number of rules in each direction of a security group; more are rejected. Source: VPC quotas.
pub const RULES_PER_GROUP: usize = 60;

/// The maximum number of entries of a prefix list; more are rejected.
pub const PREFIX_LIST_ENTRIES: usize = 100;

/// The maximum number of VPCs in a region; more are rejected.
pub const VPCS: usize = 500;
/// The maximum number of subnets in a region, and likewise of route tables, gateways, endpoints and network ACLs; more
/// are rejected.
pub const VPC_RESOURCES: usize = 5_000;
/// The maximum number of elastic IP addresses in a region; more are rejected. They come from one /24.
pub const ADDRESSES: usize = 250;
/// The maximum number of secondary or zonal addresses of a NAT gateway; more are rejected.
pub const NAT_ADDRESSES: usize = 96;
/// The maximum number of CIDR blocks of a VPC in each address family; more are rejected. Source: VPC quotas.
pub const CIDRS_PER_VPC: usize = 5;
/// The maximum number of routes in a route table; more are rejected.
pub const ROUTES_PER_TABLE: usize = 50;
/// The maximum number of entries in a network ACL; more are rejected. Source: VPC quotas, 20 in each direction.
pub const ENTRIES_PER_ACL: usize = 40;
/// The maximum total of route tables, subnets and security groups of a VPC endpoint; more are rejected.
pub const IDS_PER_ENDPOINT: usize = 200;
/// The maximum size of a VPC endpoint's policy; a larger one is rejected.
pub const ENDPOINT_POLICY_BYTES: usize = 2_048;
/// The maximum number of resources in one CreateTags or DeleteTags request, or of endpoints in DeleteVpcEndpoints.
/// Source: EC2 API.
pub const IDS_PER_REQUEST: usize = 1_000;

// Manual section: Launch templates.
/// The maximum number of launch templates in a region; more are rejected. Source: EC2 user guide, "Restrictions for
/// launch templates".
pub const LAUNCH_TEMPLATES: usize = 5_000;
// Manual section: Launch templates.
/// The maximum number of versions of one launch template; more are rejected. Source: EC2 user guide, "Restrictions for
/// launch templates".
pub const TEMPLATE_VERSIONS: usize = 10_000;
// Manual section: Launch templates.
/// The maximum encoded size of one version's `LaunchTemplateData`; larger data is rejected.
pub const TEMPLATE_DATA_BYTES: usize = 64 << 10;
// Manual section: Launch templates.
/// The maximum total size of all launch template versions in a region. A version that would exceed it is rejected.
///
/// Every controller holds them in memory.
pub const ALL_TEMPLATES_BYTES: usize = 32 << 20;
// Manual section: Launch templates.
/// The maximum size of user data before base64 encoding; more is rejected. Source: EC2 API, `UserData`.
pub const USER_DATA_BYTES: usize = 16 << 10;
// Manual section: Launch templates.
/// The maximum number of bytes that decompression and shell variable expansion may add while user data is parsed. User
/// data that needs more is rejected.
pub const EXPANDED_USER_DATA_BYTES: usize = 256 << 10;
