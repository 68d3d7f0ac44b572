//! What the state says about the blob store. The bytes themselves are never in the state.

pub mod view;
