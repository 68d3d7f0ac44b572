//! Finds the packages on the operator's machine, picks the one for a host, and installs it there.

use std::cell::OnceCell;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::Args;
use tempfile::NamedTempFile;

use super::host::{Facts, Host};
use crate::failure::{Failure, OrUsage as _};

/// Where `make package` puts its results.
const BUILT: &str = "target/package";
const PROGRAMS: [&str; 4] = ["berth", "berth-controller", "berth-agent", "berth-proxy"];
const UNITS: [(&str, &str); 3] = [
    ("berth-controller.service", include_str!("../../../../deploy/systemd/berth-controller.service")),
    ("berth-agent.service", include_str!("../../../../deploy/systemd/berth-agent.service")),
    ("berth-proxy.service", include_str!("../../../../deploy/systemd/berth-proxy.service")),
];

#[derive(Debug, Args)]
pub(crate) struct PackageOptions {
    /// A .deb, an archive of `make package`, or a folder with those or with the four binaries; repeatable [default:
    /// ./target/package, then the folder of this program]
    #[arg(long = "package", value_name = "PATH")]
    packages: Vec<PathBuf>,
}

/// The forms of a package, the least preferred first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Binaries,
    Archive,
    Deb,
}

#[derive(Debug)]
pub(crate) struct Package {
    pub(crate) path: PathBuf,
    /// Empty if it is unknown.
    pub(crate) version: String,
    kind: Kind,
    /// As `uname -m` prints it.
    architecture: Option<&'static str>,
    /// Only packages found beside this program are a last resort.
    is_last_resort: bool,
    digest: OnceCell<String>,
    /// The archive that is made of binaries.
    packed: OnceCell<NamedTempFile>,
}

/// Returns the first three numbers of a version, for comparisons. It is empty for an unknown version.
pub(crate) fn numbers(version: &str) -> Vec<u64> {
    version.split(|one: char| !one.is_ascii_digit()).take(3).map_while(|number| number.parse().ok()).collect()
}

/// Returns the newest package that the host can run.
pub(crate) fn pick<'a>(packages: &'a [Package], facts: &Facts) -> Result<&'a Package, Failure> {
    let fits = |package: &&Package| {
        package.architecture.is_none_or(|architecture| architecture == facts.architecture)
            && (package.kind != Kind::Deb || facts.has("dpkg"))
    };
    let best =
        packages.iter().filter(fits).max_by_key(|one| (!one.is_last_resort, numbers(&one.version), one.kind));
    best.ok_or_else(|| {
        let Facts { name, distribution, architecture, .. } = facts;
        Failure::usage(format!("there is no package for {name}, which runs {distribution} on {architecture}"))
            .hint("`make package` builds the packages; name them or their folder with --package")
    })
}

// === impl PackageOptions ===

impl PackageOptions {
    pub(crate) fn find(&self) -> Result<Vec<Package>, Failure> {
        let mut found = Vec::new();
        for path in &self.packages {
            let there = at(path).or_usage(|| format!("reading {}", path.display()))?;
            if there.is_empty() {
                return Err(Failure::usage(format!(
                    "{} is not a package of Berth, and has none",
                    path.display()
                ))
                .hint(format!(
                    "name a .deb, a .tar.gz, or a folder with those or with {}",
                    PROGRAMS.join(", ")
                )));
            }
            found.extend(there);
        }
        if self.packages.is_empty() {
            found = at(Path::new(BUILT)).unwrap_or_default();
            let own = std::env::current_exe().unwrap_or_default();
            let beside = own.parent().and_then(binaries);
            found.extend(beside.map(|package| Package { is_last_resort: true, ..package }));
        }
        Ok(found)
    }
}

// === impl Package ===

impl Package {
    fn new(path: &Path, kind: Kind, version: &str, architecture: Option<&'static str>) -> Self {
        Self {
            path: path.to_owned(),
            version: version.to_owned(),
            kind,
            architecture,
            is_last_resort: false,
            digest: OnceCell::new(),
            packed: OnceCell::new(),
        }
    }

