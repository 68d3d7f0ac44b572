//! Makes the driver calls for one machine. Each call is recorded before it is made, and is safe to repeat.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use berth_driver::{CLUSTER_TAG, Code, Create, Driver, Join, State as Power};
use berth_state::autoscaling::view::launch;
use berth_state::command::Command;
use berth_state::state::{Installation, View};
use berth_types::autoscaling::limits::MESSAGE_BYTES;
use berth_types::autoscaling::machine::{Cause, Machine, Phase};
use berth_types::autoscaling::{self, Step};
use berth_types::core::id::Region;
use berth_types::core::time::Timestamp;
use berth_types::host;
use berth_validation::host as validate;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

use super::{DriverCalls, PERIOD, failure};
use crate::api::error::Error;
use crate::background;
use crate::background::{Outcome, RegionalKey, Settings, Worker};
use crate::services::berth::host::NewToken;

/// How long a join token stays valid beyond the Auto Scaling group's join timeout. The margin allows for the driver's
/// `create` call and its retries.
const TOKEN_MARGIN: Duration = Duration::from_secs(30 * 60);
/// The interval and the total time limit for repeating the driver's `delete` call while a machine is stopping.
const DELETE_POLL: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(300));

/// The minimum delay between scans, so that a busy installation does not trigger a scan for every Raft log entry.
const SCAN_PAUSE: Duration = Duration::from_millis(50);
/// The maximum number of concurrent driver calls of one kind. The limit is per driver, so that a hanging driver does
/// not delay the others.
const MAX_CONCURRENT_CALLS: usize = 32;

/// The job that creates and deletes machines.
pub(crate) struct Machines {
    calls: DriverCalls,
    /// The semaphores that limit concurrent calls, by driver and kind of call.
    semaphores: Mutex<BTreeMap<(String, Work), Arc<Semaphore>>>,
}

/// The next action for a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Work {
    Create,
    /// Delete the join tokens of a machine that has joined.
    DeleteTokens,
    Delete,
}

struct Job {
    region: Option<Region>,
    machine: Arc<Machine>,
    work: Work,
}

// === impl Work ===

impl Work {
    fn due(machine: &Machine, whole: &Installation, now: Timestamp) -> Option<Self> {
        let has_tokens = || machine.join_tokens.iter().any(|id| whole.hosts().token(id).is_some());
        let work = match machine.phase {
            Phase::Planned | Phase::Creating => machine.is_active().then_some(Self::Create),
            Phase::Running => None,
            Phase::Joined | Phase::Draining => has_tokens().then_some(Self::DeleteTokens),
            Phase::Deleting => Some(Self::Delete),
        };
        work.filter(|_| machine.retry_at.is_none_or(|at| at <= now))
    }
}

// === impl Machines ===

impl Worker for Machines {
    type Key = RegionalKey<String>;

    fn new(job: &background::Job) -> Self {
        Self { calls: DriverCalls::new(job), semaphores: Mutex::default() }
    }

    fn settings(&self) -> Settings {
        // No overall concurrency limit is needed, because semaphores limit the concurrent calls to each driver.
        let (concurrency, timeout) = (usize::MAX, self.calls.round_timeout());
        let settings = Settings::new("machine", PERIOD);
        Settings { on_change: Some(SCAN_PAUSE), concurrency, timeout, backoff: (PERIOD, PERIOD), ..settings }
    }

    fn keys(&self, view: &View, now: Timestamp) -> Vec<Self::Key> {
        // The machines that a drill knows of are those of its original.
        if view.is_drill() {
            return Vec::new();
        }
        background::in_regions(view, |state| {
            let due = state.asg().machines().filter(|machine| Work::due(machine, view, now).is_some());
            due.map(|machine| machine.id.clone()).collect()
        })
    }

    async fn round(&self, at: Self::Key, _: Timestamp) -> Outcome {
        let nothing = Outcome::quiescent("no call is due");
        let Some(Job { machine, work, .. }) = self.due(&at) else { return nothing };
        let new = || Arc::new(Semaphore::new(MAX_CONCURRENT_CALLS));
        let turns =
            Arc::clone(self.semaphores.lock().entry((machine.spec.driver.clone(), work)).or_insert_with(new));
        let _turn = background::without_timeout(turns.acquire()).await;
        // Check again, because the machine may have changed while waiting for the semaphore.
        let Some(job) = self.due(&at).filter(|job| job.work == work) else { return nothing };
        match self.calls.work(&job).await {
            // The time of the retry is stored in the machine's record.
            Ok(Some(failure)) => Outcome::failed(failure).wake_in(SCAN_PAUSE),
            Ok(None) => Outcome::done(1, format!("{work:?} succeeded")),
            Err(error) => Outcome::failed(format!("cannot record a step: {error}")),
        }
    }
}

