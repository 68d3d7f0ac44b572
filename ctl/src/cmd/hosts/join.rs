//! `berth join`: obtains a credential for this host, configures the agent and the proxy, and starts them.
//!
//! Every step is idempotent. The host's keys are on disk before the request is sent, and the controllers recognise a
//! host by them.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use berth_process::entropy::Entropy;
use berth_process::identity::{self, AgentIdentity, Component, HostIdentity, HostSeed};
use berth_process::net::Connector;
use berth_process::tls::{Pin, Trust};
use berth_proto::host::v1::{Host, JoinHostRequest, JoinHostResponse};
use clap::Args;
use tokio::time::{Instant, sleep};

use crate::client::Client;
use crate::cmd::debugging::doctor;
use crate::cmd::debugging::doctor::{Settings, Status};
use crate::context::Context;
use crate::environment_file::{CONFIG_DIR, Environment};
use crate::failure::{Exit, Failure, OrUsage as _};
use crate::profile::{Connection, normalise, write_private};
use crate::time::parse_duration;

mod services;

use services::{Services, Start};

const SEED_FILE: &str = "host-seed.json";
const ATTRIBUTES_FILE: &str = "attributes.json";

/// The minimum and maximum interval between polls for the agent's connection. Each poll adds an event to the audit
/// trail.
const POLL: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(5));

/// How long the checks may delay a join.
const CHECKS_TIMEOUT: Duration = Duration::from_secs(20);

/// Add this host to a cluster
#[derive(Debug, Args)]
#[command(after_help = "\
`berth join-token create` prints this command with its first three options. Running it again is safe and does not
use the token again. On a host that runs with the shared keys, it replaces them and restarts no container.
It first runs the checks of `berth doctor --local`, and prints what they find as warnings.

Examples:
  berth join --controllers c1:7400 --ca-pin sha256:... --token BKJ... --zone a
  berth join --controllers c1:7400 --ca-pin sha256:... --token BKJ... -- --reserve-memory-mib 512")]
pub(crate) struct Join {
    /// Controller addresses
    #[arg(long, required = true, value_delimiter = ',', value_name = "HOST:PORT,...")]
    controllers: Vec<String>,
    /// The digest of the cluster's CA certificate
    #[arg(long, value_name = "sha256:HEX")]
    ca_pin: Pin,
    /// The join token
    #[arg(long, env = "BERTH_JOIN_TOKEN", hide_env_values = true)]
    token: String,
    /// Availability zone
    #[arg(long, value_name = "NAME")]
    zone: Option<String>,
    /// The name under which the host appears [default: the system's host name]
    #[arg(long, value_name = "NAME")]
    host_name: Option<String>,
    /// The address at which other hosts reach this one [default: the source address of the route to a controller]
    #[arg(long, value_name = "IP", conflicts_with = "no_agent")]
    address: Option<Ipv4Addr>,
    /// Do not check the host first
    #[arg(long)]
    skip_checks: bool,
    /// An attribute of the container instance; repeatable. Replaces the attributes of an earlier join
    #[arg(long = "attribute", value_name = "NAME=VALUE", value_parser = parse_attribute)]
    attributes: Vec<(String, String)>,
    /// Do not set up a proxy
    #[arg(long)]
    no_proxy: bool,
    /// Do not set up an agent, for a host that only runs a proxy
    #[arg(long, conflicts_with_all = ["no_proxy", "zone", "attributes", "agent_flags"])]
    no_agent: bool,
    /// A flag for berth-proxy; repeatable
    #[arg(long = "proxy-flag", allow_hyphen_values = true, value_name = "--NAME=VALUE")]
    proxy_flags: Vec<String>,
    /// How to start the agent and the proxy
    #[arg(long, value_enum, default_value = "auto", value_name = "MODE")]
    start: Start,
    /// Directory for the identity and environment files
    #[arg(long, default_value = CONFIG_DIR, value_name = "DIR")]
    config_dir: PathBuf,
    /// With `--start background`: where their data directories, logs and PID files go
    #[arg(long, default_value = "/var/lib", value_name = "DIR")]
    state_dir: PathBuf,
    /// How long to wait for the agent to connect
    #[arg(long, default_value = "2m", value_parser = parse_duration, value_name = "DURATION")]
    timeout: Duration,
    /// Flags for berth-agent
    #[arg(last = true, value_name = "AGENT_FLAGS")]
    agent_flags: Vec<String>,
}

// === impl Join ===

