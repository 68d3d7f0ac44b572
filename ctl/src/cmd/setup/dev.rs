//! `berth dev`: runs a development cluster on the local machine.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use serde::Serialize;

use crate::context::Context;
use crate::dev::{self, DevOptions, Kind, Member, State};
use crate::failure::{Exit, Failure, OrUsage as _};
use crate::table::{Cell, Table, Visibility};

/// Run a whole cluster on this machine
#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "\
Starts controllers and agents, waits until they are ready, and switches to the profile `dev`. Running it
again restarts stopped processes. Ctrl-C stops the processes; containers, machines and state remain until
`berth dev down`. As root, the cluster has the machine driver `local`, with which `berth capacity` adds hosts.
--region sets its region, which is us-east-1 by default.

Examples:
  berth dev
  berth dev --controllers 3 --agents 3 --zones a,b,c --detach
  berth dev status
  berth dev down"
)]
pub(crate) struct Dev {
    #[command(subcommand)]
    verb: Option<Verb>,
    #[command(flatten)]
    up: Up,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Stop the cluster and delete its machines, containers, state and profile
    Down(StateDir),
    /// List the cluster's processes; exits with 5 if one is not running
    Status(StateDir),
}

/// The state directory of the dev cluster
#[derive(Clone, Debug, Args)]
struct StateDir {
    /// State directory [default: ~/.config/berth/dev, or dev in $BERTH_HOME]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

#[derive(Debug, Args)]
struct Up {
    /// Number of controllers; three tolerate one failure [default: 1]
    #[arg(long, value_name = "1|3", value_parser = parse_controller_count)]
    controllers: Option<usize>,
    /// Number of agents; they share CPU and memory equally, and only one runs awsvpc tasks [default: 1]
    #[arg(long, value_name = "COUNT")]
    agents: Option<usize>,
    /// Availability zones, assigned to agents round robin [default: a,b,c]
    #[arg(long, value_delimiter = ',', value_name = "NAME,...")]
    zones: Vec<String>,
    /// Container runtime: docker, or sim to simulate containers [default: docker]
    #[arg(long, value_name = "NAME", value_parser = ["docker", "sim"])]
    runtime: Option<String>,
    /// Docker address, such as unix:///var/run/docker.sock
    #[arg(long, env = "DOCKER_HOST", value_name = "URL")]
    docker_host: Option<String>,
    /// Do not configure the machine driver `local`, which adds a network interface and firewall rules
    #[arg(long)]
    no_driver: bool,
    /// The account in ARNs, for a project that names its own [default: 000000000000]
    #[arg(long, value_name = "DIGITS")]
    account: Option<String>,
    /// Run in the background once the cluster is ready
    #[arg(short, long)]
    detach: bool,
    #[command(flatten)]
    place: StateDir,
}

fn parse_controller_count(text: &str) -> Result<usize, String> {
    match text.parse::<usize>() {
        Ok(count @ (1 | 3 | 5)) => Ok(count),
        _ => Err("must be an odd number up to 5, so that a quorum survives a failure".to_owned()),
    }
}

/// How often the processes of a foreground dev cluster are checked.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);

/// One process in the output of `berth dev status`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ProcessStatus<'a> {
    #[serde(flatten)]
    member: &'a Member,
    running: bool,
    log_file: PathBuf,
}

// === impl Dev ===

impl Dev {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        match self.verb {
            None => self.up.run(context).await,
            Some(Verb::Down(place)) => {
                dev::down(context, &place.path(context)?).await?;
                Ok(Exit::Success)
            }
            Some(Verb::Status(place)) => status(context, &place.path(context)?),
        }
    }
}

// === impl StateDir ===

impl StateDir {
    fn path(&self, context: &Context) -> Result<PathBuf, Failure> {
        let dir = self.dir.clone().unwrap_or_else(|| context.home.join("dev"));
        std::path::absolute(&dir).or_usage(|| format!("finding {}", dir.display()))
    }
}

// === impl Up ===

