//! The `libvirt` driver, which manages virtual machines through `virsh`.
//!
//! A machine consists of a domain named after its token, and the volumes `TOKEN.berth.*`. The domain holds the tags. It
//! is defined first and undefined last, so `list` finds anything that an interrupted call left behind, and repeating
//! the call completes it. Files are accessed only as volumes of a storage pool, so the hypervisor can be remote.

mod domain;
mod settings;
mod virsh;

use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use tokio::process::Command;

use crate::backend::{Backend, Context};
use crate::contract::{Code, Create, Description, Error, Machine, State, feature};
use crate::{bootstrap, child, shape, validate};
pub use domain::fuzz;
use domain::{Domain, Files, Record};
pub(crate) use settings::Settings;
use virsh::Virsh;

/// How many times a libvirt operation is attempted. A step can fail because a concurrent call is performing the same
/// step. The next attempt then finds that step complete.
const ATTEMPTS: u32 = 3;
const RETRY_DELAY: Duration = Duration::from_secs(1);
const SEED_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct Libvirt {
    settings: Settings,
    virsh: Virsh,
}

/// The base image volume, on which a machine's disk is an overlay.
struct Base<'a> {
    volume: &'a str,
    /// The directory on the hypervisor that contains the base volume.
    directory: PathBuf,
    capacity_bytes: u64,
}

// === impl Libvirt ===

impl Libvirt {
    pub(crate) fn new(settings: Settings, context: &Context) -> Result<Self, String> {
        settings.check()?;
        Ok(Self { virsh: Virsh::new(&settings.uri, &settings.pool, &context.base), settings })
    }

    async fn base(&self, image: &str) -> Result<Base<'_>, Error> {
        let unknown = || Error::new(Code::Invalid, format!("the driver has no image {image:?}"));
        let volume = self
            .settings
            .images
            .iter()
            .find(|name| *name == image || image.is_empty())
            .ok_or_else(unknown)?;
        if !self.virsh.volumes().await?.contains(volume)
            && !self.virsh.refreshed_volumes().await?.contains(volume)
        {
            let message = format!("the storage pool {} has no volume {volume}", self.settings.pool);
            return Err(Error::new(Code::Invalid, message));
        }
        let path = self.virsh.on_volume("vol-path", volume, &[]).await?;
        let directory = Path::new(path.trim()).parent().unwrap_or_else(|| Path::new("/")).to_owned();
        Ok(Base { volume, directory, capacity_bytes: self.virsh.capacity_bytes(volume).await? })
    }

    async fn check_max(&self, name: &str, shape: &shape::Table) -> Result<(), Error> {
        let Some(max) = shape.max else { return Ok(()) };
        let domains = self.virsh.domains().await?;
        let records = domains.iter().filter_map(|domain| domain.record.as_ref());
        if records.filter(|record| record.shape == name).count() >= max as usize {
            return Err(Error::new(
                Code::Capacity,
                format!("shape {name} has its maximum of {max} machines"),
            ));
        }
        Ok(())
    }

    /// Performs whichever steps are still missing to create and start the machine's domain.
    async fn converge(&self, request: &Create) -> Result<Machine, Error> {
        let name = request.token.as_str();
        let existing = self.virsh.domain(name).await?;
        let is_defined = existing.is_some();
        match existing {
            Some(Domain { record: None, .. }) => {
                return Err(Error::new(
                    Code::Conflict,
                    format!("the domain {name} was not created by Berth"),
                ));
            }
            Some(domain) if domain.is_active() => return domain.machine().ok_or_else(|| vanished(name)),
            _ => {}
        }
        let unknown = || Error::new(Code::Invalid, format!("the driver has no shape {:?}", request.shape));
        let shape = self.settings.shapes.get(&request.shape).ok_or_else(unknown)?;
        let (base, files) = (self.base(&request.image).await?, Files::of(name));
        // The scratch directory is private, because the cloud-init seed disk contains the join token.
        let scratch = temp_dir()?;
        let seed = self.seed(request, scratch.path()).await?;
        if !is_defined {
            self.check_max(&request.shape, shape).await?;
            let record =
                Record { token: name.to_owned(), shape: request.shape.clone(), tags: request.tags.clone() };
            let xml = domain::xml(&record, shape, &self.settings, &base.directory);
            self.virsh.run(&["define", &write(scratch.path(), "domain.xml", xml.as_bytes()).await?]).await?;
        }
        let volumes = self.virsh.volumes().await?;
        if !volumes.contains(&files.disk) {
            let bytes = base.capacity_bytes.max(u64::from(shape.disk_gib) << 30);
            let overlay =
                ["--format", "qcow2", "--backing-vol", base.volume, "--backing-vol-format", "qcow2"];
            self.virsh.create_volume(&files.disk, bytes, &overlay).await?;
        }
        if !volumes.contains(&files.seed) {
            self.virsh.create_volume(&files.seed, 0, &["--format", "raw"]).await?;
        }
        // Always upload the seed disk, because an earlier upload may be incomplete.
        self.virsh.on_volume("vol-upload", &files.seed, &["--file", &seed]).await?;
        self.virsh.run(&["autostart", "--domain", &domain::uuid(name)]).await?;
        self.virsh.run(&["start", "--domain", name]).await?;
        self.virsh.domain(name).await?.and_then(Domain::machine).ok_or_else(|| vanished(name))
    }

    /// Writes cloud-init's NoCloud disk, and returns its path.
    async fn seed(&self, request: &Create, directory: &Path) -> Result<String, Error> {
        let meta_data = serde_json::json!({ "instance-id": request.token, "local-hostname": request.token });
        write(directory, "meta-data", meta_data.to_string().as_bytes()).await?;
        write(directory, "user-data", &bootstrap::cloud_init(request, &self.settings.options())).await?;
        let mut command = Command::new("genisoimage");
        command.args([
            "-quiet",
            "-volid",
            "cidata",
            "-joliet",
            "-rock",
            "-output",
            "seed",
            "meta-data",
            "user-data",
        ]);
        child::run_checked(command.current_dir(directory), &[], SEED_TIMEOUT).await?;
        Ok(directory.join("seed").display().to_string())
    }

    async fn remove(&self, name: &str) -> Result<(), Error> {
        let domain = self.virsh.domain(name).await?;
        if domain.as_ref().is_some_and(|domain| domain.record.is_none()) {
            return Ok(());
        }
        if domain.as_ref().is_some_and(Domain::is_active) {
            self.virsh.run(&["destroy", "--domain", &domain::uuid(name)]).await?;
        }
        // Refresh the storage pool first, because libvirt writes and rotates the console log without updating the
        // pool's volume list.
        let prefix = Files::prefix(name);
        for volume in self.virsh.refreshed_volumes().await?.iter().filter(|it| it.starts_with(&prefix)) {
            self.virsh.on_volume("vol-delete", volume, &[]).await?;
        }
        if domain.is_some() {
            let uuid = domain::uuid(name);
            self.virsh
                .run(&["undefine", "--domain", &uuid, "--managed-save", "--snapshots-metadata"])
                .await?;
        }
        match self.virsh.domain(name).await? {
            Some(_) => {
                Err(Error::unknown(format!("the domain {name} was started again while it was being deleted")))
            }
            None => Ok(()),
        }
    }
}

