//! Berth's scheduling API: placement explanations, drains and rebalancing. It reads and changes the ECS state.

pub mod validate;
