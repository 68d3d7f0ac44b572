//! The `berth-agent` binary: parses arguments, loads the configuration, sets up telemetry and calls
//! [`berth_agent::run`].
#![forbid(unsafe_code)]

use std::process::ExitCode;

use anyhow::Context as _;
use berth_agent::config::{Config, Flags};
use berth_agent::{dns, lease, monitor, sandbox, volume};
use berth_process::identity::Component;
use berth_process::start_failure::{Records, Relay, ReportCall, Server};
use berth_process::{config, files, telemetry};
use berth_proto::host::v1::ReportStartFailuresRequest;
use berth_proto::host::v1::host_credentials_client::HostCredentialsClient;
use clap::Parser as _;

fn main() -> anyhow::Result<ExitCode> {
    berth_process::version::set_commit(option_env!("BERTH_COMMIT"));
    let mut arguments = std::env::args_os().skip(1);
    match arguments.next() {
        Some(first) if first == sandbox::COMMAND => return Ok(sandbox::run(arguments).into()),
        Some(first) if first == dns::process::COMMAND => {
            dns::process::run(arguments).context("run the DNS resolver")?;
            return Ok(ExitCode::SUCCESS);
        }
        Some(first) if first == volume::tool::COMMAND => return Ok(volume::tool::run(arguments)),
        Some(first) if first == lease::guard::COMMAND => {
            lease::guard::run(arguments).context("guard the host's lease")?;
            return Ok(ExitCode::SUCCESS);
        }
        Some(first) if first == monitor::loader::COMMAND => return Ok(monitor::loader::run()),
        _ => {}
    }
    run().map(|()| ExitCode::SUCCESS)
}

#[tokio::main]
async fn run() -> anyhow::Result<()> {
    let records = Records::of_this_host();
    let flags = Flags::try_parse().unwrap_or_else(|error| {
        if error.use_stderr() {
            records.write(Server::Agent, &error.to_string());
        }
        error.exit()
    });
    if flags.remove_task_network {
        return berth_agent::leave_host().await.map_err(anyhow::Error::msg);
    }
    let (file, unknown) = match &flags.config {
        Some(path) => config::load_file::<Config>(path)
            .inspect_err(|error| records.write(Server::Agent, &telemetry::chain(error).to_string()))?,
        None => (Config::default(), Vec::new()),
    };
    let (check, print) = (flags.check_config, flags.print_config);
    let config = flags.apply_to(file);
    let mut errors = config.validation_errors();
    if check {
        errors.extend(unknown.iter().map(|key| format!("{key}: unknown")));
    }
    if !errors.is_empty() {
        let cause = format!("invalid configuration:\n{}", errors.join("\n"));
        records.write(Server::Agent, &cause);
        anyhow::bail!(cause);
    }
    if print {
        use std::io::Write as _;
        let text = serde_json::to_string_pretty(&config).context("print the configuration")?;
        writeln!(std::io::stdout(), "{text}")?;
    }
    if check || print {
        return Ok(());
    }
    files::raise_open_file_limit();
    let _guard = telemetry::init(&telemetry::Config {
        source: telemetry::Source {
            service_name: "berth-agent",
            host_name: config.host_name.clone(),
            ..Default::default()
        },
        log: config.log.clone(),
        json: config.log_json,
        otlp_endpoint: config.otlp_endpoint.clone(),
    })
    .context("set up telemetry")?;
    for key in unknown {
        tracing::warn!(key, "the configuration file has an unknown key");
    }
    let relay = Relay {
        component: Component::Agent,
        identity: config.identity.clone(),
        data_dir: config.data_dir.clone(),
        controllers: config.controllers.clone(),
        host_name: config.host_name.clone(),
    };
    relay.run(Box::pin(berth_agent::run(config)), report_start_failures).await
}

/// Tells a controller which servers of this host cannot start.
async fn report_start_failures(call: ReportCall) -> Result<(), tonic::Status> {
    let causes =
        call.failures.into_iter().map(|failure| (failure.server.program().to_owned(), failure.cause));
    let request = ReportStartFailuresRequest { host_name: call.host_name, causes: causes.collect() };
    let mut client = HostCredentialsClient::with_interceptor(call.channel, call.signer);
    client.report_start_failures(request).await.map(drop)
}
