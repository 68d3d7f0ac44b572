//! The `local` driver: each machine is a set of Linux namespaces on this computer, with its own Docker daemon, agent
//! and proxy.
//!
//! All state is in one directory, which the controllers on this computer share and lock. The machines share the kernel
//! and the file system with the computer, so user data is never run.

mod init;
mod network;
mod store;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use serde::Deserialize;
use tokio::process::Command;

use crate::backend::{Backend, Context};
use crate::contract::{Code, Create, Description, Error, Machine, Shape, State, feature};
use crate::{child, shape, validate};

pub use network::Subnet;
use store::{Record, Store};

/// The name of the only image. Local machines run this computer's own binaries.
const IMAGE: &str = "host";

/// The name, vCPUs and MiB of memory of each default machine type. The types match EC2's t3 sizes. The two largest also
/// equal m5.large and m5.xlarge.
const DEFAULT_SHAPES: [(&str, f64, u32); 5] = [
    ("micro", 2.0, 1024),
    ("small", 2.0, 2048),
    ("medium", 2.0, 4096),
    ("large", 2.0, 8192),
    ("xlarge", 4.0, 16_384),
];

/// The binaries that must be installed, each with the Debian package that provides it.
const PROGRAMS: [(&str, &str); 7] = [
    ("dockerd", "docker.io"),
    ("docker", "docker.io"),
    ("ip", "iproute2"),
    ("iptables", "iptables"),
    ("nft", "nftables"),
    ("setsid", "util-linux"),
    ("unshare", "util-linux"),
];

/// The timeout for one command that configures the kernel.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// Checks that this process can create local machines: it needs root, several binaries and permission to create
/// namespaces.
pub async fn check_requirements() -> Result<(), String> {
    if !rustix::process::geteuid().is_root() {
        return Err("the local driver needs root".to_owned());
    }
    let path = init::search_path();
    for (program, package) in PROGRAMS {
        if !std::env::split_paths(&path).any(|directory| directory.join(program).is_file()) {
            return Err(format!("the local driver needs {program} (package {package})"));
        }
    }
    let mut unshare = init::command("unshare");
    unshare.args(["--net", "--mount", "--pid", "--fork", "--mount-proc", "true"]);
    let created = child::run_checked(&mut unshare, &[], COMMAND_TIMEOUT).await;
    created.map(drop).map_err(|error| format!("the local driver cannot create namespaces: {error}"))
}

/// Creates the network for the machines in `directory`, and retains it even while there are no machines. Fails with
/// [`Code::Conflict`] if the subnet is in use.
pub async fn pin_network(directory: &Path, subnet: Subnet) -> Result<(), Error> {
    let store = Store::new(directory);
    let _lock = store.lock().await?;
    network::up(subnet, directory, &[], true).await?;
    store.pin()
}

/// Deletes all machines in `directory`, their network and the directory. Returns the number of machines.
pub async fn remove_all(directory: &Path, subnet: Subnet) -> Result<usize, Error> {
    let store = Store::new(directory);
    let tokens = store.tokens()?;
    for token in &tokens {
        if delete(&store, subnet, token).await? != State::Gone {
            return Err(Error::unknown(format!("the processes of machine {token} have not ended")));
        }
    }
    network::down(subnet, directory).await?;
    store.remove()?;
    Ok(tokens.len())
}

#[derive(Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Settings {
    directory: Option<PathBuf>,
    subnet: Subnet,
    masquerade: bool,
    max_machines: u8,
    shapes: BTreeMap<String, shape::Table>,
    preload_images: Vec<String>,
    preload_archives: Vec<PathBuf>,
    docker_flags: Vec<String>,
    agent_flags: Vec<String>,
}

pub(crate) struct Local {
    settings: Settings,
    shapes: Vec<Shape>,
    store: Store,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            directory: None,
            subnet: Subnet::numbered(255),
            masquerade: true,
            max_machines: 20,
            shapes: BTreeMap::new(),
            preload_images: Vec::new(),
            preload_archives: Vec::new(),
            docker_flags: Vec::new(),
            agent_flags: Vec::new(),
        }
    }
}

// === impl Local ===

impl Local {
    pub(crate) fn new(mut settings: Settings, context: &Context) -> Result<Self, String> {
        let default = || Path::new("/var/lib/berth-machines").join(&context.name);
        let directory = context.path(settings.directory.take().unwrap_or_else(default));
        settings.preload_archives = settings.preload_archives.iter().map(|path| context.path(path)).collect();
        if ["/run", "/var/run"].iter().any(|run| directory.starts_with(run)) {
            return Err("directory cannot be in /run, because each machine has its own".to_owned());
        }
        if usize::from(settings.max_machines) > network::HOSTS.len() {
            return Err(format!("max_machines must be at most {}", network::HOSTS.len()));
        }
        let shapes =
            if settings.shapes.is_empty() { default_shapes() } else { shape::list(&settings.shapes) };
        validate::shapes(&shapes)?;
        if shapes.iter().any(|shape| shape.gpus > 0 || shape.arch != shape::own_architecture()) {
            return Err("shapes cannot have gpus, or another arch than this computer's".to_owned());
        }
        Ok(Self { settings, shapes, store: Store::new(&directory) })
    }

