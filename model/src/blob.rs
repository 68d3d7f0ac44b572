//! The replicated state's references to the blob store. Blob contents are never in the state.

pub mod view;
