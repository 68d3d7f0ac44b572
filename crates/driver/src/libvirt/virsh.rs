//! Runs `virsh`. A domain or volume counts as absent only if a successful listing omits it, never because a command
//! failed.

use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::process::Command;

use super::domain::{self, Domain};
use crate::child;
use crate::contract::{Code, Error};

const TIMEOUT: Duration = Duration::from_secs(120);
/// The number of domains that one `virsh` invocation reads. Their commands form a single argument, which Linux limits
/// to 128 KiB.
const BATCH: usize = 200;

/// Substrings of `virsh` error messages, each with the specific error code that it indicates.
const CODES: [(&str, Code); 6] = [
    ("authentication failed", Code::Auth),
    ("authentication unavailable", Code::Auth),
    ("Host key verification failed", Code::Auth),
    ("Permission denied (", Code::Auth),
    ("Cannot allocate memory", Code::Capacity),
    ("No space left on device", Code::Capacity),
];

pub(super) struct Virsh {
    uri: String,
    pool: String,
    /// The directory against which relative paths in the libvirt URI are resolved.
    directory: PathBuf,
}

// === impl Virsh ===

impl Virsh {
    pub(super) fn new(uri: &str, pool: &str, directory: &Path) -> Self {
        Self { uri: uri.to_owned(), pool: pool.to_owned(), directory: directory.to_owned() }
    }

    /// Runs a `virsh` command and returns its standard output, or an error if it fails.
    pub(super) async fn run(&self, arguments: &[&str]) -> Result<String, Error> {
        let output = self.output(arguments).await?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        let code = CODES.into_iter().find(|(text, _)| output.stderr.contains(text));
        let error = output.failure(&format!("virsh {}", arguments.first().unwrap_or(&"")));
        Err(Error { code: code.map_or(Code::Unknown, |(_, code)| code), ..error })
    }

    /// Returns the domain with this name, or `None` if it does not exist.
    pub(super) async fn domain(&self, name: &str) -> Result<Option<Domain>, Error> {
        Ok(self.read(Some(name)).await?.pop())
    }

    pub(super) async fn domains(&self) -> Result<Vec<Domain>, Error> {
        self.read(None).await
    }

    /// Returns the IPv4 address that libvirt's DHCP server assigned to a domain. Returns `None` for a domain on a
    /// bridge.
    pub(super) async fn address(&self, uuid: &str) -> Option<String> {
        let table = self.run(&["domifaddr", "--domain", uuid]).await.ok()?;
        let mut addresses = table.split_whitespace().filter_map(|word| word.split_once('/'));
        addresses.find_map(|(address, _)| address.parse::<std::net::Ipv4Addr>().ok()).map(|it| it.to_string())
    }

    /// Lists the volumes in the storage pool. A name that contains whitespace is cut to its first word.
    pub(super) async fn volumes(&self) -> Result<Vec<String>, Error> {
        let table = self.run(&["vol-list", "--pool", &self.pool]).await?;
        Ok(table.lines().filter_map(|line| line.split_whitespace().next()).map(str::to_owned).collect())
    }

    /// Refreshes the storage pool and lists its volumes, including files that were added to its directory by other
    /// means.
    pub(super) async fn refreshed_volumes(&self) -> Result<Vec<String>, Error> {
        self.run(&["pool-refresh", "--pool", &self.pool]).await?;
        self.volumes().await
    }

    pub(super) async fn on_volume(
        &self,
        command: &str,
        volume: &str,
        rest: &[&str],
    ) -> Result<String, Error> {
        self.run(&[&[command, "--pool", &self.pool, "--vol", volume], rest].concat()).await
    }

    pub(super) async fn create_volume(&self, name: &str, bytes: u64, rest: &[&str]) -> Result<(), Error> {
        let start = ["vol-create-as", "--pool", &self.pool, "--name", name, "--capacity", &bytes.to_string()];
        self.run(&[&start[..], rest].concat()).await.map(drop)
    }

    pub(super) async fn capacity_bytes(&self, volume: &str) -> Result<u64, Error> {
        let info = self.on_volume("vol-info", volume, &["--bytes"]).await?;
        let line = info.lines().find_map(|line| line.strip_prefix("Capacity:"));
        let bytes = line.and_then(|line| line.split_whitespace().next()?.parse().ok());
        bytes.ok_or_else(|| Error::unknown(format!("virsh vol-info printed no capacity for {volume}")))
    }

    async fn output(&self, arguments: &[&str]) -> Result<child::Output, Error> {
        let mut command = Command::new("virsh");
        command.args(["--quiet", "--connect", &self.uri]).args(arguments);
        let output =
            child::run(command.env("LC_ALL", "C").current_dir(&self.directory), &[], TIMEOUT).await?;
        if output.is_truncated {
            return Err(Error::unknown("virsh printed too much"));
        }
        Ok(output)
    }

    /// Returns the UUIDs of all domains, or only of the domain called `name`.
    async fn uuids(&self, name: Option<&str>) -> Result<Vec<String>, Error> {
        let table = self.run(&["list", "--all", "--uuid", "--name"]).await?;
        let rows = table.lines().filter_map(|line| line.trim().split_once(' '));
        let rows = rows.filter(|(_, own)| name.is_none_or(|name| name == own.trim()));
        Ok(rows.map(|(uuid, _)| uuid.to_owned()).collect())
    }

    async fn read(&self, name: Option<&str>) -> Result<Vec<Domain>, Error> {
        let (uuids, mut domains, mut problem) = (self.uuids(name).await?, Vec::new(), None);
        for batch in uuids.chunks(BATCH) {
            let commands: String =
                batch.iter().map(|it| format!("dumpxml {it}; domstate {it} --reason; ")).collect();
            // virsh continues after a failed command, so its exit status is unreliable. Parse the output regardless.
            let output = self.output(&[&commands]).await?;
            let read = domain::parse(&String::from_utf8_lossy(&output.stdout));
            if read.len() < batch.len() {
                problem = Some(output.failure("virsh dumpxml"));
            }
            domains.extend(read);
        }
        // A domain may have been deleted since it was listed.
        let is_missing = |uuid: &&String| domains.iter().all(|domain| domain.uuid != **uuid);
        if let Some(problem) = problem
            && self.uuids(name).await?.iter().filter(is_missing).any(|uuid| uuids.contains(uuid))
        {
            return Err(problem);
        }
        Ok(domains)
    }
}
