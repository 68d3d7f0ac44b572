//! The `berth-proxy` binary: parses the arguments, sets up telemetry and calls [`berth_proxy::run`].
#![forbid(unsafe_code)]

use anyhow::Context as _;
use berth_process::{files, telemetry};
use berth_proxy::config::Config;
use clap::Parser as _;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

// One worker thread is enough, because client connections are served on separate threads.
#[tokio::main(worker_threads = 1)]
async fn main() -> anyhow::Result<()> {
    berth_process::version::set_commit(option_env!("BERTH_COMMIT"));
    let config = Config::parse();
    files::raise_open_file_limit();
    let _guard = telemetry::init(&telemetry::Config {
        source: telemetry::Source {
            service_name: "berth-proxy",
            host_name: config.host_name.clone(),
            ..Default::default()
        },
        log: config.log.clone(),
        json: config.log_json,
        otlp_endpoint: config.otlp_endpoint.clone(),
    })
    .context("set up telemetry")?;
    berth_proxy::run(config).await
}
