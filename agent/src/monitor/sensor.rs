//! Holds the attached BPF programs, and gives access to their maps.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;

use aya::maps::{Array, HashMap, Map, MapData, MapError, RingBuf};
use parking_lot::Mutex;
use rustix::fs::{MemfdFlags, fstat, memfd_create};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::event::{Signal, Version};
use super::loader::{self, Loaded};
use crate::lease;
use crate::runtime::observer::Profile;

/// The positions in the map `numbers`.
const LOST_EVENTS: u32 = 0;
const AGENT_PID_NAMESPACE: u32 = 1;
/// The number of events that are read before other tasks get a turn.
const EVENTS_PER_TURN: usize = 32;

/// `struct container` of `bpf/events.h`.
type ContainerEntry = [u64; 4 + Signal::ALL.len()];

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("{0}")]
    Load(String),
    #[error("cannot use a BPF map")]
    Map(#[from] Box<MapError>),
    #[error("cannot read from the kernel")]
    Io(#[from] io::Error),
    #[error("the sensor has panicked")]
    Panic,
}

/// The attached programs. Dropping this detaches them, as does the end of the process.
pub(super) struct Sensor {
    _links: Vec<OwnedFd>,
    ring: AsyncFd<RingBuf<MapData>>,
}

/// The maps through which the agent tells the programs what to report.
pub(super) struct Maps {
    containers: Mutex<HashMap<MapData, u64, ContainerEntry>>,
    unchanged: Mutex<HashMap<MapData, [u64; 3], u8>>,
    numbers: Array<MapData, u64>,
}

/// Returns the number by which the programs know a container.
pub(super) fn key(runtime_id: &str) -> Option<u64> {
    u64::from_str_radix(runtime_id.get(..16)?, 16).ok()
}

/// Returns the time of the clock that events use.
pub(super) fn since_boot_ns() -> u64 {
    lease::now().and_then(|time| u64::try_from(time.as_nanos()).ok()).unwrap_or(0)
}

/// Returns the time after which a changed file is new to a container. For one that is about to start, that is the
/// stamp of a fresh file, because the kernel stamps files with a coarser clock than the agent's.
pub(super) fn start_time_ns(profile: &Profile) -> io::Result<u64> {
    let time_ns = match profile.pid.and(profile.started_at_ms) {
        Some(time_ms) => i128::from(time_ms) * 1_000_000,
        None => {
            let stamp = fstat(memfd_create("clock", MemfdFlags::CLOEXEC)?)?;
            i128::from(stamp.st_ctime) * 1_000_000_000 + i128::from(stamp.st_ctime_nsec)
        }
    };
    u64::try_from(time_ns).map_err(io::Error::other)
}

// === impl Sensor ===

impl Sensor {
    /// Attaches the programs, which report nothing until a container is added.
    pub(super) async fn attach() -> Result<(Self, Maps), Error> {
        let Loaded { maps: [containers, unchanged, numbers, events], links } =
            loader::load().await.map_err(Error::Load)?;
        let mut maps = Maps {
            containers: Mutex::new(open(containers)?),
            unchanged: Mutex::new(open(unchanged)?),
            numbers: open(numbers)?,
        };
        let namespace = std::fs::metadata("/proc/self/ns/pid")?.ino();
        maps.numbers.set(AGENT_PID_NAMESPACE, &namespace, 0).map_err(Box::new)?;
        #[expect(deprecated, reason = "the replacement is unsafe, and the ring owns its descriptor for life")]
        let ring = AsyncFd::with_interest(open(events)?, Interest::READABLE)?;
        Ok((Self { _links: links, ring }, maps))
    }

    /// Passes each event to `deliver`. Returns only on a failure.
    pub(super) async fn read(&mut self, deliver: impl Fn(&[u8])) -> Result<(), Error> {
        loop {
            let mut ready = self.ring.readable_mut().await?;
            let has_more = (0..EVENTS_PER_TURN)
                .all(|_| ready.get_inner_mut().next().inspect(|event| deliver(event)).is_some());
            if !has_more {
                ready.clear_ready();
            }
            tokio::task::yield_now().await;
        }
    }
}

// === impl Maps ===

impl Maps {
    pub(super) fn add(&self, key: u64, started_at_ns: u64, check_bytes: usize) -> Result<(), Error> {
        let mut entry = ContainerEntry::default();
        entry[..3].copy_from_slice(&[since_boot_ns(), started_at_ns, check_bytes as u64]);
        Ok(self.containers.lock().insert(&key, &entry, 0).map_err(Box::new)?)
    }

    pub(super) fn remove(&self, key: u64) {
        // This fails only if the container is not there.
        let _ = self.containers.lock().remove(&key);
    }

    /// Stops the events about a file that equals the image's. A failure costs only further events.
    pub(super) fn mark_unchanged(&self, key: u64, file: Version) {
        let _ = self.unchanged.lock().insert(&[key, file.inode, file.changed_at_ns], &0, 0);
    }

    /// Returns how many events the programs have dropped since they were attached.
    pub(super) fn lost_events(&self) -> Option<u64> {
        self.numbers.get(&LOST_EVENTS, 0).ok()
    }
}

fn open<T: TryFrom<Map, Error = MapError>>(map: OwnedFd) -> Result<T, Error> {
    Ok(MapData::from_fd(map).and_then(Map::from_map_data).and_then(T::try_from).map_err(Box::new)?)
}
