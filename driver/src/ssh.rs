//! The `ssh` driver: a pool of existing machines, which are claimed instead of created.
//!
//! A claim is stored on the machine, and only the machine decides whether it is free. A machine that does not respond is
//! never claimed, and never reported as gone. A machine's id is `NAME/TOKEN`, so each use has a new one.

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

/// Connections of one call. With the largest pool unreachable, four rounds of connection timeouts fit into `list`'s.
const CONNECTIONS: usize = 64;
/// A wake-on-LAN packet can be lost, so `power_on` is repeated.
const POWER_ON_INTERVAL: Duration = Duration::from_secs(10);
const BOOT_POLL: Duration = Duration::from_secs(1);
/// Machines that an error message names.
const NAMED: usize = 4;

pub(crate) struct Ssh {
    members: Vec<Member>,
    shapes: Vec<Shape>,
    connection: Connection,
    options: bootstrap::Options,
    runs_user_data: bool,
    boot_timeout: Duration,
    /// When each machine was last powered on, and for which token. It only orders the candidates, so that calls boot
    /// machines in parallel and pass over one that does not boot.
    woken: Mutex<BTreeMap<String, (Instant, String)>>,
}

/// What each machine reported.
type Survey<'a> = Vec<(&'a Member, Result<Status, Failure>)>;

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

    /// In the order of the configuration.
    async fn survey(&self) -> Survey<'_> {
        let probes: Vec<_> = self.members.iter().map(|member| self.connection.status(member)).collect();
        let statuses: Vec<_> = futures::stream::iter(probes).buffered(CONNECTIONS).collect().await;
        self.members.iter().zip(statuses).collect()
    }

    /// The machine that an id names. For a name that is no longer configured, the one that has the token's claim.
    async fn find(&self, id: Option<&str>, token: &str) -> Option<&Member> {
        let name = id.and_then(|id| id.split_once('/')).map(|(name, _)| name);
        match self.members.iter().find(|member| Some(member.name.as_str()) == name) {
            Some(member) => Some(member),
            None => holder(&self.survey().await, token),
        }
    }

    /// The script to run before the join, in base64, or nothing.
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

    /// `None` if the machine is not free after all.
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

    /// Takes the machine that is booting for this token, or else the one that was powered on least recently.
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
                // While it boots, sshd may also reject logins.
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
            // Whether an earlier call released it or it lost its power, only the machine can tell.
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
        let survey = self.survey().await;
        if let Some(member) = holder(&survey, &request.token) {
            let released = || Error::new(Code::Conflict, format!("{} has just been released", member.name));
            return self.claim(member, request, false).await?.ok_or_else(released);
        }
        let (mut asleep, mut problems) = (Vec::new(), Vec::new());
        for (member, status) in survey.into_iter().filter(|(member, _)| member.suits(request)) {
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
            // Booting takes minutes, in which another call may have claimed a machine for this token.
            let member = holder(&self.survey().await, &request.token).unwrap_or(member);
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
        for (member, status) in self.survey().await {
            match status {
                Ok(status) => machines.extend(machine(member, status).filter(|it| it.belongs_to(cluster))),
                // This is how a free machine looks. For a claimed one, `get` and `delete` report the failure.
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

    /// Without an id, it searches the machines that respond. A claim on another one stays there, so that machine is not
    /// reused; when it responds again, `list` shows it as an orphan.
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

fn holder<'a>(survey: &Survey<'a>, token: &str) -> Option<&'a Member> {
    survey.iter().find_map(|(member, status)| match status {
        Ok(Status::Claimed(_, claim)) if claim.token == token => Some(*member),
        _ => None,
    })
}

/// `None` without a claim.
fn machine(member: &Member, status: Status) -> Option<Machine> {
    let Status::Claimed(state, claim) = status else { return None };
    let machine = Machine::new(format!("{}/{}", member.name, claim.token), claim.token, state);
    Some(Machine { address: Some(member.host.clone()), tags: claim.tags, ..machine })
}

/// The first few messages, each after a semicolon.
fn summary(problems: &[Error]) -> String {
    let named = problems.iter().take(NAMED).map(|problem| format!("; {problem}"));
    named.chain((problems.len() > NAMED).then(|| format!("; and {} more", problems.len() - NAMED))).collect()
}