impl Join {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let services = Services::new(self.start, &self.config_dir, &self.state_dir)?;
        let mut agent = Environment::load(services.environment(Component::Agent))?;
        let mut proxy = Environment::load(services.environment(Component::Proxy))?;
        let (client, request) = (self.client(context)?, self.request(&services, &agent)?);
        // A host that has joined before may have tasks that need all of its memory.
        if agent.get("--controllers").is_none() {
            agent.suggest("BERTH_AGENT_PROTECT_HOST", "true");
        }
        agent.add(&self.agent_flags)?;
        agent.set("--zone", self.zone.as_deref())?;
        agent.set("--address", self.address.map(|address| address.to_string()).as_deref())?;
        let attributes_file = (!self.attributes.is_empty()).then(|| services.config_file(ATTRIBUTES_FILE));
        agent.set(
            "--attributes-file",
            attributes_file.as_ref().map(|file| file.to_string_lossy()).as_deref(),
        )?;
        proxy.add(&self.proxy_flags)?;
        for environment in [&mut agent, &mut proxy] {
            environment.set("--controllers", Some(&self.endpoints()?.join(",")))?;
            environment.set("--host-name", self.host_name.as_deref())?;
        }
        if !self.skip_checks {
            Box::pin(self.check(&agent, context)).await?;
        }
        let (seed, request, joined) = self.register(&client, request).await?;
        let host = joined.host.clone().unwrap_or_default();
        agent.set("--cluster", Some(&host.cluster))?;
        let has_proxy = host.has_proxy && !self.no_proxy;
        if self.no_agent && !has_proxy {
            return Err(Failure::rejected(format!(
                "host {} has joined without a proxy credential",
                host.host_id
            ))
            .hint("revoke it, and join with a token that was created without --no-proxy"));
        }
        // Attributes go into a JSON file: an environment file cannot hold the spaces and backslashes that ECS allows in
        // a value.
        if let Some(file) = &attributes_file {
            let attributes: BTreeMap<_, _> = self.attributes.iter().cloned().collect();
            let text = serde_json::json!(attributes).to_string();
            write_private(file, &text).or_usage(|| format!("writing {}", file.display()))?;
        }
        let components = [
            (!self.no_agent).then_some((Component::Agent, agent)),
            has_proxy.then_some((Component::Proxy, proxy)),
        ];
        for (component, mut environment) in components.into_iter().flatten() {
            environment.set("--region", (!joined.is_home_region).then_some(host.region.as_str()))?;
            let identity = HostIdentity {
                cluster_id: joined.cluster_id.clone(),
                ca_pem: joined.ca_pem.clone(),
                host_id: host.host_id.clone(),
                private_key: seed.key(component),
            };
            identity
                .write(component, &services.identity(component))
                .or_usage(|| "writing the identity".to_owned())?;
            environment.store()?;
            services.restart(component, environment.flags()).await?;
        }
        let host = if services.starts() && !self.no_agent {
            self.await_agent(&client, request, &services).await?
        } else {
            host
        };
        let text = || format!("Host {} ({}) has joined cluster {}.", host.host_id, host.name, host.cluster);
        context.output.result(&host, || vec![host.host_id.clone()], text)?;
        Ok(Exit::Success)
    }

    /// Checks the host before the token is used. Findings are only warnings, because scripts join hosts that they set
    /// up further afterwards. The exception is an `--address` that no other host can ever reach.
    async fn check(&self, agent: &Environment, context: &Context) -> Result<(), Failure> {
        let mut settings = Settings::of_agent(agent);
        settings.connector = Some(self.connector()?);
        settings.runs_tasks &= !self.no_agent;
        let checked = Box::pin(doctor::check_host(settings, context));
        let Ok(report) = tokio::time::timeout(CHECKS_TIMEOUT, checked).await else {
            context
                .output
                .note("warning: the checks of this host did not end in time; run `berth doctor --local`");
            return Ok(());
        };
        let is_unusable =
            self.address.is_some_and(|it| it.is_loopback() || it.is_unspecified() || it.is_multicast());
        if let Some(check) = report.failed().find(|check| is_unusable && check.name == "address") {
            return Err(Failure::usage(check.detail.clone()).hint("correct --address, or leave it out"));
        }
        for check in report.checks.iter().filter(|check| check.status != Status::Ok) {
            context.output.note(&format!("warning: {}", check.advice()));
        }
        Ok(())
    }

    fn connector(&self) -> Result<Connector, Failure> {
        let trust = Trust::pinned(self.ca_pin.clone()).or_usage(|| "using the CA pin".to_owned())?;
        Ok(Connector::trusting(trust))
    }

    fn endpoints(&self) -> Result<Vec<String>, Failure> {
        self.controllers.iter().map(|controller| normalise(controller)).collect()
    }

    fn client(&self, context: &Context) -> Result<Client, Failure> {
        let endpoints = self.endpoints()?;
        let connection = Connection {
            endpoints,
            ca_pem: None,
            access_key: None,
            session_token: None,
            cluster: String::new(),
            region: None,
        };
        Ok(Client::with_connector(self.connector()?, &connection, &context.clock))
    }

    /// Builds the join request, without the public keys. The request names the installation and cluster that the host
    /// is already configured for. This avoids using up a join token for a different installation or cluster.
    fn request(&self, services: &Services, agent: &Environment) -> Result<JoinHostRequest, Failure> {
        let path = services.identity(Component::Agent);
        let installation = || match HostIdentity::load(Component::Agent, &path)? {
            Some(identity) => Ok(identity.cluster_id),
            None => AgentIdentity::load(&path).map(|identity| identity.cluster_id),
        };
        let cluster_id = match path.exists().then(installation).transpose() {
            // The join writes the file again, from the host's seed.
            Err(identity::Error::Malformed { .. }) => None,
            read => read.or_usage(|| "reading the host's identity".to_owned())?,
        };
        let is_in_default =
            cluster_id.is_some() && !agent.flags().is_empty() && agent.get("--config").is_none();
        let system_name =
            || std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().trim().to_owned();
        Ok(JoinHostRequest {
            token: self.token.clone(),
            host_name: self
                .host_name
                .clone()
                .or_else(|| agent.get("--host-name"))
                .unwrap_or_else(system_name),
            cluster_id: cluster_id.unwrap_or_default(),
            cluster: agent
                .get("--cluster")
                .or_else(|| is_in_default.then(|| "default".to_owned()))
                .unwrap_or_default(),
            ..JoinHostRequest::default()
        })
    }

    /// Joins the installation with the host's stored keys. A host that was revoked joins as a new host, with new keys.
    async fn register(
        &self,
        client: &Client,
        mut request: JoinHostRequest,
    ) -> Result<(HostSeed, JoinHostRequest, JoinHostResponse), Failure> {
        let (path, entropy) = (self.config_dir.join(SEED_FILE), Entropy::system());
        let storing = || "storing the host's keys".to_owned();
        let mut seed = HostSeed::load_or_create(&path, &entropy).or_usage(storing)?;
        loop {
            request.agent_public_key = seed.key(Component::Agent).public_key();
            request.proxy_public_key =
                if self.no_proxy { Vec::new() } else { seed.key(Component::Proxy).public_key() };
            let joined = client.call(request.clone()).await.map_err(with_hint)?;
            if joined.host.as_ref().is_none_or(|host| host.revoked_at.is_none()) {
                return Ok((seed, request, joined));
            }
            seed = HostSeed::create(&path, &entropy).or_usage(storing)?;
        }
    }

    /// Polls until the host's agent has connected. Repeating the join request returns the current state of the host.
    async fn await_agent(
        &self,
        client: &Client,
        request: JoinHostRequest,
        services: &Services,
    ) -> Result<Host, Failure> {
        let started = Instant::now();
        loop {
            sleep((started.elapsed() / 2).clamp(POLL.0, POLL.1)).await;
            let host = client.for_waits().call(request.clone()).await?.host.unwrap_or_default();
            if host.agent_connected {
                return Ok(host);
            }
            if started.elapsed() >= self.timeout {
                let text = format!("host {} has joined, but its agent has not connected", host.host_id);
                return Err(Failure::timed_out(text).hint(services.log_hint(Component::Agent)));
            }
        }
    }
}

fn parse_attribute(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) =
        text.split_once('=').filter(|(name, _)| !name.is_empty()).ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// Replaces the hint of a failure. The client's default hints are about profiles and access keys, which a join does not
/// use.
fn with_hint(failure: Failure) -> Failure {
    match failure.exit {
        Exit::Unreachable => {
            failure.hint("check --controllers and --ca-pin; the command can safely be repeated")
        }
        _ if failure.exception().is_some_and(|name| name.starts_with("AccessDenied")) => {
            failure.hint("`berth join-token create` prints a command with a new token")
        }
        _ => failure,
    }
}
