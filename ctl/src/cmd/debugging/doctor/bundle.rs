//! The archive of `berth doctor --bundle`.
//!
//! It holds only the output of the commands listed here, after redaction. None of them reads an identity file or a
//! container's environment.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::write::GzEncoder;
use tempfile::NamedTempFile;

use super::facts::DOCKER_SETTINGS;
use super::probe::{self, Ran};
use super::redact;
use super::report::Report;
use crate::context::Context;
use crate::failure::{Failure, OrUsage as _};
use crate::ssh::{Remote, printable};

/// Each file of a host, with the command that prints it.
const FILES: [(&str, &[&str]); 20] = [
    ("version.txt", &["berth", "--version"]),
    ("kernel.txt", &["uname", "-a"]),
    ("os-release.txt", &["cat", "/etc/os-release"]),
    ("controller.env", &["cat", "/etc/berth/controller.env"]),
    ("agent.env", &["cat", "/etc/berth/agent.env"]),
    ("proxy.env", &["cat", "/etc/berth/proxy.env"]),
    ("controller.log", &["journalctl", "--no-pager", "-n", "5000", "-u", "berth-controller"]),
    ("agent.log", &["journalctl", "--no-pager", "-n", "5000", "-u", "berth-agent"]),
    ("proxy.log", &["journalctl", "--no-pager", "-n", "5000", "-u", "berth-proxy"]),
    ("docker.log", &["journalctl", "--no-pager", "-n", "1000", "-u", "docker"]),
    ("units.txt", &["systemctl", "list-units", "--all", "--no-pager", "berth*", "docker*"]),
    ("addresses.txt", &["ip", "-details", "address"]),
    ("routes.txt", &["ip", "route", "show", "table", "all"]),
    ("routing-rules.txt", &["ip", "rule"]),
    ("nftables.txt", &["nft", "list", "ruleset"]),
    ("iptables.txt", &["iptables-save"]),
    ("docker-info.txt", &["docker", "info"]),
    ("docker-daemon.txt", &["cat", DOCKER_SETTINGS]),
    ("disks.txt", &["df", "-h", "--local"]),
    ("time.txt", &["timedatectl"]),
];

/// How long a command may run on another host, as an argument of `timeout`.
const REMOTE_TIMEOUT: &str = "20";

/// The names and the unredacted contents of a host's files.
pub(super) type Files = Vec<(&'static str, String)>;

/// An archive that is being written. It gets its name only when it is complete.
pub(super) struct Bundle {
    path: PathBuf,
    archive: tar::Builder<GzEncoder<NamedTempFile>>,
    created_s: u64,
}

/// Collects the files of a host, or of this one. The file of a command that fails says why.
pub(super) async fn collect(remote: Option<&Remote>) -> Files {
    let mut files = Files::new();
    for (name, words) in FILES {
        let text = match remote {
            Some(remote) => match Box::pin(remote.run(&[&["timeout", REMOTE_TIMEOUT], words].concat())).await
            {
                Ok(output) => printable(&[output.stdout, output.stderr].concat()),
                Err(failure) => {
                    files.push(("incomplete.txt", failure.message));
                    break;
                }
            },
            None => match probe::run(words).await {
                Ran::Printed(text) | Ran::Failed(text) => printable(text.as_bytes()),
                Ran::Missing => "the program is not installed".to_owned(),
                Ran::TimedOut => "the program did not end in time".to_owned(),
            },
        };
        files.push((name, text));
    }
    files
}

// === impl Bundle ===

impl Bundle {
    pub(super) fn create(path: &Path, context: &Context) -> Result<Self, Failure> {
        Self::create_at(path, u64::try_from(context.now_unix_ms() / 1000).unwrap_or_default())
    }

    fn create_at(path: &Path, created_s: u64) -> Result<Self, Failure> {
        let writing = || format!("writing {}", path.display());
        let path = std::path::absolute(path).or_usage(writing)?;
        // A temporary file has mode 0600.
        let file = NamedTempFile::new_in(path.parent().unwrap_or(&path)).or_usage(writing)?;
        Ok(Self { path, archive: tar::Builder::new(GzEncoder::new(file, Compression::default())), created_s })
    }

    pub(super) fn add_host(&mut self, host: &str, files: &[(&'static str, String)]) -> Result<(), Failure> {
        let folder = host.replace(|char: char| !char.is_ascii_alphanumeric() && char != '-', "_");
        for (name, text) in files {
            let text = if name.ends_with(".env") { redact::environment(text) } else { redact::text(text) };
            self.append(&format!("hosts/{folder}/{name}"), &text)?;
        }
        Ok(())
    }

    /// Adds a response of the API.
    pub(super) fn add_response(
        &mut self,
        name: &str,
        response: &impl serde::Serialize,
    ) -> Result<(), Failure> {
        let text = serde_json::to_string_pretty(response).or_usage(|| format!("writing {name}"))?;
        self.append(name, &redact::text(&text))
    }

    pub(super) fn finish(mut self, report: &Report) -> Result<(), Failure> {
        let mut report = report.clone();
        for check in &mut report.checks {
            check.detail = redact::text(&check.detail).trim_end().to_owned();
        }
        let checks = serde_json::to_string_pretty(&report).or_usage(|| "writing the checks".to_owned())?;
        self.append("checks.json", &checks)?;
        self.append("version.txt", berth_process::version::long())?;
        let Self { path, archive, .. } = self;
        let writing = || format!("writing {}", path.display());
        let mut file = archive.into_inner().and_then(GzEncoder::finish).or_usage(writing)?;
        file.flush().or_usage(writing)?;
        file.persist(&path).map(drop).or_usage(writing)
    }

    fn append(&mut self, name: &str, text: &str) -> Result<(), Failure> {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(self.created_s);
        let appended = self.archive.append_data(&mut header, format!("berth-doctor/{name}"), text.as_bytes());
        appended.or_usage(|| format!("writing {}", self.path.display()))
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;
    use crate::cmd::debugging::doctor::report::{Check, Status};

    #[test]
    fn a_bundle_is_private_and_has_no_planted_secret() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("bundle.tar.gz");
        let mut bundle = Bundle::create_at(&path, 0).unwrap();
        let files = [
            ("agent.env", "DSN=PLANTED\nBERTH_FLAGS=--zone a".to_owned()),
            ("agent.log", "joined with --token PLANTED".to_owned()),
        ];
        bundle.add_host("../a", &files).unwrap();
        assert!(!path.exists());
        let checks = vec![Check::new("docker", Status::Failed, "tcp://me:PLANTED@engine is down")];
        bundle.finish(&Report { checks }).unwrap();

        let file = std::fs::File::open(&path).unwrap();
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        let mut bytes = Vec::new();
        flate2::read::GzDecoder::new(file).read_to_end(&mut bytes).unwrap();
        let all = String::from_utf8_lossy(&bytes);
        assert!(!all.contains("PLANTED"), "{all}");
        for kept in ["berth-doctor/hosts/___a/agent.env", "--zone a", "joined with", "engine is down"] {
            assert!(all.contains(kept), "{kept}");
        }
    }
}
