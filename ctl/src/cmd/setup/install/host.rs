//! A host as the installer sees it: what is on it, and the actions of `host.sh`.

use std::net::Ipv4Addr;
use std::time::Duration;

use futures::StreamExt as _;
use ipnet::Ipv4Net;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::io::AsyncRead;

use crate::failure::{Failure, OrUsage as _};
use crate::server_flags::Flags;
use crate::ssh::{Remote, SshOptions};

const SCRIPT: &str = include_str!("host.sh");

/// How many hosts are worked on at once. It bounds the operator's processes, and the uploads that share one link.
const AT_ONCE: usize = 16;
/// How long an action may take. The longest upload a package, or download Docker.
const ACTION_TIMEOUT: Duration = Duration::from_secs(20 * 60);
/// How long it may take to look at a host.
const FACTS_TIMEOUT: Duration = Duration::from_secs(2 * 60);

/// What `host.sh facts` prints. A text is empty if the host has no such thing.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Facts {
    pub(crate) name: String,
    pub(crate) machine_id: String,
    pub(crate) system: String,
    pub(crate) architecture: String,
    pub(crate) distribution: String,
    pub(crate) systemd: bool,
    pub(crate) kernel_wireguard: bool,
    /// The kernel modules that Berth or Docker needs, and that are neither built in nor installed.
    pub(crate) missing_modules: Vec<String>,
    pub(crate) programs: Vec<String>,
    /// `service` for a Docker that systemd starts as `docker.service`, `unmanaged` for another running Docker, `snap` or
    /// `podman`.
    pub(crate) engine: String,
    pub(crate) live_restore: bool,
    pub(crate) swarm: bool,
    /// Docker's configuration, in Base64.
    pub(crate) daemon_json: String,
    /// `ufw` or `firewalld`, if it is active.
    pub(crate) firewall: String,
    /// The value of `SSH_CONNECTION`: the client's address and port, then the server's.
    pub(crate) connection: String,
    /// The operator's address as the host sees it, once [`Host::find_operator`] has found one.
    #[serde(skip)]
    pub(crate) operator: Option<Ipv4Addr>,
    pub(crate) links: Vec<Link>,
    pub(crate) routes: Vec<Route>,
    /// The ID of the installation whose keys the host has.
    pub(crate) installation: String,
    pub(crate) host_id: String,
    /// Whether the machine was refused as a copy of another.
    pub(crate) is_copy: bool,
    /// The address that the agent has last seen as its own on an interface.
    pub(crate) last_address: String,
    /// Whether the flags below have a new address that the host's files lack so far.
    #[serde(skip)]
    pub(crate) is_renumbered: bool,
    pub(crate) controller_data: bool,
    pub(crate) controller_flags: Flags,
    pub(crate) agent_flags: Flags,
    pub(crate) proxy_flags: Flags,
    /// Which of `controller`, `agent` and `proxy` run.
    pub(crate) active: Vec<String>,
    /// Which of them report that they are ready.
    pub(crate) ready: Vec<String>,
    /// Which of them were ready before an upgrade that has not been completed.
    pub(crate) was_ready: Vec<String>,
    /// Which of them have a file of `berth init`: the controller, and the others unless the host has joined.
    pub(crate) key_holders: Vec<String>,
    pub(crate) version: String,
    /// The highest feature level of the installed controller, if it prints one.
    pub(crate) level: Option<u32>,
    pub(crate) deb_version: String,
    /// The digest of the package that was last installed completely.
    pub(crate) package: String,
}

/// An element of `ip -j address`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Link {
    pub(crate) ifname: String,
    pub(crate) addr_info: Vec<LinkAddress>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct LinkAddress {
    pub(crate) local: Option<Ipv4Addr>,
    pub(crate) prefixlen: u8,
}

/// An element of `ip -j route`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Route {
    pub(crate) dst: String,
    pub(crate) dev: String,
}

/// A connected host.
pub(crate) struct Host {
    pub(crate) remote: Remote,
    pub(crate) facts: Facts,
}

