//! A package on the operator's machine: what it is, and how it is tried and installed on a host.

use std::cell::OnceCell;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::Deserialize;
use tempfile::NamedTempFile;

use super::host::{Facts, Host};
use crate::failure::{Failure, OrUsage as _};

pub(super) const PROGRAMS: [&str; 4] = ["berth", "berth-controller", "berth-agent", "berth-proxy"];
const UNITS: [(&str, &str); 4] = [
    ("berth-config.service", include_str!("../../../../../deploy/systemd/berth-config.service")),
    ("berth-controller.service", include_str!("../../../../../deploy/systemd/berth-controller.service")),
    ("berth-agent.service", include_str!("../../../../../deploy/systemd/berth-agent.service")),
    ("berth-proxy.service", include_str!("../../../../../deploy/systemd/berth-proxy.service")),
];

/// The forms of a package, the least preferred first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Binaries,
    Archive,
    Rpm,
    Deb,
}

#[derive(Debug)]
pub(crate) struct Package {
    path: PathBuf,
    /// The path or the URL, for messages.
    pub(super) origin: String,
    /// Empty if it is unknown.
    pub(crate) version: String,
    pub(super) kind: Kind,
    /// As `uname -m` prints it.
    architecture: Option<&'static str>,
    digest: OnceCell<String>,
    /// The archive that is made of binaries.
    packed: OnceCell<NamedTempFile>,
}

/// What the programs of a package say about themselves, as `host.sh try_package` prints it.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Programs {
    /// With the commit, as in `0.5.0 (af7cb93f)`.
    pub(crate) version: String,
    /// The highest feature level of the controller. Controllers before 0.5.0 do not print theirs.
    pub(crate) level: Option<u32>,
}

/// Returns the first three numbers of a version, for comparisons. It is empty for an unknown version.
pub(crate) fn numbers(version: &str) -> Vec<u64> {
    version.split(|one: char| !one.is_ascii_digit()).take(3).map_while(|number| number.parse().ok()).collect()
}

// === impl Kind ===

impl Kind {
    /// Returns the form that suits the host best.
    pub(super) fn of_host(facts: &Facts) -> Self {
        if facts.uses_dnf() {
            Self::Rpm
        } else if facts.has("dpkg") {
            Self::Deb
        } else {
            Self::Archive
        }
    }

    /// Returns the name that `tools/package.sh` gives the package of this version.
    pub(super) fn file_name(self, machine: &str) -> String {
        let version = berth_process::version::NUMBER;
        match self {
            Self::Deb if machine == "aarch64" => format!("berth_{version}_arm64.deb"),
            Self::Deb => format!("berth_{version}_amd64.deb"),
            Self::Rpm => format!("berth-{version}-1.{machine}.rpm"),
            Self::Archive | Self::Binaries => format!("berth-{version}-linux-{machine}.tar.gz"),
        }
    }
}

// === impl Package ===

impl Package {
    fn new(path: &Path, kind: Kind, version: &str, architecture: Option<&'static str>) -> Self {
        Self {
            path: path.to_owned(),
            origin: path.display().to_string(),
            version: version.to_owned(),
            kind,
            architecture,
            digest: OnceCell::new(),
            packed: OnceCell::new(),
        }
    }

    pub(super) fn fits(&self, facts: &Facts) -> bool {
        self.architecture.is_none_or(|architecture| architecture == facts.architecture)
            && (self.kind <= Kind::Archive || self.kind == Kind::of_host(facts))
    }

    /// Returns the SHA-256 digest of the package. Versions do not tell two builds apart.
    pub(crate) fn digest(&self) -> Result<&str, Failure> {
        if let Some(digest) = self.digest.get() {
            return Ok(digest);
        }
        let files = match self.kind {
            Kind::Binaries => PROGRAMS.map(|name| self.path.join(name)).to_vec(),
            Kind::Archive | Kind::Rpm | Kind::Deb => vec![self.path.clone()],
        };
        let digest = digest_of(&files).or_usage(|| format!("reading {}", self.path.display()))?;
        Ok(self.digest.get_or_init(|| digest).as_str())
    }

    /// Uploads and installs the package. The host's servers restart if they run.
    pub(crate) async fn install(&self, host: &Host) -> Result<(), Failure> {
        self.upload(host, "installing the package", "package").await.map(drop)
    }

    /// Runs the package's programs on the host, without installing them.
    pub(super) async fn try_on(&self, host: &Host) -> Result<Programs, Failure> {
        host.parse(&self.upload(host, &format!("trying {}", self.origin), "try_package").await?)
    }

    async fn upload(&self, host: &Host, doing: &str, action: &str) -> Result<String, Failure> {
        let reading = || format!("reading {}", self.path.display());
        let path = match (self.kind, self.packed.get()) {
            (Kind::Binaries, Some(packed)) => packed.path(),
            (Kind::Binaries, None) => {
                let packed = pack(&self.path).or_usage(|| format!("packing {}", self.path.display()))?;
                self.packed.get_or_init(|| packed).path()
            }
            (Kind::Archive | Kind::Rpm | Kind::Deb, _) => self.path.as_path(),
        };
        let file = tokio::fs::File::open(path).await.or_usage(reading)?;
        let bytes = file.metadata().await.or_usage(reading)?.len().to_string();
        let form = match self.kind {
            Kind::Deb => "deb",
            Kind::Rpm => "rpm",
            Kind::Archive | Kind::Binaries => "tar",
        };
        // Each read of a file is a trip to another thread, so they should be few.
        let input = tokio::io::BufReader::with_capacity(1 << 20, file);
        host.feed(doing, &[action, form, &bytes], input).await
    }

