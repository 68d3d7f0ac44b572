//! The harness of the end-to-end tests.
//!
//! A test starts a [`fleet::Fleet`], acts on it, and waits for the expected result with [`wait::until`]. When a test
//! panics or is killed, everything it started is cleaned up. Processes get the parent-death signal, hosts end with
//! their init process, and the next run removes the containers (see [`slot`]).

pub mod api;
pub mod binary;
pub mod cgroups;
pub mod chance;
pub mod client;
pub mod collector;
pub mod command;
pub mod daemon;
pub mod engine;
pub mod fleet;
pub mod hosts;
pub mod http;
pub mod identity_provider;
pub mod lock;
pub mod log_scan;
pub mod machines;
pub mod monitoring;
pub mod oci;
pub mod package;
pub mod port;
pub mod probe;
pub mod registry;
pub mod release;
pub mod requirement;
pub mod seaweed;
pub mod simulation;
pub mod site;
pub mod slot;
pub mod software;
pub mod timing;
pub mod wait;
pub mod watchdog;

pub use requirement::{
    require_aws_clients, require_aws_provider, require_browser, require_busybox, require_docker,
    require_go_program, require_hosts, require_identity_provider, require_jwt_clients, require_moto,
    require_named, require_netem, require_nfs, require_quotas, require_registry, require_restic,
    require_runsc, require_session_plugin, require_shell_image, require_skopeo, require_tofu,
    require_wireguard,
};
