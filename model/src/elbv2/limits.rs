//! The limits of Elastic Load Balancing, and what happens when each is reached.

/// Load balancers of a region, listeners of one, and target groups. Source: ELB user guide, "Quotas for your Application Load Balancers".
pub const BALANCERS: usize = 50;

/// See [`BALANCERS`].
pub const LISTENERS_PER_BALANCER: usize = 50;

/// See [`BALANCERS`].
pub const TARGET_GROUPS: usize = 3_000;

/// Target groups between which one action divides requests.
pub const GROUPS_PER_ACTION: usize = 5;

/// Target groups that the rules and listeners of a load balancer forward to. See [`BALANCERS`].
pub const GROUPS_PER_BALANCER: usize = 100;

/// Values in the conditions of one rule, and signs for any text in them. See [`BALANCERS`].
pub const VALUES_PER_RULE: usize = 5;

/// See [`VALUES_PER_RULE`].
pub const WILDCARDS_PER_RULE: usize = 6;

/// Targets of a target group that were registered by hand. See [`BALANCERS`].
pub const TARGETS_PER_GROUP: usize = 1_000;

/// What a regular expression of a rule may take once it is compiled; a larger one is refused. Proxies have the same bound.
pub const EXPRESSION_BYTES: usize = 1 << 20;

/// Certificates of a listener beside its default one. See [`BALANCERS`].
pub const CERTIFICATES_PER_LISTENER: usize = 25;

/// Stickiness policies of a Classic Load Balancer; one more is rejected. Each listener can use one.
pub const POLICIES_PER_BALANCER: usize = 100;
