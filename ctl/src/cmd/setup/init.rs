//! `berth init`: generates the keys of an installation, and a CLI profile for it.

use std::path::{Path, PathBuf};

use berth_process::entropy::Entropy;
use berth_process::identity::{
    ADMIN_FILE, AGENT_FILE, CA_FILE, CONTROLLER_FILE, ClusterIdentity, PROXY_FILE,
};
use clap::Args;
use serde::Serialize;

use crate::context::Context;
use crate::failure::{Exit, Failure, OrUsage as _};
use crate::profile::{DEFAULT_PORT, DEFAULT_PROFILE, Profile, Profiles, normalise};

/// Create a cluster's identity files and a CLI profile
#[derive(Debug, Args)]
#[command(after_help = "\
Writes controller.json, agent.json and proxy.json for the servers, admin.json for the administrator, and
ca.pem for TLS clients. Existing keys are preserved, so it is safe to run again.

Examples:
  berth init                                   for a controller on this host
  berth init --endpoint c1:7400,c2:7400,c3:7400
  berth init --dir ./prod --endpoint c1:7400 --profile prod

It prints the next steps. `berth install` does this and all of those steps over SSH.")]
pub(crate) struct Init {
    /// Output directory [default: ~/.config/berth, or $BERTH_HOME]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Controller addresses
    #[arg(long = "endpoint", value_delimiter = ',', value_name = "HOST:PORT,...")]
    endpoint: Vec<String>,
    /// The region in ARNs
    #[arg(long, default_value = "us-east-1", value_name = "NAME")]
    region: String,
    /// The account in ARNs
    #[arg(long, default_value = "000000000000", value_name = "DIGITS")]
    account: String,
    /// The partition in ARNs
    #[arg(long, default_value = "aws", value_name = "NAME")]
    partition: String,
}

/// The result that `berth init` prints.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    cluster_id: String,
    directory: PathBuf,
    /// False if the keys already existed and were left unchanged.
    made: bool,
    region: String,
    profile: String,
    endpoints: Vec<String>,
}

/// Writes the identity files into `directory`, and returns the identity. Keys that are there already are kept.
pub(crate) fn write_keys(
    directory: &Path,
    [region, account, partition]: [&str; 3],
    endpoints: &[String],
) -> Result<ClusterIdentity, Failure> {
    let mut fresh = ClusterIdentity::generate(&Entropy::system(), region, account, partition)
        .or_usage(|| "generating the keys".to_owned())?;
    fresh.endpoints = endpoints.iter().map(|one| normalise(one)).collect::<Result<_, _>>()?;
    fresh.write_all(directory).or_usage(|| format!("writing the keys into {}", directory.display()))
}

// === impl Init ===

impl Init {
    pub(crate) fn run(self, context: &Context) -> Result<Exit, Failure> {
        let directory = self.dir.clone().unwrap_or_else(|| context.home.clone());
        let directory =
            std::path::absolute(&directory).or_usage(|| format!("finding {}", directory.display()))?;
        let made = !directory.join(CONTROLLER_FILE).exists();
        let arns = [self.region.as_str(), self.account.as_str(), self.partition.as_str()];
        let identity = write_keys(&directory, arns, &self.endpoint)?;
        if !made && identity.region != self.region {
            context
                .output
                .note(&format!("The existing keys are for region {}, which is unchanged.", identity.region));
        }
        let (profile, endpoints) = self.profile(context, directory.join(ADMIN_FILE))?;
        let report = Report {
            cluster_id: identity.cluster_id,
            directory,
            made,
            region: identity.region,
            profile,
            endpoints,
        };
        context.output.document(&report, || vec![report.profile.clone()], || report.for_people())?;
        Ok(Exit::Success)
    }

    /// Creates or updates the CLI profile so that it uses `identity`. Returns its name and endpoints.
    fn profile(&self, context: &Context, identity: PathBuf) -> Result<(String, Vec<String>), Failure> {
        let mut all = Profiles::load(&context.home)?;
        let name = context.overrides.profile.clone().unwrap_or_else(|| DEFAULT_PROFILE.to_owned());
        let profile: &mut Profile = all.profiles.entry(name.clone()).or_default();
        (profile.identity, profile.login) = (Some(identity), None);
        if !self.endpoint.is_empty() {
            profile.endpoints = self.endpoint.iter().map(|one| normalise(one)).collect::<Result<_, _>>()?;
        }
        if profile.endpoints.is_empty() {
            profile.endpoints.push(format!("127.0.0.1:{DEFAULT_PORT}"));
        }
        let endpoints = profile.endpoints.clone();
        if all.current.is_none() {
            all.current = Some(name.clone());
        }
        all.store(&context.home)?;
        Ok((name, endpoints))
    }
}

// === impl Report ===

impl Report {
    fn for_people(&self) -> String {
        let directory = self.directory.display();
        let what = if self.made { "Created" } else { "Reused" };
        let first = self.endpoints.first().map(String::as_str).unwrap_or_default();
        format!(
            "\
{what} the keys of cluster {id} in {directory}:
  {CONTROLLER_FILE}  for controller hosts; it gives full control of the cluster
  {AGENT_FILE}       a shared key for agents, which `berth join` makes unnecessary
  {PROXY_FILE}       the same for proxies
  {ADMIN_FILE}       for administrators
  {CA_FILE}           for AWS clients that use TLS
Profile `{profile}` connects to {endpoints}.

Start the first controller on its host, as docs/reference/manual-installation.md describes:
  install -m 600 {directory}/{CONTROLLER_FILE} /etc/berth/
  echo 'BERTH_FLAGS=--advertise {first} --bootstrap' >/etc/berth/controller.env
  systemctl enable --now berth-controller
Then, on this machine, secure the cluster and print the command that adds a host:
  berth iam enforce --strict
  berth host disable-shared-keys
  berth join-token create
",
            id = self.cluster_id,
            profile = self.profile,
            endpoints = self.endpoints.join(", "),
        )
    }
}
