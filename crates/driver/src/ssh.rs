//! The `ssh` driver: a pool of existing machines, which are claimed instead of created.
//!
//! A claim is stored on the machine, and only the machine decides whether it is free. A machine that does not respond
//! is never claimed, and never reported as deleted. A machine's id is `NAME/TOKEN`, so it gets a new id each time it is
//! claimed.

mod connection;
mod settings;

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::StreamExt as _;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::backend::{Backend, Context};
use crate::bootstrap;
use crate::contract::{Code, Create, Description, Error, Machine, Shape, State, feature};
pub use connection::fuzz;
use connection::{Claim, Connection, Failure, Status};
use settings::Member;
pub(crate) use settings::Settings;

/// The maximum number of concurrent SSH connections per call. With this limit, the largest allowed machine pool needs
/// four batches of connections, which fit within the timeout of `list` even if every connection times out.
const MAX_CONNECTIONS: usize = 64;
/// The interval at which `power_on` is repeated, because a wake-on-LAN packet can be lost.
const POWER_ON_INTERVAL: Duration = Duration::from_secs(10);
const BOOT_POLL: Duration = Duration::from_secs(1);
/// The maximum number of machines listed in one error message.
const MAX_LISTED_PROBLEMS: usize = 4;

pub(crate) struct Ssh {
    members: Vec<Member>,
    shapes: Vec<Shape>,
    connection: Connection,
    options: bootstrap::Options,
    runs_user_data: bool,
    boot_timeout: Duration,
    /// When each pool machine was last powered on, and for which request token. Used only to order the candidates, so
    /// that concurrent calls boot different machines and skip a machine that fails to boot.
    woken: Mutex<BTreeMap<String, (Instant, String)>>,
}

/// Each machine of the pool with its reported status, or the error from querying it.
type PoolStatuses<'a> = Vec<(&'a Member, Result<Status, Failure>)>;

// === impl Ssh ===

impl Ssh {
    pub(crate) fn new(settings: Settings, context: &Context) -> Result<Self, String> {
        let (members, options) = (settings.members()?, settings.options()?);
        Ok(Self {
            shapes: settings.shapes(&members),
            connection: Connection::new(&settings, &options, context)?,
            members,
            options,
            runs_user_data: settings.run_user_data,
            boot_timeout: settings.boot_timeout(),
            woken: Mutex::default(),
        })
    }

