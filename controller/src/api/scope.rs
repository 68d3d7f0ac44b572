//! The scope of a request: a cluster, a region, or the whole deployment.
//!
//! The scope selects the view that a handler reads, and is recorded in the trace.

use std::sync::Arc;

use berth_model::core::id::Region;
use berth_model::state::{Installation, RegionView, State, View};

/// A request that may name a cluster.
pub(crate) trait InCluster: Send + Sync {
    /// What its handler reads: a region's [`State`], or the [`Installation`].
    type Scope: Scope;

    /// The name or ARN in it.
    fn cluster(&self) -> Option<&str> {
        None
    }
}

/// The part of the state that a request is about.
pub(crate) trait Scope: Send + Sync + 'static {
    /// Whether it is a region, and not the installation.
    const IS_REGION: bool;

    /// That part, for a request to `region`.
    fn select(whole: &View, region: Option<&Region>) -> Arc<Self>;
}

impl Scope for State {
    const IS_REGION: bool = true;

    fn select(whole: &View, region: Option<&Region>) -> RegionView {
        whole.in_region(region)
    }
}

impl Scope for Installation {
    const IS_REGION: bool = false;

    fn select(whole: &View, _: Option<&Region>) -> View {
        Arc::clone(whole)
    }
}

/// One of several things that a request is about.
impl<Q: Send + Sync> InCluster for (String, Q) {
    type Scope = State;
}

/// Declares the scope of request types from the package that the caller imports as `pb`.
macro_rules! request_scope {
    (global: $($request:ident),+ $(,)?) => {
        $(impl $crate::api::scope::InCluster for pb::$request {
            type Scope = berth_model::state::Installation;
        })+
    };
    (region: $($request:ident),+ $(,)?) => {
        $(impl $crate::api::scope::InCluster for pb::$request {
            type Scope = berth_model::state::State;
        })+
    };
    (cluster(|$this:ident| $cluster:expr): $($request:ident),+ $(,)?) => {
        $(impl $crate::api::scope::InCluster for pb::$request {
            type Scope = berth_model::state::State;

            fn cluster(&self) -> Option<&str> {
                let $this = self;
                $cluster
            }
        })+
    };
}
pub(crate) use request_scope;
