//! The scope of a request: a cluster, a region, or the whole deployment.
//!
//! The scope selects the view that a handler reads, and is recorded in the trace.

/// A request that may name a cluster.
pub(crate) trait InCluster: Send + Sync {
    /// Whether it is about a region, and not about the deployment.
    const IS_OF_REGION: bool = true;

    /// The name or ARN in it.
    fn cluster(&self) -> Option<&str> {
        None
    }
}

/// One of several things that a request is about.
impl<Q: Send + Sync> InCluster for (String, Q) {}

/// Declares the scope of request types from the package that the caller imports as `pb`.
macro_rules! request_scope {
    (global: $($request:ident),+ $(,)?) => {
        $(impl $crate::api::scope::InCluster for pb::$request {
            const IS_OF_REGION: bool = false;
        })+
    };
    (region: $($request:ident),+ $(,)?) => {
        $(impl $crate::api::scope::InCluster for pb::$request {})+
    };
    (cluster(|$this:ident| $cluster:expr): $($request:ident),+ $(,)?) => {
        $(impl $crate::api::scope::InCluster for pb::$request {
            fn cluster(&self) -> Option<&str> {
                let $this = self;
                $cluster
            }
        })+
    };
}
pub(crate) use request_scope;
