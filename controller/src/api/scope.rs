//! The scope of a request: an ECS cluster, a region, or the whole installation.
//!
//! The scope selects the part of the replicated state that a handler reads, and is recorded in the trace.

use std::sync::Arc;

use berth_state::state::{Installation, RegionView, State, View};
use berth_types::core::id::Region;

/// A request type that declares whether it applies to one region or to the whole installation. The request may also
/// name an ECS cluster.
pub(crate) trait ScopedRequest: Send + Sync {
    /// The state that the request's handler reads: a region's [`State`], or the [`Installation`].
    type Scope: Scope;

    /// Returns the cluster name or ARN in the request, if it has one.
    fn cluster(&self) -> Option<&str> {
        None
    }
}

/// The part of the state that a request reads: one region, or the whole installation.
pub(crate) trait Scope: Send + Sync + 'static {
    /// Whether the scope is one region, as opposed to the whole installation.
    const IS_REGION: bool;

    /// Returns the part of the whole replicated state that a request to `region` reads.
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

/// A request that names several resources, paired with the name of one of them.
impl<Q: Send + Sync> ScopedRequest for (String, Q) {
    type Scope = State;
}

/// Declares whether request types address the whole installation, a region or a cluster. The types come from the
/// package that the caller imports as `pb`.
macro_rules! request_scope {
    (global: $($request:ident),+ $(,)?) => {
        $(impl $crate::api::scope::ScopedRequest for pb::$request {
            type Scope = berth_state::state::Installation;
        })+
    };
    (region: $($request:ident),+ $(,)?) => {
        $(impl $crate::api::scope::ScopedRequest for pb::$request {
            type Scope = berth_state::state::State;
        })+
    };
    (cluster(|$this:ident| $cluster:expr): $($request:ident),+ $(,)?) => {
        $(impl $crate::api::scope::ScopedRequest for pb::$request {
            type Scope = berth_state::state::State;

            fn cluster(&self) -> Option<&str> {
                let $this = self;
                $cluster
            }
        })+
    };
}
pub(crate) use request_scope;