    /// Queries the status of every machine in the pool. The results are in configuration order.
    async fn query_pool(&self) -> PoolStatuses<'_> {
        let probes: Vec<_> = self.members.iter().map(|member| self.connection.status(member)).collect();
        let statuses: Vec<_> = futures::stream::iter(probes).buffered(MAX_CONNECTIONS).collect().await;
        self.members.iter().zip(statuses).collect()
    }

    /// Finds the pool machine named in `id`. If that name is not in the configuration, finds the machine that is
    /// allocated to the machine token `token`.
    async fn find(&self, id: Option<&str>, token: &str) -> Option<&Member> {
        let name = id.and_then(|id| id.split_once('/')).map(|(name, _)| name);
        match self.members.iter().find(|member| Some(member.name.as_str()) == name) {
            Some(member) => Some(member),
            None => holder(&self.query_pool().await, token),
        }
    }

    /// Returns the user data script to run before the join, in base64, or an empty string if there is none to run.
    fn user_data(&self, request: &Create) -> Result<String, Error> {
        if !self.runs_user_data {
            return Ok(String::new());
        }
        let script = bootstrap::expand(&request.user_data);
        if !script.is_empty() && !script.starts_with(b"#!") {
            let message = "the ssh driver only runs user data that is a script and starts with #!";
            return Err(Error::new(Code::Invalid, message));
        }
        Ok(STANDARD.encode(script))
    }

    /// Claims a machine for the request. Returns `None` if the machine turns out not to be free.
    async fn claim(
        &self,
        member: &Member,
        request: &Create,
        was_off: bool,
    ) -> Result<Option<Machine>, Error> {
        let claim = Claim { token: request.token.clone(), tags: request.tags.clone() };
        let (join, user_data) = (bootstrap::script(request, &self.options), self.user_data(request)?);
        let status = self.connection.acquire(member, &claim, &join, &user_data, was_off).await?;
        match machine(member, status).filter(|machine| machine.token == request.token) {
            Some(machine) if machine.state == State::Stopping => {
                Err(Error::new(Code::Conflict, format!("{} is being released", member.name)))
            }
            machine => Ok(machine),
        }
    }

    /// Removes and returns the next machine to power on. Prefers the machine that is already booting for this request
    /// token, and otherwise takes the machine that was powered on least recently.
    fn next_to_wake<'a>(&self, candidates: &mut Vec<&'a Member>, token: &str) -> Option<&'a Member> {
        let mut woken = self.woken.lock();
        let rank = |member: &Member| match woken.get(&member.name) {
            Some((at, owner)) => (owner != token, Some(*at)),
            None => (true, None),
        };
        let (index, member) = candidates.iter().enumerate().min_by_key(|(_, member)| rank(member))?;
        woken.values_mut().filter(|(_, owner)| owner == token).for_each(|(_, owner)| owner.clear());
        woken.insert(member.name.clone(), (Instant::now(), token.to_owned()));
        Some(candidates.remove(index))
    }

    /// Powers a machine on, and waits until it responds.
    async fn wake(&self, member: &Member) -> Result<(), Error> {
        let (deadline, mut next_command) = (Instant::now() + self.boot_timeout, Instant::now());
        loop {
            if Instant::now() >= next_command {
                self.connection.power(member, "power_on", member.power_on.as_deref()).await?;
                next_command = Instant::now() + POWER_ON_INTERVAL;
            }
            match self.connection.status(member).await {
                Ok(_) => return Ok(()),
                // Retry on any error, because sshd may also reject logins while the machine boots.
                Err(_) if Instant::now() < deadline => sleep(BOOT_POLL).await,
                Err(failure) => {
                    let Error { code, message, .. } = failure.into();
                    return Err(Error::new(
                        code,
                        format!("{message} ({:?} after power_on)", self.boot_timeout),
                    ));
                }
            }
        }
    }

    async fn release(&self, member: &Member, token: &str) -> Result<(), Error> {
        let powers_off = member.power_off.is_some();
        let status = match self.connection.release(member, token, powers_off).await {
            // Power on the unreachable machine and try again. It may be off because an earlier call released it, or
            // because it lost power while claimed. Only the machine itself stores which is the case.
            Err(Failure::Unreachable(_)) if member.power_on.is_some() => {
                self.wake(member).await?;
                self.connection.release(member, token, powers_off).await?
            }
            status => status?,
        };
        if status == Status::PoweringOff {
            self.connection.power(member, "power_off", member.power_off.as_deref()).await?;
        }
        Ok(())
    }
}

#[async_trait]
impl Backend for Ssh {
    async fn describe(&self) -> Result<Description, Error> {
        let features = [Some(feature::CONSOLE), self.runs_user_data.then_some(feature::USER_DATA)];
        Ok(Description {
            name: "ssh".to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            shapes: self.shapes.clone(),
            images: Vec::new(),
            features: features.into_iter().flatten().map(str::to_owned).collect(),
        })
    }

