//! Decodes `struct event` of `bpf/events.h`. A container chooses the names and paths in it, so they can be any bytes.

use std::ffi::OsStr;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;

use bytes::Buf as _;

pub(super) const EVENT_BYTES: usize = 2_624;
pub(super) const TEXT_BYTES: usize = 256;
pub(super) const ANCESTORS: usize = 4;
const PATH_DEPTH: usize = 24;
const AF_INET: u16 = 2;
const AF_INET6: u16 = 10;

/// What an event reports, in the order of `enum signal`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Signal {
    /// A process has entered the container from outside, with or without authorisation.
    Entry,
    /// A `#!` script is run, new or not.
    Script,
    NewBinary,
    NewLibrary,
    Fileless,
    ReverseShell,
    ServiceShell,
    EngineSocket,
    Elevation,
    Mount,
    ReleaseAgent,
    Userfaultfd,
    PtraceWrite,
    ProcWrite,
    MemoryWrite,
    TraceMe,
    Module,
    RuncEscape,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Event {
    pub(super) container: u64,
    /// Identifies the ancestor that entered the container. 0 if the sensor did not see that.
    pub(super) entry: u64,
    /// Since the boot.
    pub(super) at_ns: u64,
    pub(super) signals: Vec<Signal>,
    /// The program or library.
    pub(super) file: Version,
    pub(super) arguments_hash: u64,
    /// The number of a program's arguments, or the process at which a system call aims.
    pub(super) number: u32,
    pub(super) peer: Option<SocketAddr>,
    pub(super) file_system: String,
    pub(super) process: Process,
    pub(super) lineage: Vec<Process>,
    pub(super) directory: PathBuf,
    pub(super) library: PathBuf,
    /// The path that the process gave to the system call.
    pub(super) path: PathBuf,
    pub(super) mount_target: PathBuf,
}

/// Identifies the content of a file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Version {
    pub(super) inode: u64,
    pub(super) changed_at_ns: u64,
    pub(super) modified_at_ns: u64,
    pub(super) size: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Process {
    /// Since the boot.
    pub(super) started_at_ns: u64,
    pub(super) pid: u32,
    pub(super) namespace_pid: u32,
    pub(super) uid: u32,
    pub(super) euid: u32,
    pub(super) name: String,
    pub(super) executable: PathBuf,
}

/// Returns `None` if the record does not have the size of an event.
pub(super) fn decode(mut record: &[u8]) -> Option<Event> {
    let rest = (record.len() == EVENT_BYTES).then_some(&mut record)?;
    let [container, entry, at_ns, inode, changed_at_ns, modified_at_ns, size, arguments_hash] =
        std::array::from_fn(|_| rest.get_u64_le());
    let [signals, ancestors, number, _cursor] = std::array::from_fn(|_| rest.get_u32_le());
    let (address, port) = (take::<16>(rest), rest.get_u16());
    let address = match rest.get_u16_le() {
        AF_INET => address.first_chunk::<4>().copied().map(IpAddr::from),
        AF_INET6 => Some(IpAddr::from(address).to_canonical()),
        _ => None,
    };
    let file_system = text(&take::<20>(rest)).to_string_lossy().into_owned();
    let [process, lineage @ ..]: [Process; 1 + ANCESTORS] = std::array::from_fn(|_| read_process(rest));
    Some(Event {
        container,
        entry,
        at_ns,
        signals: Signal::ALL.into_iter().filter(|signal| signals & (1 << *signal as u32) != 0).collect(),
        file: Version { inode, changed_at_ns, modified_at_ns, size },
        arguments_hash,
        number,
        peer: address.map(|address| SocketAddr::new(address, port)),
        file_system,
        process,
        lineage: lineage.into_iter().take(ancestors as usize).collect(),
        directory: path(&take(rest)),
        library: path(&take(rest)),
        path: text(&take::<TEXT_BYTES>(rest)).into(),
        mount_target: text(&take::<TEXT_BYTES>(rest)).into(),
    })
}

// === impl Signal ===

impl Signal {
    pub(super) const ALL: [Self; 18] = [
        Self::Entry,
        Self::Script,
        Self::NewBinary,
        Self::NewLibrary,
        Self::Fileless,
        Self::ReverseShell,
        Self::ServiceShell,
        Self::EngineSocket,
        Self::Elevation,
        Self::Mount,
        Self::ReleaseAgent,
        Self::Userfaultfd,
        Self::PtraceWrite,
        Self::ProcWrite,
        Self::MemoryWrite,
        Self::TraceMe,
        Self::Module,
        Self::RuncEscape,
    ];