    fn shape(&self, request: &Create) -> Result<&Shape, Error> {
        let Create { shape, zone, image, .. } = request;
        if !image.is_empty() && image != IMAGE {
            return Err(Error::new(Code::Invalid, format!("the only image is {IMAGE}, not {image}")));
        }
        let is_it = |one: &&Shape| one.name == *shape && one.zone.as_ref().is_none_or(|own| own == zone);
        let missing = || Error::new(Code::Invalid, format!("there is no shape {shape} in zone {zone:?}"));
        self.shapes.iter().find(is_it).ok_or_else(missing)
    }

    /// Chooses the address of a new machine. Fails if the machine would exceed the driver's limits.
    fn admit(&self, request: &Create, shape: &Shape) -> Result<Record, Error> {
        let (others, Settings { subnet, max_machines, .. }) = (self.store.records()?, &self.settings);
        if others.len() >= usize::from(*max_machines) {
            return Err(Error::new(Code::Quota, format!("max_machines of the driver is {max_machines}")));
        }
        let alike = others.iter().filter(|other| other.shape == shape.name).count();
        if let Some(max) = shape.max.filter(|max| alike >= *max as usize) {
            return Err(Error::new(Code::Capacity, format!("max of shape {} is {max}", shape.name)));
        }
        // Start the search at a hash of the machine's token rather than at the lowest free address, so that a
        // replacement machine rarely gets its predecessor's address.
        let start = request.token.bytes().fold(0_u8, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte));
        let mut hosts = network::HOSTS.chain(network::HOSTS).skip(usize::from(start) % network::HOSTS.len());
        let host = hosts.find(|host| others.iter().all(|other| other.host != *host));
        Ok(Record {
            token: request.token.clone(),
            shape: shape.name.clone(),
            subnet: *subnet,
            host: host.ok_or_else(|| Error::new(Code::Quota, "the subnet is full"))?,
            tags: request.tags.clone(),
        })
    }
}

#[async_trait]
impl Backend for Local {
    async fn describe(&self) -> Result<Description, Error> {
        check_requirements().await.map_err(Error::unknown)?;
        Ok(Description {
            name: "local".to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            shapes: self.shapes.clone(),
            images: vec![IMAGE.to_owned()],
            features: vec![feature::CONSOLE.to_owned()],
        })
    }

    async fn create(&self, request: &Create) -> Result<Machine, Error> {
        let _lock = self.store.lock().await?;
        let files = self.store.files(&request.token);
        if files.is_deleting() {
            return Err(Error::new(Code::Conflict, format!("machine {} is being deleted", request.token)));
        }
        let record = match files.record()? {
            Some(record) if files.has_booted() => return Ok(files.machine(record)),
            Some(record) => record,
            None => self.admit(request, self.shape(request)?)?,
        };
        files.write_record(&record).await?;
        let ports = network::loopback_ports(&request.join.controllers);
        network::up(record.subnet, self.store.directory(), &ports, self.settings.masquerade).await?;
        let boot = init::Boot { request, shape: self.shape(request)?, settings: &self.settings, ports };
        init::start(&files, &record, &boot).await?;
        Ok(files.machine(record))
    }

    async fn list(&self, _: &str) -> Result<Vec<Machine>, Error> {
        let records = self.store.records()?.into_iter();
        Ok(records.map(|record| self.store.files(&record.token).machine(record)).collect())
    }

    async fn get(&self, id: &str) -> Result<Machine, Error> {
        if !validate::is_token(id) {
            return Ok(Machine::gone(id));
        }
        let files = self.store.files(id);
        Ok(files.record()?.map_or_else(|| Machine::gone(id), |record| files.machine(record)))
    }

    async fn delete(&self, _: Option<&str>, token: &str) -> Result<State, Error> {
        delete(&self.store, self.settings.subnet, token).await
    }

    async fn console(&self, _: Option<&str>, token: &str) -> Result<String, Error> {
        Ok(self.store.files(token).console())
    }
}

/// Deletes a machine. Its record is removed last, so that the machine is still listed if the deletion is interrupted.
async fn delete(store: &Store, subnet: Subnet, token: &str) -> Result<State, Error> {
    if !store.directory().exists() {
        return Ok(State::Gone);
    }
    let files = store.files(token);
    let lock = store.lock().await?;
    let record = files.record()?;
    if let Some(record) = &record {
        files.mark_deleting()?;
        if !init::stop(&files, record).await {
            return Ok(State::Stopping);
        }
        network::detach(record.subnet, store.directory(), record.host).await?;
    }
    // Release the lock first: removing the machine's images is slow, and should not delay other machines.
    drop(lock);
    if record.is_some() {
        let mut remove = Command::new("rm");
        child::run_checked(remove.args(["-rf", "--one-file-system"]).arg(files.disk()), &[], Duration::MAX)
            .await?;
    }
    let _lock = store.lock().await?;
    if files.record()?.is_some() && !files.is_deleting() {
        return Err(Error::new(Code::Conflict, format!("machine {token} was created again")));
    }
    let subnet = record.map_or(subnet, |record| record.subnet);
    let is_needed = store.records()?.iter().any(|other| other.token != token && other.subnet == subnet);
    if !is_needed && !store.is_pinned() {
        network::down(subnet, store.directory()).await?;
    }
    files.remove()?;
    Ok(State::Gone)
}

fn default_shapes() -> Vec<Shape> {
    let shapes = DEFAULT_SHAPES.map(|(name, cpu, mem_mib)| Shape {
        name: name.to_owned(),
        cpu,
        mem_mib,
        disk_gib: 0,
        gpus: 0,
        arch: shape::own_architecture(),
        zone: None,
        price: Some(f64::from(mem_mib / 1024)),
        max: None,
    });
    shapes.into()
}
