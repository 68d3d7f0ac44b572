//! Loads and attaches the BPF programs in a short process of its own, which hands their descriptors to the agent.
//!
//! Loading parses the kernel's BTF. The allocator would keep those 25 MiB for as long as the agent runs.

use std::io::{self, IoSlice, IoSliceMut, Write as _};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::process::ExitCode;

use aya::maps::Map;
use aya::programs::{BtfTracePoint, ProgramError};
use aya::{Btf, BtfError, Ebpf, EbpfError};
use berth_process::telemetry::chain;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};
use rustix::process::{
    PidfdFlags, PidfdGetfdFlags, Resource, Rlimit, getpid, pidfd_getfd, pidfd_open, setrlimit,
};
use rustix::thread::{CapabilitySet, capabilities};
use tokio::process::Command;

use crate::limits;

/// The first argument that makes the agent's binary run the loader.
pub const COMMAND: &str = "load-sensor";

#[cfg(target_arch = "x86_64")]
const OBJECT: Option<&[u8]> = Some(aya::include_bytes_aligned!("bpf/x86_64.o"));
#[cfg(target_arch = "aarch64")]
const OBJECT: Option<&[u8]> = Some(aya::include_bytes_aligned!("bpf/aarch64.o"));
#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
const OBJECT: Option<&[u8]> = None;

/// Each program, with its tracepoint.
const PROGRAMS: [(&str, &str); 4] = [
    ("berth_exit", "sched_process_exit"),
    ("berth_fork", "sched_process_fork"),
    ("berth_exec", "sched_process_exec"),
    ("berth_call", "sys_enter"),
];
const MAPS: [&str; 4] = ["containers", "unchanged", "numbers", "events"];
const CONTROL_BYTES: usize = rustix::cmsg_space!(ScmRights(MAPS.len() + PROGRAMS.len()));