    pub(super) fn finding_type(self) -> &'static str {
        match self {
            Self::Entry => "UnauthorizedAccess:Runtime/UnauthorizedExec",
            Self::Script | Self::NewBinary => "Execution:Runtime/NewBinaryExecuted",
            Self::NewLibrary => "Execution:Runtime/NewLibraryLoaded",
            Self::Fileless => "DefenseEvasion:Runtime/FilelessExecution",
            Self::ReverseShell => "Execution:Runtime/ReverseShell",
            Self::ServiceShell => "Execution:Runtime/SuspiciousShellCreated",
            Self::EngineSocket => "PrivilegeEscalation:Runtime/DockerSocketAccessed",
            Self::Elevation => "PrivilegeEscalation:Runtime/ElevationToRoot",
            Self::Mount => "PrivilegeEscalation:Runtime/ContainerMountsHostDirectory",
            Self::ReleaseAgent => "PrivilegeEscalation:Runtime/CGroupsReleaseAgentModified",
            Self::Userfaultfd => "PrivilegeEscalation:Runtime/UserfaultfdUsage",
            Self::PtraceWrite => "DefenseEvasion:Runtime/ProcessInjection.Ptrace",
            Self::ProcWrite => "DefenseEvasion:Runtime/ProcessInjection.Proc",
            Self::MemoryWrite => "DefenseEvasion:Runtime/ProcessInjection.VirtualMemoryWrite",
            Self::TraceMe => "DefenseEvasion:Runtime/PtraceAntiDebugging",
            Self::Module => "DefenseEvasion:Runtime/KernelModuleLoaded",
            Self::RuncEscape => "PrivilegeEscalation:Runtime/RuncContainerEscape",
        }
    }
}

fn read_process(rest: &mut &[u8]) -> Process {
    let started_at_ns = rest.get_u64_le();
    let [pid, namespace_pid, uid, euid] = std::array::from_fn(|_| rest.get_u32_le());
    let name = text(&take::<16>(rest)).to_string_lossy().into_owned();
    Process { started_at_ns, pid, namespace_pid, uid, euid, name, executable: path(&take(rest)) }
}

fn take<const N: usize>(rest: &mut &[u8]) -> [u8; N] {
    let mut field = [0; N];
    rest.copy_to_slice(&mut field);
    field
}

fn text(field: &[u8]) -> &OsStr {
    OsStr::from_bytes(&field[..memchr::memchr(0, field).unwrap_or(field.len())])
}

/// Joins names that are listed from the file up to the root. A path that did not fit starts with `...`.
fn path(field: &[u8; TEXT_BYTES]) -> PathBuf {
    let names: Vec<_> = field.split(|byte| *byte == 0).take_while(|name| !name.is_empty()).collect();
    let is_cut =
        names.len() >= PATH_DEPTH || names.iter().map(|name| name.len() + 1).sum::<usize>() >= TEXT_BYTES - 2;
    let mut path = if is_cut { b".../".to_vec() } else { b"/".to_vec() };
    path.extend(names.into_iter().rev().collect::<Vec<_>>().join(&b'/'));
    OsStr::from_bytes(&path).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_reversed_and_marked_if_cut() {
        let read = |names: &[u8]| path(&std::array::from_fn(|at| names.get(at).copied().unwrap_or(0)));
        assert_eq!(read(b"").as_os_str(), "/");
        assert_eq!(read(b"tool\0bin\0usr\0\0stale").as_os_str(), "/usr/bin/tool");
        assert_eq!(read(b"\xff\0tmp").as_os_str().as_bytes(), b"/tmp/\xff");
        assert!(read(&[b'a'; 254]).starts_with("..."));
        assert!(read(&b"a\0".repeat(PATH_DEPTH)).starts_with("..."));
    }

    #[test]
    fn signals_have_the_order_of_the_bpf_program() {
        let source = include_str!("bpf/events.h").replace([' ', '\n', '_'], "");
        let names = Signal::ALL.map(|signal| format!("{signal:?}").to_uppercase()).join(",");
        assert!(source.contains(&format!("{{{names},SIGNALS,}}")), "{names}");
        assert!(Signal::ALL.is_sorted());
    }
}
