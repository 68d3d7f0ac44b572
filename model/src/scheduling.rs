//! Berth's scheduling API: placement explanations, drains and rebalancing. It works on the tables of ECS.

pub mod validate;
