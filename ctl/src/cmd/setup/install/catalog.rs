//! The packages that a command can install, from the operator's machine or from the release, and the choice for a host.
//!
//! A package is offered only after its programs have run on a host of that distribution and architecture.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use clap::Args;

use super::download::Release;
use super::host::{Facts, Host};
use super::package::{self, Kind, PROGRAMS, Package, Programs, numbers};
use crate::context::Context;
use crate::failure::{Exit, Failure, OrUsage as _};

/// Where `make package` puts its results.
const BUILT: &str = "target/package";

#[derive(Debug, Args)]
pub(crate) struct PackageOptions {
    /// A .deb, an .rpm, an archive, or a folder with those or with the four binaries; repeatable [default: the release
    /// of this `berth`, or ./target/package if it was built from source]
    #[arg(long = "package", value_name = "PATH")]
    packages: Vec<PathBuf>,
}

#[derive(Default)]
pub(crate) struct Catalog {
    packages: Vec<Package>,
    /// Used only for a host that none of `packages` fits.
    last_resort: Option<Package>,
    release: Option<Release>,
    /// The result of each trial, by the package's origin and the host's system.
    trials: RefCell<BTreeMap<[String; 3], Result<Programs, String>>>,
}

/// A package that a host can run.
pub(crate) struct Offer<'a> {
    pub(crate) package: &'a Package,
    pub(crate) programs: Programs,
}

// === impl PackageOptions ===

impl PackageOptions {
    pub(crate) fn find(&self) -> Result<Catalog, Failure> {
        let mut catalog = Catalog::default();
        for path in &self.packages {
            let there = package::at(path).or_usage(|| format!("reading {}", path.display()))?;
            if there.is_empty() {
                let programs = PROGRAMS.join(", ");
                return Err(Failure::usage(format!(
                    "{} is not a package of Berth, and has none",
                    path.display()
                ))
                .hint(format!(
                    "name a .deb, an .rpm, a .tar.gz, or a folder with those or with {programs}"
                )));
            }
            catalog.packages.extend(there);
        }
        if self.packages.is_empty() {
            catalog.release = Release::own()?;
            if catalog.release.is_none() {
                catalog.packages = package::at(Path::new(BUILT)).unwrap_or_default();
            }
        }
        Ok(catalog)
    }

    /// Like [`Self::find`], with the binaries beside this program as the last resort. That is only for blank hosts: an
    /// upgrade would replace a package with whatever was compiled last.
    pub(super) fn find_or_own(&self) -> Result<Catalog, Failure> {
        let mut catalog = self.find()?;
        if self.packages.is_empty() && catalog.release.is_none() {
            catalog.last_resort =
                std::env::current_exe().unwrap_or_default().parent().and_then(package::binaries);
        }
        Ok(catalog)
    }
}

// === impl Catalog ===

impl Catalog {
    /// Downloads the package for this host, if packages come from the release and no other host has needed that one.
    pub(crate) async fn download(&mut self, context: &Context, facts: &Facts) -> Result<(), Failure> {
        let Some(release) = &self.release else { return Ok(()) };
        let kind = Kind::of_host(facts);
        if !self.packages.iter().any(|package| package.kind == kind && package.fits(facts)) {
            self.packages.extend(release.fetch(context, &kind.file_name(&facts.architecture)).await?);
        }
        Ok(())
    }

    /// Returns the package for a host, or `None` if that package has the digest `installed`.
    pub(crate) async fn offer(&self, host: &Host, installed: &str) -> Result<Option<Offer<'_>>, Failure> {
        let Facts { name, distribution, architecture, .. } = &host.facts;
        let mut message =
            format!("there is no package for {name}, which runs {distribution} on {architecture}");
        for package in self.candidates(&host.facts) {
            if package.digest()? == installed {
                return Ok(None);
            }
            let key = [&package.origin, distribution, architecture].map(String::clone);
            if !self.trials.borrow().contains_key(&key) {
                let result = match Box::pin(package.try_on(host)).await {
                    Err(failure) if failure.exit != Exit::Rejected => return Err(failure),
                    result => result.map_err(|failure| failure.message),
                };
                self.trials.borrow_mut().insert(key.clone(), result);
            }
            match &self.trials.borrow()[&key] {
                Ok(programs) => return Ok(Some(Offer { package, programs: programs.clone() })),
                Err(cause) => message = format!("{message}\n{cause}"),
            }
        }
        Err(Failure::usage(message).hint(
            "nothing was installed. Name a package or a folder with --package; `make package` builds them",
        ))
    }

    /// Returns the packages of the newest version that fit the host, the preferred form first.
    fn candidates(&self, facts: &Facts) -> Vec<&Package> {
        let mut fitting: Vec<&Package> =
            self.packages.iter().filter(|package| package.fits(facts)).rev().collect();
        let Some(newest) = fitting.iter().map(|package| numbers(&package.version)).max() else {
            return self.last_resort.iter().filter(|package| package.fits(facts)).collect();
        };
        fitting.retain(|package| numbers(&package.version) == newest);
        fitting.sort_by_key(|package| Reverse(package.kind));
        fitting
    }
}

impl fmt::Display for Offer<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Berth {} from {}", self.programs.version, self.package.origin)
    }
}

#[cfg(test)]
mod tests {
    use super::super::host::blank;
    use super::*;

    #[test]
    fn a_host_is_offered_the_newest_version_in_the_forms_that_it_can_install() {
        let (deb, arm_deb) = ("berth_0.10.0_amd64.deb", "berth_0.10.0_arm64.deb");
        let (rpm, archive) = ("berth-0.10.0-1.x86_64.rpm", "berth-0.10.0-linux-x86_64.tar.gz");
        let never = [
            "berth_0.9.0_amd64.deb",
            "berth-dbgsym_0.11.0_amd64.deb",
            "berth_0.10.0_amd64.changes",
            "berth-cli-0.10.0-linux-aarch64.tar.gz",
        ];
        let folder = tempfile::tempdir().unwrap();
        for name in [deb, arm_deb, rpm, archive].into_iter().chain(never) {
            std::fs::write(folder.path().join(name), name).unwrap();
        }
        let catalog = PackageOptions { packages: vec![folder.path().to_owned()] }.find().unwrap();
        for (architecture, programs, expected) in [
            ("x86_64", "apt-get dpkg dnf", vec![deb, archive]),
            ("x86_64", "dnf dpkg", vec![rpm, archive]),
            ("x86_64", "", vec![archive]),
            ("aarch64", "apt-get dpkg", vec![arm_deb]),
            ("aarch64", "dnf", vec![]),
        ] {
            let programs = programs.split(' ').map(str::to_owned).collect();
            let facts = Facts { architecture: architecture.to_owned(), programs, ..blank("a", &[]) };
            let candidates = catalog.candidates(&facts);
            let names: Vec<_> = candidates.iter().filter_map(|one| one.origin.rsplit('/').next()).collect();
            assert_eq!(names, expected);
        }
    }
}