/// Runs `work` for several hosts at once, and returns the results in order.
pub(crate) async fn each<T>(work: impl IntoIterator<Item = impl Future<Output = T>>) -> Vec<T> {
    futures::stream::iter(work).map(Box::pin).buffered(AT_ONCE).collect().await
}

/// Returns all values, or one failure with the messages of all that failed.
pub(crate) fn all<T>(results: Vec<Result<T, Failure>>) -> Result<Vec<T>, Failure> {
    let mut values = Vec::new();
    let mut failures = Vec::new();
    for result in results {
        match result {
            Ok(value) => values.push(value),
            Err(failure) => failures.push(failure),
        }
    }
    let joined = failures
        .into_iter()
        .reduce(|first, next| Failure { message: format!("{}\n{}", first.message, next.message), ..first });
    joined.map_or(Ok(values), Err)
}

// === impl Facts ===

impl Facts {
    pub(crate) fn has(&self, program: &str) -> bool {
        self.programs.iter().any(|one| one == program)
    }

    pub(crate) fn uses_dnf(&self) -> bool {
        self.has("dnf") && !self.has("apt-get")
    }

    /// False for a host that is in use, because replacing its package is the job of `berth upgrade`.
    pub(crate) fn needs_package(&self) -> bool {
        self.version.is_empty() || self.installation.is_empty()
    }

    pub(crate) fn ssh_port(&self) -> &str {
        self.connection.split(' ').nth(3).unwrap_or("22")
    }

    pub(crate) fn runs(&self, unit: &str) -> bool {
        self.active.iter().any(|one| one == unit)
    }

    /// Returns the host's addresses with their prefix lengths, each with the name of its link.
    pub(crate) fn addresses(&self) -> Vec<(&str, Ipv4Net)> {
        let mut found = Vec::new();
        for link in &self.links {
            let nets = link.addr_info.iter().filter_map(|one| Ipv4Net::new(one.local?, one.prefixlen).ok());
            found.extend(nets.map(|net| (link.ifname.as_str(), net)));
        }
        found
    }

    /// Whether both describe one machine. Clones of an image can share an ID and a name, but not their addresses too.
    pub(crate) fn is_same_machine(&self, other: &Self) -> bool {
        self.machine_id == other.machine_id
            && self.name == other.name
            && self.addresses() == other.addresses()
    }

    /// Returns the address of the host's controller, as the other controllers know it.
    pub(crate) fn advertised(&self) -> Option<&str> {
        self.controller_flags.get("--advertise").or_else(|| self.controller_flags.get("--listen"))
    }
}

// === impl Host ===

impl Host {
    pub(crate) async fn connect(destination: &str, options: &SshOptions) -> Result<Self, Failure> {
        let mut host = Self { remote: Remote::connect(destination, options).await?, facts: Facts::default() };
        host.facts = host.look().await?;
        Ok(host)
    }

    /// Connects to all `destinations`, and rejects a machine that is named twice.
    pub(crate) async fn connect_all(
        destinations: &[String],
        options: &SshOptions,
    ) -> Result<Vec<Self>, Failure> {
        let hosts = all(each(destinations.iter().map(|one| Self::connect(one, options))).await)?;
        for (index, host) in hosts.iter().enumerate() {
            if let Some(twin) = hosts[..index].iter().find(|other| other.facts.is_same_machine(&host.facts)) {
                let (first, second) = (twin.destination(), host.destination());
                return Err(Failure::usage(format!("{first} and {second} are the same machine")));
            }
        }
        Ok(hosts)
    }

    pub(crate) fn destination(&self) -> &str {
        self.remote.destination()
    }

    /// Gathers the facts as they are now.
    pub(crate) async fn look(&self) -> Result<Facts, Failure> {
        let words = ["sh", "-c", SCRIPT, "berth", "facts"];
        self.parse(
            &self.remote.checked("looking at the host", &words, tokio::io::empty(), FACTS_TIMEOUT).await?,
        )
    }