impl Machines {
    fn due(&self, RegionalKey { region, key: id }: &RegionalKey<String>) -> Option<Job> {
        let view = self.calls.shared.parts.consensus.view();
        let machine = Arc::clone(view.in_region(region.as_ref()).asg().machine(id)?);
        let work = Work::due(&machine, &view, self.calls.now())?;
        Some(Job { region: region.clone(), machine, work })
    }
}

// === impl DriverCalls ===

impl DriverCalls {
    /// Performs the action that a machine is due for. Returns the driver's error message, if any.
    async fn work(&self, job: &Job) -> Result<Option<String>, Error> {
        let missing = || berth_driver::Error::unknown("the driver is not configured on the leader");
        let step = match (job.work, self.drivers.get(&job.machine.spec.driver)) {
            (Work::DeleteTokens, _) => return self.delete_tokens(&job.machine).await.map(|()| None),
            (Work::Create, None) => Some(Step::CreateFailed(failure(&missing()))),
            (Work::Delete, None) => Some(Step::DeleteFailed(failure(&missing()))),
            (Work::Create, Some(driver)) => Box::pin(self.create(job, driver)).await?,
            (Work::Delete, Some(driver)) => Some(Box::pin(self.delete(job, driver)).await?),
        };
        let Some(step) = step else { return Ok(None) };
        let error = match &step {
            Step::CreateFailed(failure) | Step::DeleteFailed(failure) => Some(failure.message.clone()),
            Step::LaunchFailed(reason) => Some(reason.clone()),
            _ => None,
        };
        self.step(job, step).await.map(|_| error)
    }

    async fn step(&self, job: &Job, step: Step) -> Result<bool, Error> {
        let (group, machine) = (job.machine.group.clone(), job.machine.id.clone());
        let command = Command::from(autoscaling::Command::Step { group, machine, step });
        self.commit(command.in_region(job.region.as_ref())).await
    }

    async fn create(&self, job: &Job, driver: &Driver) -> Result<Option<Step>, Error> {
        let (machine, whole) = (&*job.machine, self.shared.parts.consensus.view());
        let created = |result: Result<berth_driver::Machine, berth_driver::Error>| match result {
            Ok(made) if made.state == Power::Gone => Step::LaunchFailed(format!(
                "Machine {} was gone when it was created: {:.500}",
                machine.id,
                made.reason.unwrap_or_default()
            )),
            Ok(made) => Step::Created { driver_id: made.id, address: made.address },
            Err(error) => Step::CreateFailed(failure(&error)),
        };
        // An earlier `create` call has an unknown outcome, so the machine may exist already.
        if machine.phase == Phase::Creating {
            let is_made =
                |made: &berth_driver::Machine| made.token == machine.id && made.state == Power::Running;
            let listed = driver.list(whole.cluster_id()).await.map(|all| all.into_iter().find(is_made));
            // A failed `list` does not show whether the machine exists, so the outcome stays unknown.
            if let Some(found) =
                listed.map_err(|error| berth_driver::Error { code: Code::Unknown, ..error }).transpose()
            {
                return Ok(Some(created(found)));
            }
        }
        let view = whole.in_region(job.region.as_ref());
        let user_data = machine.spec.template.as_ref().map(|template| launch::user_data(&view, template));
        let Some(user_data) = user_data.unwrap_or_else(|| Some(Vec::new())) else {
            let reason = format!("The launch template version of machine {} was deleted.", machine.id);
            return Ok(Some(Step::LaunchFailed(reason)));
        };
        let timeout = view.asg().group(&machine.group).map(|group| group.tuning.join).unwrap_or_default();
        let token = NewToken::generate(&self.shared).await?;
        if !self.step(job, Step::Creating { join_token: token.hashed.id.clone() }).await? {
            return Ok(None);
        }
        self.commit(self.join_token(job, &token, timeout)).await?;
        tracing::info!(
            group = machine.group,
            machine = machine.id,
            driver = driver.name(),
            "creating a machine"
        );
        Ok(Some(created(driver.create(&request(job, token, user_data, whole.cluster_id())).await)))
    }