    async fn create(&self, request: &Create) -> Result<Machine, Error> {
        if !self.shapes.iter().any(|shape| shape.name == request.shape) {
            return Err(Error::new(Code::Invalid, format!("the pool has no shape {:?}", request.shape)));
        }
        self.user_data(request)?;
        let survey = self.query_pool().await;
        if let Some(member) = holder(&survey, &request.token) {
            let released = || Error::new(Code::Conflict, format!("{} has just been released", member.name));
            return self.claim(member, request, false).await?.ok_or_else(released);
        }
        let (mut asleep, mut problems) = (Vec::new(), Vec::new());
        for (member, status) in survey.into_iter().filter(|(member, _)| member.matches(request)) {
            let unusable = |why: &str| Error::unknown(format!("{} {why}", member.name));
            match status {
                Ok(Status::Free) => {
                    if let Some(machine) = self.claim(member, request, false).await? {
                        return Ok(machine);
                    }
                }
                Ok(Status::Claimed(..)) => {}
                Ok(Status::PoweringOff) => problems.push(unusable("is powering off")),
                Ok(Status::Foreign) => {
                    problems.push(unusable("has Berth host files that the driver did not create"))
                }
                Err(Failure::Unreachable(_)) if member.power_on.is_some() => asleep.push(member),
                Err(failure) => problems.push(failure.into()),
            }
        }
        while let Some(member) = self.next_to_wake(&mut asleep, &request.token) {
            if let Err(error) = self.wake(member).await {
                problems.push(error);
                continue;
            }
            // Check the pool again: booting takes minutes, during which another call may have claimed a machine for
            // this request token.
            let member = holder(&self.query_pool().await, &request.token).unwrap_or(member);
            if let Some(machine) = self.claim(member, request, true).await? {
                return Ok(machine);
            }
        }
        let is_rejected = !problems.is_empty() && problems.iter().all(|problem| problem.code == Code::Auth);
        let message = format!("no machine of shape {} is free{}", request.shape, summary(&problems));
        Err(Error::new(if is_rejected { Code::Auth } else { Code::Capacity }, message))
    }

    async fn list(&self, cluster: &str) -> Result<Vec<Machine>, Error> {
        let (mut machines, mut problems) = (Vec::new(), Vec::<Error>::new());
        for (member, status) in self.query_pool().await {
            match status {
                Ok(status) => machines.extend(machine(member, status).filter(|it| it.belongs_to(cluster))),
                // An unused machine that has a `power_on` command is normally off, so it is expected to be unreachable.
                // If the machine is actually in use, `get` and `delete` report the failure.
                Err(Failure::Unreachable(_)) if member.power_on.is_some() => {}
                Err(failure) => problems.push(failure.into()),
            }
        }
        match problems.first() {
            Some(first) => {
                Err(Error::new(first.code, format!("cannot read every machine{}", summary(&problems))))
            }
            None => Ok(machines),
        }
    }

    async fn get(&self, id: &str) -> Result<Machine, Error> {
        let Some((_, token)) = id.split_once('/') else { return Ok(Machine::gone(id)) };
        let Some(member) = self.find(Some(id), token).await else { return Ok(Machine::gone(id)) };
        let found = machine(member, self.connection.status(member).await?).filter(|it| it.token == token);
        Ok(found.map_or_else(|| Machine::gone(id), |machine| Machine { id: id.to_owned(), ..machine }))
    }

    /// Releases a machine. Without an id, searches only the machines that respond. An unreachable machine stays
    /// claimed, so it is not reused. When that machine responds again, `list` shows it as an orphan.
    async fn delete(&self, id: Option<&str>, token: &str) -> Result<State, Error> {
        if let Some(member) = self.find(id, token).await {
            self.release(member, token).await?;
        }
        Ok(State::Gone)
    }

    async fn console(&self, id: Option<&str>, token: &str) -> Result<String, Error> {
        match self.find(id, token).await {
            Some(member) => Ok(self.connection.console(member, token).await?),
            None => Ok(String::new()),
        }
    }
}

fn holder<'a>(pool_statuses: &PoolStatuses<'a>, token: &str) -> Option<&'a Member> {
    pool_statuses.iter().find_map(|(member, status)| match status {
        Ok(Status::Claimed(_, claim)) if claim.token == token => Some(*member),
        _ => None,
    })
}

/// Converts a pool member's status to a `Machine`, or returns `None` if it is not claimed.
fn machine(member: &Member, status: Status) -> Option<Machine> {
    let Status::Claimed(state, claim) = status else { return None };
    let machine = Machine::new(format!("{}/{}", member.name, claim.token), claim.token, state);
    Some(Machine { address: Some(member.host.clone()), tags: claim.tags, ..machine })
}

/// Concatenates the first few error messages, each preceded by a semicolon.
fn summary(problems: &[Error]) -> String {
    let named = problems.iter().take(MAX_LISTED_PROBLEMS).map(|problem| format!("; {problem}"));
    named
        .chain(
            (problems.len() > MAX_LISTED_PROBLEMS)
                .then(|| format!("; and {} more", problems.len() - MAX_LISTED_PROBLEMS)),
        )
        .collect()
}