    /// Controllers listen on IPv4, but `ssh` prefers IPv6. Such a host is asked again over IPv4.
    pub(crate) async fn find_operator(&mut self) {
        let client = |connection: &str| connection.split(' ').next()?.parse().ok();
        self.facts.operator = match client(&self.facts.connection) {
            None => self.remote.connection_over_ipv4().await.as_deref().and_then(client),
            found => found,
        };
    }

    /// Reads the JSON that an action has printed.
    pub(crate) fn parse<T: DeserializeOwned>(&self, printed: &str) -> Result<T, Failure> {
        // A login script may have printed something before.
        serde_json::from_str(printed.lines().last().unwrap_or_default())
            .or_usage(|| format!("{}: reading the host's description", self.destination()))
    }

    /// Runs an action of `host.sh`, and returns what it printed.
    pub(crate) async fn act(&self, doing: &str, action: &[&str]) -> Result<String, Failure> {
        self.feed(doing, action, tokio::io::empty()).await
    }

    /// Like [`Self::act`], with standard input.
    pub(crate) async fn feed(
        &self,
        doing: &str,
        action: &[&str],
        input: impl AsyncRead + Unpin,
    ) -> Result<String, Failure> {
        let mut words = vec!["sh", "-c", SCRIPT, "berth"];
        words.extend_from_slice(action);
        self.remote.checked(doing, &words, input, ACTION_TIMEOUT).await
    }

    /// Downloads the backup that `order` names. That takes as long as the installation's images need.
    pub(crate) async fn fetch_backup(&self, order: &[u8]) -> Result<String, Failure> {
        let words = ["sh", "-c", SCRIPT, "berth", "fetch_backup"];
        self.remote.checked("reading the backup", &words, order, Duration::from_secs(48 * 3_600)).await
    }

    /// Adds the end of a unit's log to a failure.
    pub(crate) async fn with_log(&self, mut failure: Failure, unit: &str) -> Failure {
        let log = self.act("reading the log", &["journal", unit]).await.unwrap_or_default();
        if !log.is_empty() {
            let log = log.replace('\n', "\n  ");
            failure.message = format!("{}\nThe log of berth-{unit} ends with:\n  {log}", failure.message);
        }
        failure
    }
}

/// Returns a blank Debian host with one link for each address. The first link has the default route.
#[cfg(test)]
pub(crate) fn blank(name: &str, addresses: &[&str]) -> Facts {
    let link = |(index, address): (usize, &&str)| {
        let net: Ipv4Net = address.parse().unwrap();
        let addr_info = vec![LinkAddress { local: Some(net.addr()), prefixlen: net.prefix_len() }];
        Link { ifname: format!("eth{index}"), addr_info }
    };
    Facts {
        name: name.to_owned(),
        system: "Linux".to_owned(),
        architecture: "x86_64".to_owned(),
        systemd: true,
        programs: ["apt-get", "dpkg", "docker", "ip", "iptables", "nft", "tar"].map(str::to_owned).to_vec(),
        connection: "192.0.2.9 50000 192.0.2.1 22".to_owned(),
        operator: Some(Ipv4Addr::new(192, 0, 2, 9)),
        engine: "service".to_owned(),
        links: addresses.iter().enumerate().map(link).collect(),
        routes: vec![Route { dst: "default".to_owned(), dev: "eth0".to_owned() }],
        ..Facts::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_script_describes_this_machine() {
        let output =
            std::process::Command::new("sh").args(["-c", SCRIPT, "berth", "facts"]).output().unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        let facts: Facts = serde_json::from_str(printed.lines().last().unwrap()).unwrap();
        assert_eq!((facts.system.as_str(), facts.architecture.as_str()), ("Linux", std::env::consts::ARCH));
    }

    #[test]
    fn a_failure_names_every_host_that_failed() {
        let results = vec![Err(Failure::usage("a: no")), Ok(1), Err(Failure::rejected("c: no"))];
        assert_eq!(all(results).unwrap_err().message, "a: no\nc: no");
    }
}