    fn join_token(&self, job: &Job, token: &NewToken, join_timeout: Duration) -> Command {
        let now = self.now();
        validate::command(host::Command::CreateToken(host::JoinToken {
            id: token.hashed.id.clone(),
            hash: token.hashed.hash.clone(),
            region: job.region.clone(),
            cluster: job.machine.spec.cluster.clone(),
            allows_proxy: true,
            uses: 0,
            max_uses: 1,
            description: format!("machine {}", job.machine.id),
            created_at: now,
            expires_at: now.plus(join_timeout + TOKEN_MARGIN),
        }))
    }

    async fn delete_tokens(&self, machine: &Machine) -> Result<(), Error> {
        let whole = self.shared.parts.consensus.view();
        for id in machine.join_tokens.iter().filter(|id| whole.hosts().token(id).is_some()) {
            self.commit(validate::command(host::Command::DeleteToken(id.clone()))).await?;
        }
        Ok(())
    }

    async fn delete(&self, job: &Job, driver: &Driver) -> Result<Step, Error> {
        let (machine, id) = (&*job.machine, job.machine.driver_id.as_deref());
        if machine.join_tokens.is_empty() {
            // `create` was never called, so the driver has nothing to delete.
            return Ok(Step::Gone);
        }
        self.delete_tokens(machine).await?;
        if machine.cause() == Some(Cause::FailedLaunch) && id.is_some() && machine.failed_calls == 0 {
            let output = driver.console(id, &machine.id).await.unwrap_or_default();
            let end = output[output.ceil_char_boundary(output.len().saturating_sub(MESSAGE_BYTES))..].trim();
            if !end.is_empty() {
                self.step(job, Step::Console(end.replace(|it: char| it.is_control() && it != '\n', " ")))
                    .await?;
            }
        }
        tracing::info!(
            group = machine.group,
            machine = machine.id,
            driver = driver.name(),
            "deleting a machine"
        );
        let (deadline, mut has_begun) = (Instant::now() + DELETE_POLL.1, false);
        let error = loop {
            match driver.delete(id, &machine.id).await {
                Ok(Power::Gone) => return self.revoke(job).await.map(|()| Step::Gone),
                Ok(state) if Instant::now() >= deadline => {
                    break berth_driver::Error::unknown(format!("the machine is still {state}"));
                }
                Ok(_) => has_begun = true,
                // A deletion that has begun cannot be undone, so treat the outcome as unknown.
                Err(error) if has_begun => break berth_driver::Error { code: Code::Unknown, ..error },
                Err(error) => break error,
            }
            sleep(DELETE_POLL.0).await;
        };
        Ok(Step::DeleteFailed(failure(&error)))
    }

    /// Revokes the host credentials of a deleted machine, which may have joined while it was being deleted.
    async fn revoke(&self, job: &Job) -> Result<(), Error> {
        let whole = self.shared.parts.consensus.view();
        let hosts = whole.hosts().all().filter(|host| job.machine.join_tokens.contains(&host.token_id));
        for host in hosts.cloned().collect::<Vec<_>>() {
            if let Some(id) = host.instance.filter(|id| whole.instance_anywhere(*id).is_some()) {
                self.commit(Command::DeregisterInstance { id, force: true }.in_region(job.region.as_ref()))
                    .await?;
            }
            self.commit(validate::command(host::Command::Revoke(host.id.clone()))).await?;
        }
        Ok(())
    }
}

fn request(job: &Job, token: NewToken, user_data: Vec<u8>, installation: &str) -> Create {
    let (machine, spec) = (&job.machine, &job.machine.spec);
    let template = spec.template.as_ref().map(|(id, version)| format!("{id}:{version}")).unwrap_or_default();
    let own = [
        (CLUSTER_TAG, installation),
        ("berth:group", &machine.group),
        ("berth:token", &machine.id),
        ("berth:template", &template),
    ];
    let mut tags = spec.tags.clone();
    tags.extend(own.map(|(key, value)| (key.to_owned(), value.to_owned())));
    let attributes =
        spec.attributes.iter().map(|(name, value)| (name.into(), value.unwrap_or_default().into()));
    let attributes: BTreeMap<String, String> = attributes.collect();
    Create {
        token: machine.id.clone(),
        group: machine.group.clone(),
        shape: spec.shape.clone(),
        zone: spec.zone.clone(),
        image: spec.image.clone(),
        user_data,
        tags,
        join: Join {
            controllers: token.controllers,
            ca_pin: token.ca_pin,
            token: token.token,
            cluster: spec.cluster.to_string(),
            region: job.region.as_ref().map(ToString::to_string),
            attributes,
        },
    }
}