#[async_trait]
impl Backend for Libvirt {
    async fn describe(&self) -> Result<Description, Error> {
        // List the volumes so that a wrong URI or pool is reported before the first machine is needed.
        self.virsh.volumes().await?;
        Ok(Description {
            name: "libvirt".to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            shapes: shape::list(&self.settings.shapes),
            images: self.settings.images.clone(),
            features: vec![feature::CONSOLE.to_owned(), feature::USER_DATA.to_owned()],
        })
    }

    async fn create(&self, request: &Create) -> Result<Machine, Error> {
        retry(|| self.converge(request)).await
    }

    async fn list(&self, cluster: &str) -> Result<Vec<Machine>, Error> {
        let machines = self.virsh.domains().await?.into_iter().filter_map(Domain::machine);
        Ok(machines.filter(|machine| machine.belongs_to(cluster)).collect())
    }

    async fn get(&self, id: &str) -> Result<Machine, Error> {
        let domain = if validate::is_token(id) { self.virsh.domain(id).await? } else { None };
        let Some(mut machine) = domain.and_then(Domain::machine) else { return Ok(Machine::gone(id)) };
        if machine.state == State::Running {
            machine.address = self.virsh.address(&domain::uuid(id)).await;
        }
        Ok(machine)
    }

    async fn delete(&self, _id: Option<&str>, token: &str) -> Result<State, Error> {
        retry(|| self.remove(token)).await.map(|()| State::Gone)
    }

    async fn console(&self, _id: Option<&str>, token: &str) -> Result<String, Error> {
        let log = Files::of(token).console;
        if !self.virsh.refreshed_volumes().await?.contains(&log) {
            return Ok(String::new());
        }
        let scratch = temp_dir()?;
        let copy = scratch.path().join("log");
        let offset =
            self.virsh.capacity_bytes(&log).await?.saturating_sub(crate::limits::CONSOLE_BYTES as u64);
        let arguments = ["--file", &copy.display().to_string(), "--offset", &offset.to_string()];
        self.virsh.on_volume("vol-download", &log, &arguments).await?;
        let bytes = tokio::fs::read(&copy).await;
        let bytes = bytes.map_err(|error| Error::unknown(format!("cannot read the console log: {error}")))?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }
}

async fn retry<T, F: Future<Output = Result<T, Error>>>(attempt: impl Fn() -> F) -> Result<T, Error> {
    for _ in 1..ATTEMPTS {
        match attempt().await {
            Err(error) if error.code == Code::Unknown => {}
            result => return result,
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
    attempt().await
}

fn temp_dir() -> Result<tempfile::TempDir, Error> {
    use std::os::unix::fs::PermissionsExt as _;
    let private = std::fs::Permissions::from_mode(0o700);
    let directory = tempfile::Builder::new().prefix("berth-libvirt-").permissions(private).tempdir();
    directory.map_err(|error| Error::unknown(format!("cannot create a temporary directory: {error}")))
}

/// Writes a file into `directory` and returns its path.
async fn write(directory: &Path, name: &str, content: &[u8]) -> Result<String, Error> {
    let path = directory.join(name).display().to_string();
    match tokio::fs::write(&path, content).await {
        Ok(()) => Ok(path),
        Err(error) => Err(Error::unknown(format!("cannot write {path}: {error}"))),
    }
}

fn vanished(name: &str) -> Error {
    Error::new(Code::Conflict, format!("the domain {name} was deleted while it was being created"))
}
