//! Starts a dev cluster, or those of its processes that are not running.

use std::path::Path;
use std::time::Duration;

use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_process::identity::{ADMIN_FILE, ClusterIdentity};
use berth_proto::admin::v1::ListControllersRequest;
use berth_proto::capacity::v1::DescribeMachineDriversRequest;
use berth_proto::ecs::v1::CreateClusterRequest;
use tokio::time::Instant;

use super::layout::{self, DevOptions, Host};
use super::state::{Kind, Member, State};
use super::{machines, process};
use crate::api;
use crate::client::Client;
use crate::context::{Context, Session};
use crate::failure::{Failure, OrUsage as _};
use crate::names::short;
use crate::profile::{Overrides, Profile, Profiles};
use crate::progress::Progress;

/// The name of the dev cluster's CLI profile.
pub(crate) const PROFILE: &str = "dev";

/// How long a dev cluster may take to start. It allows for a slow and busy machine.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// How long the leader may take to fetch the machine driver's description.
const DRIVER_TIMEOUT: Duration = Duration::from_secs(20);

/// How often readiness is checked during startup.
const POLL: Duration = Duration::from_millis(50);

/// The number of log lines in the error message for a process that has exited.
const LOG_LINES: usize = 5;

/// Starts the processes that are not running, waits until the cluster is ready, and makes its profile the current one.
/// Adds the names of the started processes to `begun`, even on failure.
pub(crate) async fn up(
    context: &Context,
    dir: &Path,
    dev_options: &DevOptions,
    begun: &mut Vec<String>,
) -> Result<State, Failure> {
    let mut state = match State::load(dir)? {
        Some(state) => {
            layout::check_same(&state, dev_options)?;
            state
        }
        None => {
            let mut state = layout::new_state(dev_options, Host::detect(), process::free_port);
            if process::find(layout::PROXY).is_ok() {
                state.members.push(Member { name: "proxy".to_owned(), kind: Kind::Proxy, pid: None });
            }
            if !dev_options.no_driver {
                match machines::choose_subnet(&state, dir).await {
                    Ok(subnet) => state.machine_subnet = Some(subnet),
                    Err(reason) => {
                        context.output.note(&format!("This cluster cannot add machines: {reason}."))
                    }
                }
            }
            if state.machine_subnet.is_some() && state.agents().count() == 0 {
                state.members.push(Member { name: "router".to_owned(), kind: Kind::Router, pid: None });
            }
            state
        }
    };
    write_identity(context, dir, dev_options)?;
    state.store(dir)?;
    if let Some(subnet) = state.machine_subnet {
        machines::prepare(subnet, dir).await?;
    }
    let mut progress = Progress::start(&context.output, "starting");
    for index in 0..state.members.len() {
        if !state.members[index].is_running(dir) {
            progress.update(&format!("starting {}", state.members[index].name));
            begun.push(state.members[index].name.clone());
            start(&mut state, index, dir).await?;
        }
    }
    let session = session(&state, dir)?;
    wait_until_ready(&session, &state, dir, &mut progress).await?;
    if state.machine_subnet.is_some() {
        await_drivers(&session).await?;
    }
    let instances = api::instance_arns(&session, None).await?;
    state.record_instances(dir, instances.iter().map(|arn| short(arn).to_owned()));
    activate_profile(context, &mut state, dir)?;
    state.store(dir)?;
    progress.done(&summary(&state));
    if state.agents().count() > 1 && state.runtime == "docker" {
        context
            .output
            .note("The agents share one machine, so only one of them runs awsvpc and Fargate tasks.");
    }
    Ok(state)
}

/// Writes the keys of a new cluster, or checks that those of an existing one have the requested region and account.
fn write_identity(context: &Context, dir: &Path, dev_options: &DevOptions) -> Result<(), Failure> {
    let region = context.overrides.region.as_deref().filter(|region| !region.is_empty());
    if let Some(region) = region.filter(|region| !berth_process::region::is_well_formed(region)) {
        return Err(Failure::usage(format!("`{region}` is not a valid region")));
    }
    let account = dev_options.account.as_deref();
    if account.is_some_and(|digits| digits.len() != 12 || !digits.bytes().all(|byte| byte.is_ascii_digit())) {
        return Err(Failure::usage("--account must have 12 digits"));
    }
    let identity = ClusterIdentity::generate(
        &Entropy::system(),
        region.unwrap_or("us-east-1"),
        account.unwrap_or("000000000000"),
        "aws",
    )
    .or_usage(|| "generating the keys".to_owned())?;
    let identity = identity.write_all(dir).or_usage(|| format!("writing the keys into {}", dir.display()))?;
    for (what, wanted, known) in
        [("region", region, &identity.region), ("account", account, &identity.account)]
    {
        if let Some(wanted) = wanted.filter(|wanted| wanted != known) {
            return Err(Failure::usage(format!(
                "a dev cluster already exists, and its {what} is {known}, not {wanted}"
            ))
            .hint("`berth dev` starts it as it is, `berth dev down` removes it"));
        }
    }
    Ok(())
}

/// Returns a session with the dev cluster, regardless of the configured profiles.
pub(super) fn session(state: &State, dir: &Path) -> Result<Session, Failure> {
    let connection = profile(state, dir).connection(&Overrides::default(), dir)?;
    Ok(Session {
        client: Client::new(&connection, &Clock::system()).for_waits(),
        cluster: connection.cluster,
    })
}