    /// Notes on the host that it runs this package.
    pub(crate) async fn record(&self, host: &Host) -> Result<(), Failure> {
        host.act("noting the package", &["record", self.digest()?]).await.map(drop)
    }
}

/// Returns the package at `path`, or those in the folder `path`.
pub(super) fn at(path: &Path) -> std::io::Result<Vec<Package>> {
    if !std::fs::metadata(path)?.is_dir() {
        return Ok(file(path, path.display().to_string()).into_iter().collect());
    }
    let mut found: Vec<Package> = binaries(path).into_iter().collect();
    for entry in std::fs::read_dir(path)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with("berth") && !name.contains("dbgsym") && !name.starts_with("berth-cli-") {
            found.extend(file(&entry.path(), entry.path().display().to_string()));
        }
    }
    Ok(found)
}

/// Describes a file by its name, as in `berth_0.4.0_amd64.deb` and `berth-0.4.0-linux-x86_64.tar.gz`. A .deb that was
/// renamed is asked itself, if this machine has dpkg.
pub(super) fn file(path: &Path, origin: String) -> Option<Package> {
    let mut name = path.file_name()?.to_string_lossy().into_owned();
    let kind = match path.extension()?.to_str()? {
        "deb" => Kind::Deb,
        "rpm" => Kind::Rpm,
        "gz" | "tgz" => Kind::Archive,
        _ => return None,
    };
    if kind == Kind::Deb {
        let mut dpkg = Command::new("dpkg-deb");
        dpkg.args(["--show", "--showformat=berth_${Version}_${Architecture}", "--"]).arg(path);
        name = printed(&mut dpkg).unwrap_or(name);
    }
    let spellings = [("amd64", "x86_64"), ("x86_64", "x86_64"), ("arm64", "aarch64"), ("aarch64", "aarch64")];
    let architecture =
        spellings.into_iter().find(|(word, _)| name.contains(word)).map(|(_, machine)| machine);
    let version = name.split(['_', '-']).nth(1).filter(|version| !numbers(version).is_empty());
    Some(Package { origin, ..Package::new(path, kind, version.unwrap_or_default(), architecture) })
}

pub(super) fn binaries(folder: &Path) -> Option<Package> {
    if !PROGRAMS.iter().all(|name| folder.join(name).is_file()) {
        return None;
    }
    let mut header = [0; 20];
    File::open(folder.join("berth")).ok()?.read_exact(&mut header).ok()?;
    // Source: the ELF specification, `e_machine`.
    let architecture = match header {
        [0x7f, b'E', b'L', b'F', .., 62, 0] => "x86_64",
        [0x7f, b'E', b'L', b'F', .., 183, 0] => "aarch64",
        _ => return None,
    };
    let said = printed(Command::new(folder.join("berth")).arg("--version")).unwrap_or_default();
    let version = said.split_whitespace().nth(1).unwrap_or_default();
    Some(Package::new(folder, Kind::Binaries, version, Some(architecture)))
}

fn printed(command: &mut Command) -> Option<String> {
    let output = command.output().ok().filter(|output| output.status.success())?;
    String::from_utf8(output.stdout).ok()
}

fn digest_of(files: &[PathBuf]) -> std::io::Result<String> {
    let mut digest = ring::digest::Context::new(&ring::digest::SHA256);
    let mut buffer = vec![0; 1 << 20];
    for path in files {
        let mut file = File::open(path)?;
        loop {
            match file.read(&mut buffer)? {
                0 => break,
                count => digest.update(&buffer[..count]),
            }
        }
    }
    Ok(hex::encode(digest.finish()))
}

/// Makes an archive like that of `make package` from binaries and the units.
fn pack(folder: &Path) -> std::io::Result<NamedTempFile> {
    let header = |mode: u32, size: u64| {
        let mut header = tar::Header::new_gnu();
        header.set_mode(mode);
        header.set_size(size);
        header.set_uid(0);
        header.set_gid(0);
        // tar warns about the time 0.
        header.set_mtime(1);
        header
    };
    let mut archive = tar::Builder::new(NamedTempFile::new()?);
    for name in PROGRAMS {
        let file = File::open(folder.join(name))?;
        let size = file.metadata()?.len();
        archive.append_data(&mut header(0o755, size), format!("usr/bin/{name}"), file)?;
    }
    for (name, text) in UNITS {
        let path = format!("usr/lib/systemd/system/{name}");
        archive.append_data(&mut header(0o644, text.len() as u64), path, text.as_bytes())?;
    }
    archive.into_inner()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binaries_are_packed_with_the_units() {
        let folder = tempfile::tempdir().unwrap();
        for name in PROGRAMS {
            std::fs::write(folder.path().join(name), name).unwrap();
        }
        let packed = pack(folder.path()).unwrap();
        let mut archive = tar::Archive::new(packed.reopen().unwrap());
        let names: Vec<_> =
            archive.entries().unwrap().map(|one| one.unwrap().path().unwrap().into_owned()).collect();
        let units = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/systemd")).unwrap();
        assert_eq!(names.len(), PROGRAMS.len() + units.count());
        assert!(names.contains(&PathBuf::from("usr/lib/systemd/system/berth-proxy.service")));
    }
}