    /// Returns the SHA-256 digest of the package. Versions do not tell two builds apart.
    pub(crate) fn digest(&self) -> Result<&str, Failure> {
        if let Some(digest) = self.digest.get() {
            return Ok(digest);
        }
        let files = match self.kind {
            Kind::Binaries => PROGRAMS.map(|name| self.path.join(name)).to_vec(),
            Kind::Archive | Kind::Deb => vec![self.path.clone()],
        };
        let digest = digest_of(&files).or_usage(|| format!("reading {}", self.path.display()))?;
        Ok(self.digest.get_or_init(|| digest).as_str())
    }

    /// Uploads and installs the package. The host's servers restart if they run.
    pub(crate) async fn install(&self, host: &Host) -> Result<(), Failure> {
        let reading = || format!("reading {}", self.path.display());
        let path = match (self.kind, self.packed.get()) {
            (Kind::Binaries, Some(packed)) => packed.path(),
            (Kind::Binaries, None) => {
                let packed = pack(&self.path).or_usage(|| format!("packing {}", self.path.display()))?;
                self.packed.get_or_init(|| packed).path()
            }
            (Kind::Archive | Kind::Deb, _) => self.path.as_path(),
        };
        let file = tokio::fs::File::open(path).await.or_usage(reading)?;
        let bytes = file.metadata().await.or_usage(reading)?.len().to_string();
        let form = if self.kind == Kind::Deb { "deb" } else { "tar" };
        // Each read of a file is a trip to another thread, so they should be few.
        let input = tokio::io::BufReader::with_capacity(1 << 20, file);
        host.feed("installing the package", &["package", form, &bytes], input).await.map(drop)
    }

    /// Notes on the host that it runs this package.
    pub(crate) async fn record(&self, host: &Host) -> Result<(), Failure> {
        host.act("noting the package", &["record", self.digest()?]).await.map(drop)
    }
}

/// Returns the package at `path`, or those in the folder `path`.
fn at(path: &Path) -> std::io::Result<Vec<Package>> {
    if !std::fs::metadata(path)?.is_dir() {
        return Ok(file(path).into_iter().collect());
    }
    let mut found: Vec<Package> = binaries(path).into_iter().collect();
    for entry in std::fs::read_dir(path)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with("berth") && !name.contains("dbgsym") {
            found.extend(file(&entry.path()));
        }
    }
    Ok(found)
}

/// Describes a file by its name, as in `berth_0.4.0_amd64.deb` and `berth-0.4.0-linux-x86_64.tar.gz`. A .deb that was
/// renamed is asked itself, if this machine has dpkg.
fn file(path: &Path) -> Option<Package> {
    let mut name = path.file_name()?.to_string_lossy().into_owned();
    let kind = match path.extension()?.to_str()? {
        "deb" => Kind::Deb,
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
    Some(Package::new(path, kind, version.unwrap_or_default(), architecture))
}

fn binaries(folder: &Path) -> Option<Package> {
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
    use super::super::host::blank;
    use super::*;

    #[test]
    fn a_host_gets_the_newest_package_that_it_can_run() {
        let folder = tempfile::tempdir().unwrap();
        for name in [
            "berth_0.9.0_amd64.deb",
            "berth_0.10.0_amd64.deb",
            "berth-dbgsym_0.11.0_amd64.deb",
            "berth_0.10.0_amd64.changes",
            "berth-0.10.0-linux-x86_64.tar.gz",
            "berth_0.10.0_arm64.deb",
        ] {
            std::fs::write(folder.path().join(name), name).unwrap();
        }
        let packages = at(folder.path()).unwrap();
        let picked = |facts: &Facts| pick(&packages, facts).ok().map(|package| package.path.clone());
        let mut host = blank("a", &[]);
        assert_eq!(picked(&host), Some(folder.path().join("berth_0.10.0_amd64.deb")));
        let arm = Facts { architecture: "aarch64".to_owned(), ..host.clone() };
        assert_eq!(picked(&arm), Some(folder.path().join("berth_0.10.0_arm64.deb")));
        host.programs.clear();
        assert_eq!(picked(&host), Some(folder.path().join("berth-0.10.0-linux-x86_64.tar.gz")));
        assert_eq!(picked(&Facts { architecture: "aarch64".to_owned(), ..host }), None);
    }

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
        assert_eq!(names.len(), 7);
        assert!(names.contains(&PathBuf::from("usr/lib/systemd/system/berth-proxy.service")));
    }
}