pub(super) struct Loaded {
    /// In the order of [`MAPS`].
    pub(super) maps: [OwnedFd; MAPS.len()],
    /// A program stays attached while its link is open.
    pub(super) links: Vec<OwnedFd>,
}

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("the sensor supports only x86-64 and arm64")]
    Architecture,
    #[error("the agent may not load BPF programs: it needs CAP_BPF and CAP_PERFMON, or CAP_SYS_ADMIN")]
    Permission,
    #[error("cannot read the kernel's BTF (CONFIG_DEBUG_INFO_BTF)")]
    Btf(#[source] Box<BtfError>),
    #[error("cannot load the BPF object, which needs Linux 5.10 or later with BTF")]
    Object(#[source] Box<EbpfError>),
    #[error("the kernel refuses the BPF program for {tracepoint}: {reason}")]
    Program { tracepoint: &'static str, reason: String },
    #[error("the BPF object has no {0}")]
    Missing(&'static str),
    #[error("cannot hand the BPF programs to the agent")]
    Io(#[from] io::Error),
}

/// Runs the loader, whose standard input is a socket to the agent.
pub fn run() -> ExitCode {
    let Err(error) = attach().and_then(|object| hand_over(&object)) else { return ExitCode::SUCCESS };
    let _ = writeln!(io::stderr(), "{}", chain(&error));
    ExitCode::FAILURE
}

/// Starts the loader and waits for it. An error is one line.
pub(super) async fn load() -> Result<Loaded, String> {
    let failed = |error: io::Error| format!("cannot run the sensor's loader: {error}");
    let (ours, theirs) = UnixStream::pair().map_err(failed)?;
    // Not the binary's path, where an upgrade may have put a program with other events.
    let mut loader = Command::new("/proc/self/exe");
    loader.arg(COMMAND).stdin(OwnedFd::from(theirs)).kill_on_drop(true);
    let output = tokio::time::timeout(limits::SENSOR_LOAD_TIMEOUT, loader.output()).await;
    let output = output.map_err(io::Error::from).flatten().map_err(failed)?;
    if output.status.success() {
        return receive(&ours).map_err(failed);
    }
    let said = String::from_utf8_lossy(&output.stderr).trim().replace('\n', " ");
    Err(if said.is_empty() { format!("the sensor's loader ended with {}", output.status) } else { said })
}

fn attach() -> Result<Ebpf, Error> {
    let held = capabilities(None).map_err(io::Error::from)?.effective;
    if !held.contains(CapabilitySet::SYS_ADMIN) && !held.contains(CapabilitySet::BPF | CapabilitySet::PERFMON)
    {
        return Err(Error::Permission);
    }
    // Before Linux 5.11, maps count as locked memory. If this fails and matters, loading says so.
    let _ = setrlimit(Resource::Memlock, Rlimit { current: None, maximum: None });
    let mut object =
        Ebpf::load(OBJECT.ok_or(Error::Architecture)?).map_err(|error| Error::Object(error.into()))?;
    let btf = Btf::from_sys_fs().map_err(|error| Error::Btf(error.into()))?;
    for (name, tracepoint) in PROGRAMS {
        let program = object.program_mut(name).ok_or(Error::Missing(name))?;
        let refused = |error| Error::Program { tracepoint, reason: summary(&error) };
        let program: &mut BtfTracePoint = program.try_into().map_err(refused)?;
        program.load(tracepoint, &btf).map_err(refused)?;
        program.attach().map_err(refused)?;
    }
    Ok(object)
}

fn hand_over(object: &Ebpf) -> Result<(), Error> {
    let (links, mut descriptors) = (own_links()?, Vec::new());
    for name in MAPS {
        let Some(Map::HashMap(map) | Map::LruHashMap(map) | Map::Array(map) | Map::RingBuf(map)) =
            object.map(name)
        else {
            return Err(Error::Missing(name));
        };
        descriptors.push(map.fd().as_fd());
    }
    descriptors.extend(links.iter().map(OwnedFd::as_fd));
    let mut space = [MaybeUninit::uninit(); CONTROL_BYTES];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&descriptors));
    sendmsg(io::stdin(), &[IoSlice::new(&[0])], &mut control, SendFlags::empty()).map_err(io::Error::from)?;
    Ok(())
}

/// Duplicates the descriptors of this process's BPF links, for which aya has no accessor.
fn own_links() -> io::Result<Vec<OwnedFd>> {
    let link_number = |entry: std::fs::DirEntry| {
        let is_link = std::fs::read_to_string(entry.path()).ok()?.contains("link_type:");
        entry.file_name().to_str().filter(|_| is_link)?.parse::<i32>().ok()
    };
    let numbers: Vec<_> = std::fs::read_dir("/proc/self/fdinfo")?.flatten().filter_map(link_number).collect();
    let own = pidfd_open(getpid(), PidfdFlags::empty())?;
    numbers
        .into_iter()
        .map(|number| pidfd_getfd(&own, number, PidfdGetfdFlags::empty()).map_err(io::Error::from))
        .collect()
}

fn receive(socket: &UnixStream) -> io::Result<Loaded> {
    let mut space = [MaybeUninit::uninit(); CONTROL_BYTES];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    recvmsg(
        socket,
        &mut [IoSliceMut::new(&mut [0])],
        &mut control,
        RecvFlags::CMSG_CLOEXEC | RecvFlags::DONTWAIT,
    )?;
    let mut maps: Vec<OwnedFd> = match control.drain().next() {
        Some(RecvAncillaryMessage::ScmRights(descriptors)) => descriptors.collect(),
        _ => Vec::new(),
    };
    let links = maps.split_off(maps.len().saturating_sub(PROGRAMS.len()));
    Ok(Loaded { maps: maps.try_into().map_err(|_| io::Error::other("descriptors are missing"))?, links })
}

/// Describes an error in one line. The verifier's log has thousands, and ends with the cause and three of statistics.
fn summary(error: &ProgramError) -> String {
    let ProgramError::LoadError { io_error, verifier_log } = error else {
        return chain(error).to_string();
    };
    match verifier_log.to_string().lines().nth_back(3) {
        Some(cause) => format!("{io_error}: {cause}"),
        None => io_error.to_string(),
    }
}
