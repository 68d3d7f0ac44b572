//! The limits of EC2, and what happens when each is reached.

/// Rules of a security group in either direction; more are refused. Source: VPC quotas.
pub const RULES_PER_GROUP: usize = 60;

/// VPCs of a region; another is rejected.
pub const VPCS: usize = 500;
/// Subnets of a region, and likewise route tables, gateways, endpoints and network ACLs; another is rejected.
pub const VPC_RESOURCES: usize = 5_000;
/// Elastic IP addresses of a region; another is rejected. They come from one /24.
pub const ADDRESSES: usize = 250;
/// CIDR blocks of a VPC; another is rejected. Source: VPC quotas.
pub const CIDRS_PER_VPC: usize = 5;
/// Routes of a route table; another is rejected.
pub const ROUTES_PER_TABLE: usize = 50;
/// Entries of a network ACL; another is rejected. Source: VPC quotas, 20 in each direction.
pub const ENTRIES_PER_ACL: usize = 40;
/// Route tables, subnets and security groups of an endpoint together; more are rejected.
pub const IDS_PER_ENDPOINT: usize = 200;
/// The policy of an endpoint; a larger one is rejected.
pub const ENDPOINT_POLICY_BYTES: usize = 2_048;
/// Resources in one CreateTags or DeleteTags request, or endpoints in DeleteVpcEndpoints. Source: EC2 API.
pub const IDS_PER_REQUEST: usize = 1_000;

/// Launch templates of a region; another is rejected. Source: EC2 user guide, "Restrictions for launch templates".
pub const LAUNCH_TEMPLATES: usize = 5_000;
/// Versions of one launch template; another is rejected. Source: the same.
pub const TEMPLATE_VERSIONS: usize = 10_000;
/// The encoded `LaunchTemplateData` of one version; a larger one is rejected.
pub const TEMPLATE_DATA_BYTES: usize = 64 << 10;
/// All versions of a region together, because every controller holds them in memory; another is rejected.
pub const ALL_TEMPLATES_BYTES: usize = 32 << 20;
/// User data before it is encoded as base64; more is rejected. Source: EC2 API, `UserData`.
pub const USER_DATA_BYTES: usize = 16 << 10;
/// What decompression and shell variables may add while user data is read; beyond it, it is rejected.
pub const EXPANDED_USER_DATA_BYTES: usize = 256 << 10;
