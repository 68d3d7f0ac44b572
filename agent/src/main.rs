//! The `berth-agent` binary: parses arguments, loads the configuration, sets up telemetry and calls
//! [`berth_agent::run`].
#![forbid(unsafe_code)]

use std::process::ExitCode;

use anyhow::Context as _;
use berth_agent::config::{Config, Flags};
use berth_agent::{lease, names, sandbox, volume};
use berth_process::{config, files, telemetry};
use clap::Parser as _;

fn main() -> anyhow::Result<ExitCode> {
    let mut arguments = std::env::args_os().skip(1);
    match arguments.next() {
        Some(first) if first == sandbox::COMMAND => return Ok(sandbox::run(arguments).into()),
        Some(first) if first == names::process::COMMAND => {
            names::process::run(arguments).context("run the DNS resolver")?;
            return Ok(ExitCode::SUCCESS);
        }
        Some(first) if first == volume::tool::COMMAND => return Ok(volume::tool::run(arguments)),
        Some(first) if first == lease::guard::COMMAND => {
            lease::guard::run(arguments).context("guard the host's lease")?;
            return Ok(ExitCode::SUCCESS);
        }
        _ => {}
    }
    run().map(|()| ExitCode::SUCCESS)
}

#[tokio::main]
async fn run() -> anyhow::Result<()> {
    let flags = Flags::parse();
    if flags.remove_task_network {
        return berth_agent::leave_host().await.map_err(anyhow::Error::msg);
    }
    let (file, unknown) = match &flags.config {
        Some(path) => config::load_file::<Config>(path)?,
        None => (Config::default(), Vec::new()),
    };
    let (check, print) = (flags.check_config, flags.print_config);
    let config = flags.over(file);
    let mut mistakes = config.mistakes();
    if check {
        mistakes.extend(unknown.iter().map(|key| format!("{key}: unknown")));
    }
    anyhow::ensure!(mistakes.is_empty(), "invalid configuration:\n{}", mistakes.join("\n"));
    if print {
        use std::io::Write as _;
        let text = serde_json::to_string_pretty(&config).context("print the configuration")?;
        writeln!(std::io::stdout(), "{text}")?;
    }
    if check || print {
        return Ok(());
    }
    files::open_as_many_as_allowed();
    let _guard = telemetry::init(&telemetry::Config {
        service_name: "berth-agent",
        log: config.log.clone(),
        json: config.log_json,
        otlp_endpoint: config.otlp_endpoint.clone(),
    })
    .context("set up telemetry")?;
    for key in unknown {
        tracing::warn!(key, "the configuration file has an unknown key");
    }
    berth_agent::run(config).await
}
