//! Berth's scheduling API: placement explanations, drains, rebalancing and quotas. It reads and changes the ECS state.

pub mod validate;