fn profile(state: &State, dir: &Path) -> Profile {
    Profile { endpoints: state.endpoints(), identity: Some(dir.join(ADMIN_FILE)), ..Profile::default() }
}

fn activate_profile(context: &Context, state: &mut State, dir: &Path) -> Result<(), Failure> {
    let mut all = Profiles::load(&context.home)?;
    if all.current.as_deref() != Some(PROFILE) {
        state.previous_profile = all.current.replace(PROFILE.to_owned());
    }
    all.profiles.insert(PROFILE.to_owned(), profile(state, dir));
    all.store(&context.home)
}

async fn start(state: &mut State, index: usize, dir: &Path) -> Result<(), Failure> {
    let member = state.members[index].clone();
    if member.kind == Kind::Router {
        let cluster_name = Some(layout::ROUTER_CLUSTER.to_owned());
        session(state, dir)?.client.call(CreateClusterRequest { cluster_name, ..Default::default() }).await?;
    }
    let (binary, arguments) = layout::command(state, &member, dir);
    let binary = process::find(binary)?;
    let data_dir = member.data_dir(dir);
    std::fs::create_dir_all(&data_dir).or_usage(|| format!("creating {}", data_dir.display()))?;
    let ready_file = member.ready_file(dir);
    // A ready file from an earlier run would make the new process look ready too early.
    let _ = std::fs::remove_file(&ready_file);
    let pid = process::start(&binary, &arguments, &member.log_file(dir))?;
    state.members[index].pid = Some(pid);
    // Store the PID before the process is ready, so that a later command finds it even if this one is killed.
    state.store(dir)?;
    let deadline = Instant::now() + START_TIMEOUT;
    while !ready_file.exists() {
        if !state.members[index].is_running(dir) {
            return Err(exit_failure(&member, dir));
        }
        if Instant::now() >= deadline {
            return Err(timeout_failure(&format!("{} is not ready", member.name), &member.log_file(dir)));
        }
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}

/// Returns a failure for the first process that is not running, or `None` if all are running.
pub(crate) fn first_exited(state: &State, dir: &Path) -> Option<Failure> {
    state.members.iter().find(|member| !member.is_running(dir)).map(|member| exit_failure(member, dir))
}

fn exit_failure(member: &Member, dir: &Path) -> Failure {
    let log = member.log_file(dir);
    let last = process::tail(&log, LOG_LINES);
    let last = if last.is_empty() { String::new() } else { format!(":\n{last}") };
    Failure::wait_failed(format!("{} exited{last}", member.name))
        .hint(format!("its log is {}; `berth dev down` removes everything", log.display()))
}

fn timeout_failure(what: &str, log: &Path) -> Failure {
    Failure::timed_out(format!("{what} after {START_TIMEOUT:?}"))
        .hint(format!("its log is {}", log.display()))
}

/// Waits until there is a leader, all controllers are voters and all agents are connected.
async fn wait_until_ready(
    session: &Session,
    state: &State,
    dir: &Path,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let (controllers, agents) = (state.controllers().count(), state.agents().count());
    let deadline = Instant::now() + START_TIMEOUT;
    loop {
        if let Some(failure) = first_exited(state, dir) {
            return Err(failure);
        }
        let listed = session.client.call(ListControllersRequest {}).await?.controllers;
        let voting = listed.iter().filter(|one| one.voter && one.reachable).count();
        let has_leader = listed.iter().any(|one| one.leader);
        let connected = if has_leader { connected(session).await? } else { 0 };
        if has_leader && voting >= controllers && connected >= agents {
            return Ok(());
        }
        progress.update(&format!("{voting} of {controllers} controllers, {connected} of {agents} agents"));
        if Instant::now() >= deadline {
            let missing = if has_leader && voting >= controllers { "agent-1" } else { "controller-1" };
            return Err(timeout_failure(
                &format!(
                    "only {voting} of {controllers} controllers and {connected} of {agents} agents are ready"
                ),
                &dir.join(format!("{missing}.log")),
            ));
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Waits until the leader has fetched the machine driver's description, which capacity groups need. A timeout is not an
/// error, because the rest of the cluster works without the driver.
async fn await_drivers(session: &Session) -> Result<(), Failure> {
    let deadline = Instant::now() + DRIVER_TIMEOUT;
    while Instant::now() < deadline {
        let drivers = session.client.call(DescribeMachineDriversRequest {}).await?.drivers;
        if drivers.iter().any(|driver| !driver.shapes.is_empty()) {
            break;
        }
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}

async fn connected(session: &Session) -> Result<usize, Failure> {
    let arns = api::instance_arns(session, None).await?;
    let instances = api::instances(session, &arns).await?.container_instances;
    Ok(instances.iter().filter(|instance| instance.agent_connected()).count())
}

fn summary(state: &State) -> String {
    let zones: Vec<&str> = state
        .agents()
        .filter_map(|agent| match &agent.kind {
            Kind::Agent { zone, .. } => Some(zone.as_str()),
            Kind::Controller { .. } | Kind::Proxy | Kind::Router => None,
        })
        .collect();
    let zones = if zones.is_empty() { String::new() } else { format!(" in zones {}", zones.join(", ")) };
    format!(
        "{} at {}, {}{zones}",
        layout::counted(state.controllers().count(), "controller"),
        state.endpoints().join(", "),
        layout::counted(state.agents().count(), "agent"),
    )
}
