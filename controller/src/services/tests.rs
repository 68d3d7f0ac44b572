//! API tests against a single controller, with real handlers, middleware, network, validation and state. Only Raft
//! replication is left out.

mod account;
mod admin;
mod agents;
mod automation;
mod capacity_provider;
mod cluster;
mod collected_metrics;
mod conditions;
mod consensus;
mod container_instance;
mod controller;
mod coverage;
mod daemon;
mod definition;
mod domain;
mod dry_run;
mod federation;
mod fixture;
mod generated;
mod identity;
mod layers;
mod log;
mod login;
mod maintenance;
mod missing_gateways;
mod permissions;
mod policies;
mod projects;
mod protection;
mod pull;
mod pull_through_cache;
mod quarantine;
mod roles;
mod scheduler;
mod sealed_urls;
mod service;
mod service_deployment;
mod sessions;
mod state_budget;
mod sts;
mod task;
mod task_definition;
mod task_set;

/// Defines a test for each case, with its own controller. Each case declares an operation and an outcome, and the test
/// checks that such a call was made.
macro_rules! cases {
    (
        $package:literal,
        $(($operation:ident, $kind:ident, $name:ident, async |$controller:ident| $body:block)),+ $(,)?
    ) => {
        /// The operations that these cases cover, each with its outcome: success or rejection.
        pub(in crate::services::tests) const COVERED: &[(&str, $crate::services::tests::coverage::Kind)] = &[$((
            concat!($package, ".", stringify!($operation)),
            $crate::services::tests::coverage::Kind::$kind,
        )),+];
        $(
            #[tokio::test]
            async fn $name() {
                let $controller = $crate::services::tests::controller::Controller::start().await;
                $body
                $controller.check_called(stringify!($operation), $crate::services::tests::coverage::Kind::$kind);
            }
        )+
    };
}
use cases;
