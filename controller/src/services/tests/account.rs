//! Tests of ECS resource tags and account settings.

mod setting;
mod tag;

pub(super) use setting::COVERED as SETTINGS;
pub(super) use tag::COVERED as TAGS;
