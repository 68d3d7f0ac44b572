//! The quotas and limits of Elastic Load Balancing. A request that exceeds one is rejected.
//!
//! Manual section: Load balancers.

/// The maximum number of load balancers in a region. Source: ELB user guide, "Quotas for your Application Load
/// Balancers".
pub const BALANCERS: usize = 50;

/// The maximum number of listeners of a load balancer. For the source, see [`BALANCERS`].
pub const LISTENERS_PER_BALANCER: usize = 50;

/// The maximum number of target groups in a region. For the source, see [`BALANCERS`].
pub const TARGET_GROUPS: usize = 3_000;

/// The maximum number of target groups that one forward action can split requests between.
pub const GROUPS_PER_ACTION: usize = 5;

/// The maximum number of target groups that a load balancer's listeners and rules can forward to. For the source, see
/// [`BALANCERS`].
pub const GROUPS_PER_BALANCER: usize = 100;

/// The maximum number of values in the conditions of one rule. For the source, see [`BALANCERS`].
pub const VALUES_PER_RULE: usize = 5;

/// The maximum number of wildcards in the conditions of one rule. For the source, see [`BALANCERS`].
pub const WILDCARDS_PER_RULE: usize = 6;

/// The maximum number of manually registered targets in a target group. For the source, see [`BALANCERS`].
pub const TARGETS_PER_GROUP: usize = 1_000;

/// The maximum compiled size of a regular expression in a rule. A larger one is rejected. Proxies apply the same limit.
pub const EXPRESSION_BYTES: usize = 1 << 20;

/// The maximum number of certificates of a listener, not counting the default certificate. For the source, see
/// [`BALANCERS`].
pub const CERTIFICATES_PER_LISTENER: usize = 25;

/// The maximum number of stickiness policies of a Classic Load Balancer. Each listener can use one of them.
pub const POLICIES_PER_BALANCER: usize = 100;

/// The maximum number of trust stores in a region.
pub const TRUST_STORES: usize = 20;

/// The maximum number of CA certificates in a trust store.
pub const CERTIFICATES_PER_TRUST_STORE: usize = 25;

/// The maximum size of a trust store's bundle of CA certificates.
pub const CA_BUNDLE_BYTES: usize = 256 << 10;

/// The maximum number of revocation lists in a trust store.
pub const REVOCATION_LISTS: usize = 30;

/// The maximum total size of a trust store's revocation lists. A whole trust store must fit into one log entry.
pub const REVOCATION_BYTES: usize = 1 << 20;

/// The maximum length of a URL, client secret or other text in the settings of a login.
pub const LOGIN_TEXT_BYTES: usize = 1_024;

/// The maximum number of groups that the login of a service admits.
pub const LOGIN_GROUPS: usize = 20;
