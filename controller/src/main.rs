//! The `berth-controller` binary: parses the configuration, sets up telemetry, and calls [`berth_controller::run`].

use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};

use anyhow::Context as _;
use berth_controller::config::{Args, Config, Intent};
use berth_controller::{Environment, Threads, rebuild, run};
use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_process::files;
use berth_process::identity::ClusterIdentity;
use berth_process::net::{self, Connector};
use berth_process::shutdown::Shutdown;
use berth_process::start_failure::{Records, Server};
use berth_process::telemetry;
use berth_raft::Storage;
use clap::Parser;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    berth_process::version::set_commit(option_env!("BERTH_COMMIT"));
    let records = Records::of_this_host();
    match start(&records) {
        Ok(code) => code,
        Err(error) => {
            records.write_exit(Server::Controller, &format!("{error:#}"));
            print_error(&format!("berth-controller: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

fn start(records: &Records) -> anyhow::Result<ExitCode> {
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    // `berth upgrade` asks both the installed controller and the new one.
    if arguments == ["feature-level"] {
        print(&berth_state::level::SUPPORTED.to_string());
        return Ok(ExitCode::SUCCESS);
    }
    if let [command, directory] = &arguments[..]
        && command == rebuild::COMMAND
    {
        let fetched = rebuild::fetch(std::io::stdin(), directory.as_ref());
        print(&tokio::runtime::Runtime::new()?.block_on(fetched)?);
        return Ok(ExitCode::SUCCESS);
    }
    let args = Args::try_parse().unwrap_or_else(|error| {
        if error.use_stderr() {
            records.write(Server::Controller, &error.to_string());
        }
        error.exit()
    });
    let mut config = match args.resolve()? {
        Intent::Run(config) => config,
        Intent::Checked => return Ok(ExitCode::SUCCESS),
        Intent::Print(text) => {
            print(&text);
            return Ok(ExitCode::SUCCESS);
        }
    };
    files::raise_open_file_limit();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let handlers = tokio::runtime::Builder::new_multi_thread().thread_name("handler").enable_all().build()?;
    runtime.block_on(serve(&mut config, Threads::separate(handlers.handle().clone())))
}

async fn serve(config: &mut Config, threads: Threads) -> anyhow::Result<ExitCode> {
    let telemetry = telemetry::Config {
        source: telemetry::Source {
            service_name: "berth-controller",
            instance: if config.advertise.is_empty() {
                config.listen.to_string()
            } else {
                config.advertise.clone()
            },
            ..Default::default()
        },
        log: config.log.clone(),
        json: config.log_json,
        otlp_endpoint: config.otlp_endpoint.clone(),
    };
    let _guard = telemetry::init(&telemetry).context("cannot set up telemetry")?;
    let identity = ClusterIdentity::load(&config.identity)?;
    if let Some(dir) = &config.time_zones {
        load_time_zones(dir).with_context(|| format!("cannot read time zones from {}", dir.display()))?;
    }
    let own_address = config.follow_address();
    let listen = net::bind(config.listen).with_context(|| format!("cannot listen on {}", config.listen))?;
    let ops_listen =
        net::bind(config.ops_listen).with_context(|| format!("cannot listen on {}", config.ops_listen))?;
    let certificate = identity.authority.issue(&config.certificate_names())?;
    let shutdown = Shutdown::new();
    shutdown.enforce_exit_deadline();
    let signalled = shutdown.clone();
    let environment = Environment {
        listen,
        ops_listen: Some(ops_listen),
        bind: net::bind,
        connector: Connector::tcp(Some(identity.trusted_ca_pem())),
        certificate: Some(certificate),
        web: None,
        drivers: None,
        before_round: None,
        storage: Storage::Directory(config.data_dir.clone()),
        clock: Clock::system(),
        entropy: Entropy::system(),
        shutdown: shutdown.clone(),
        threads,
        signal: Box::pin(async move { signalled.wait_for_signal().await }),
    };
    let mut running = Box::pin(run(config, &identity, environment));
    let moved = async {
        config.await_new_address(own_address?).await;
        Some(())
    };
    tokio::select! {
        // Cancel-safe: the other branch awaits it again.
        ended = &mut running => ended?,
        // Cancel-safe: it only observes.
        Some(()) = moved => {
            let was_stopping = shutdown.token().is_cancelled();
            shutdown.trigger();
            let ended = running.await;
            if !was_stopping {
                // Restarts the process, because listeners, certificates and Raft read the address only at the start.
                // `exec` needs no service manager.
                let error = Command::new(std::env::current_exe()?).args(std::env::args_os().skip(1)).exec();
                return Err(error).context("cannot restart with the host's new address");
            }
            ended?;
        }
    }
    Ok(if shutdown.failed() { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

fn load_time_zones(dir: &std::path::Path) -> anyhow::Result<()> {
    let database = jiff::tz::TimeZoneDatabase::from_dir(dir)?;
    let zones = database.available().map(|name| Ok((name.to_string(), database.get(name.as_str())?)));
    let zones: std::collections::BTreeMap<_, _> = zones.collect::<anyhow::Result<_>>()?;
    anyhow::ensure!(!zones.is_empty(), "it has no time zone files");
    berth_types::core::schedule::zone::override_rules(zones);
    Ok(())
}

#[expect(clippy::print_stderr, reason = "logging starts only after the configuration is loaded")]
fn print_error(message: &str) {
    eprintln!("{message}");
}

#[expect(clippy::print_stdout, reason = "--print-config is for standard output")]
fn print(text: &str) {
    println!("{text}");
}