impl Up {
    async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let dir = self.place.path(context)?;
        let wanted = DevOptions {
            controllers: self.controllers,
            agents: self.agents,
            zones: self.zones,
            runtime: self.runtime,
            docker_host: self.docker_host.filter(|host| !host.is_empty()),
            no_driver: self.no_driver,
            account: self.account,
        };
        let mut begun = Vec::new();
        let started = tokio::select! {
            started = dev::up(context, &dir, &wanted, &mut begun) => started,
            // `dev::up` is not cancel-safe. However, it records each process that it starts in the state file, so the
            // code below can stop those processes.
            () = stop_signal() => Err(Failure::wait_failed("interrupted while starting")),
        };
        let mut state = match started {
            Ok(state) => state,
            Err(failure) => {
                // Stop only the processes that this command started. Those that were already running continue.
                if let Ok(Some(mut state)) = State::load(&dir) {
                    dev::stop_processes(&mut state, &dir, |member| begun.contains(&member.name)).await?;
                }
                return Err(failure);
            }
        };
        if begun.is_empty() {
            context.output.note("It was already running; `berth dev down` removes it.");
            return Ok(Exit::Success);
        }
        if state.agents().count() > 1 && state.runtime != "sim" {
            context.output.note(
                "The agents share this machine, so only one of them can give tasks their own IP address. All \
                 tasks in network mode awsvpc, which includes those of Compose files, run on that agent.",
            );
        }
        if state.runtime == "sim" {
            context.output.note("Tasks are simulated: they become healthy targets, but serve no requests.");
        }
        context.output.note(NEXT_STEPS);
        if self.detach {
            context.output.note("It runs in the background; `berth dev down` removes it.");
            return Ok(Exit::Success);
        }
        context.output.note("Ctrl-C stops it.");
        let ended = watch(&state, &dir).await;
        dev::stop_processes(&mut state, &dir, |_| true).await?;
        context.output.note(
            "Stopped. Containers and machines keep running: `berth dev` adopts them again, `berth dev down` \
             removes everything.",
        );
        match ended {
            Some(failure) => Err(failure),
            None => Ok(Exit::Success),
        }
    }
}

const NEXT_STEPS: &str = "\
The profile `dev` is the current one. Try:
  berth run --image alpine -- echo hello
  berth up web .      (in a folder with a Dockerfile)
  eval \"$(berth env)\"    (for Terraform, the CDK and the AWS CLI)
  berth instance list
  berth events -f";

/// Waits for a stop signal (returns `None`) or for a process of the dev cluster to exit (returns the failure).
async fn watch(state: &State, dir: &Path) -> Option<Failure> {
    let mut look = tokio::time::interval(WATCH_INTERVAL);
    loop {
        tokio::select! {
            // Cancel-safe: the next iteration listens for signals again.
            () = stop_signal() => return None,
            // Cancel-safe: a cancelled wait consumes no tick.
            _ = look.tick() => {
                if let Some(failure) = dev::first_exited(state, dir) {
                    return Some(failure);
                }
            }
        }
    }
}

async fn stop_signal() {
    use tokio::signal::unix::{SignalKind, signal};
    let Ok(mut terminate) = signal(SignalKind::terminate()) else {
        return std::future::pending().await;
    };
    tokio::select! {
        _ = tokio::signal::ctrl_c() => {}
        _ = terminate.recv() => {}
    }
}

fn status(context: &Context, dir: &Path) -> Result<Exit, Failure> {
    let Some(state) = State::load(dir)? else {
        return Err(Failure::rejected("there is no dev cluster here").hint("`berth dev` starts one"));
    };
    let shown: Vec<ProcessStatus<'_>> = state
        .members
        .iter()
        .map(|member| ProcessStatus {
            member,
            running: member.is_running(dir),
            log_file: member.log_file(dir),
        })
        .collect();
    context.output.document(
        &shown,
        || shown.iter().map(|one| one.member.name.clone()).collect(),
        || context.output.table(&table(&shown), ""),
    )?;
    Ok(if shown.iter().all(|one| one.running) { Exit::Success } else { Exit::WaitFailed })
}

fn table(shown: &[ProcessStatus<'_>]) -> Table {
    let mut table = Table::new(&[
        ("PROCESS", Visibility::Always),
        ("STATUS", Visibility::Always),
        ("PID", Visibility::Always),
        ("ADDRESS", Visibility::IfRoom(1)),
        ("ZONE", Visibility::IfRoom(2)),
        ("LOG", Visibility::IfRoom(3)),
    ]);
    for ProcessStatus { member, running, log_file } in shown {
        let zone = match &member.kind {
            Kind::Agent { zone, .. } => zone.as_str(),
            Kind::Controller { .. } | Kind::Proxy | Kind::Router => "",
        };
        let pid = member.pid.filter(|_| *running).map(|pid| pid.to_string());
        table.row([
            member.name.as_str().into(),
            Cell::status(match (running, member.pid) {
                (true, _) => "running",
                (false, Some(_)) => "dead",
                (false, None) => "stopped",
            }),
            pid.unwrap_or_default().into(),
            member.address().unwrap_or_default().into(),
            zone.into(),
            log_file.display().to_string().into(),
        ]);
    }
    table
}
