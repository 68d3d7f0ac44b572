//! The `berth-proxy` binary: parses the arguments, sets up telemetry and calls [`berth_proxy::run`].
#![forbid(unsafe_code)]

use anyhow::Context as _;
use berth_process::identity::Component;
use berth_process::start_failure::{Records, Relay, ReportCall, Server};
use berth_process::{files, telemetry};
use berth_proto::host::v1::ReportStartFailuresRequest;
use berth_proto::host::v1::host_credentials_client::HostCredentialsClient;
use berth_proxy::config::Config;
use clap::Parser as _;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

// One worker thread is enough, because client connections are served on separate threads.
#[tokio::main(worker_threads = 1)]
async fn main() -> anyhow::Result<()> {
    berth_process::version::set_commit(option_env!("BERTH_COMMIT"));
    let config = Config::try_parse().unwrap_or_else(|error| {
        if error.use_stderr() {
            Records::of_this_host().write(Server::Proxy, &error.to_string());
        }
        error.exit()
    });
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
    let relay = Relay {
        component: Component::Proxy,
        identity: config.identity.clone(),
        data_dir: config.data_dir.clone(),
        controllers: config.controllers.clone(),
        host_name: config.host_name.clone(),
    };
    relay.run(Box::pin(berth_proxy::run(config)), report_start_failures).await
}

/// Tells a controller which servers of this host cannot start.
async fn report_start_failures(call: ReportCall) -> Result<(), tonic::Status> {
    let causes =
        call.failures.into_iter().map(|failure| (failure.server.program().to_owned(), failure.cause));
    let request = ReportStartFailuresRequest { host_name: call.host_name, causes: causes.collect() };
    let mut client = HostCredentialsClient::with_interceptor(call.channel, call.signer);
    client.report_start_failures(request).await.map(drop)
}
