//! Turns the events of one container into detections. Each container has its own task, so that a slow file system or a
//! loop delays no other container.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use berth_process::clock::Clock;
use berth_proto::agent::v1::detection::Origin;
use berth_proto::agent::v1::{DetectedProcess, Detection};
use berth_types::guardduty::finding::SCRIPT_VOLUME;
use tokio::sync::{Mutex, mpsc};

use super::event::{Event, Process, Signal, TEXT_BYTES, Version};
use super::files::{Content, Files};
use super::origin::{self, Origins, Sessions};
use super::outbox::Outbox;
use super::sensor::{Maps, since_boot_ns};
use super::tally::{self, Subject};
use crate::limits;
use crate::runtime::label;
use crate::runtime::observer::{Caller, Profile};

/// Stands for the programs that are over a container's limit.
const OTHER_PROGRAMS: &str = "(other programs)";

/// What the detectors of all containers share.
#[derive(Clone)]
pub(super) struct Parts {
    pub(super) maps: Arc<Maps>,
    pub(super) outbox: Arc<Outbox>,
    pub(super) sessions: Arc<Sessions>,
    pub(super) clock: Clock,
}

pub(super) struct Detector {
    parts: Parts,
    profile: Arc<Profile>,
    /// Whether the next process that enters is the entry point.
    is_starting: Arc<AtomicBool>,
    main_pid: Option<u32>,
    origins: Origins,
    files: Arc<Mutex<Files>>,
    reported: BTreeMap<&'static str, BTreeSet<Subject>>,
}

/// Describes one signal of an event, as far as the event itself does.
pub(super) fn describe(profile: &Profile, event: &Event, signal: Signal, booted_at_ms: i64) -> Detection {
    let label = |name: &str| profile.labels.get(name).cloned().unwrap_or_default();
    let process = |process: &Process| DetectedProcess {
        name: process.name.clone(),
        executable_path: text(&process.executable),
        pid: process.pid,
        namespace_pid: process.namespace_pid,
        user_id: process.uid,
        euid: process.euid,
        started_at_ms: booted_at_ms + milliseconds(process.started_at_ns),
        ..Default::default()
    };
    let at_ms = booted_at_ms + milliseconds(event.at_ns);
    let peer = event.peer.filter(|_| signal == Signal::ReverseShell);
    Detection {
        finding_type: signal.finding_type().to_owned(),
        task_id: label(label::TASK),
        container: label(label::CONTAINER_NAME),
        runtime_id: profile.runtime_id.clone(),
        family: label(label::FAMILY),
        revision: label(label::REVISION).parse().unwrap_or(0),
        group: label(label::GROUP),
        image: profile.image.clone(),
        privileged: profile.is_privileged,
        count: 1,
        first_seen_ms: at_ms,
        last_seen_ms: at_ms,
        process: Some(DetectedProcess { pwd: text(&event.directory), ..process(&event.process) }),
        lineage: event.lineage.iter().map(process).collect(),
        context: context(event, signal),
        target_process: target(event, signal)
            .map(|namespace_pid| DetectedProcess { namespace_pid, ..Default::default() }),
        declared: declared(profile, event, signal).unwrap_or_default(),
        remote_address: peer.map(|peer| peer.ip().to_string()).unwrap_or_default(),
        remote_port: peer.map_or(0, |peer| peer.port().into()),
        ..Default::default()
    }
}

// === impl Detector ===

impl Detector {
    pub(super) fn new(
        parts: Parts,
        profile: Profile,
        started_at_ns: u64,
        is_starting: Arc<AtomicBool>,
    ) -> Self {
        let profile = Arc::new(profile);
        Self {
            parts,
            is_starting,
            main_pid: profile.pid,
            origins: Origins::default(),
            files: Arc::new(Mutex::new(Files::new(profile.clone(), started_at_ns))),
            reported: BTreeMap::new(),
            profile,
        }
    }

    pub(super) async fn run(mut self, mut events: mpsc::Receiver<Box<Event>>) {
        while let Some(event) = events.recv().await {
            for signal in &event.signals {
                if let Some(detection) = self.detect(&event, *signal).await {
                    self.report(*signal, detection);
                }
            }
        }
    }

    /// Returns `None` if the signal is normal for this container.
    async fn detect(&mut self, event: &Event, signal: Signal) -> Option<Detection> {
        let (mut sha256, mut file) = (String::new(), Version::default());
        match signal {
            Signal::Entry => {
                let (origin, caller) = self.identify(event).await;
                self.origins.insert(event.entry, origin, caller);
                if origin != Origin::Unauthorized {
                    return None;
                }
            }
            Signal::Script => {
                let (pid, path) = (self.main_pid, event.directory.join(&event.path));
                let Some(script) = self.with_files(move |files| files.new_script(pid, &path)).await else {
                    self.parts.outbox.count_lost(1);
                    return None;
                };
                file = script?;
            }
            Signal::NewBinary => {
                (sha256, file) =
                    (self.new_content(event, &event.process.executable).await?.sha256, event.file)
            }
            Signal::NewLibrary => {
                self.new_content(event, &event.library).await?;
                file = event.file;
            }
            Signal::ProcWrite if target(event, signal) == Some(event.process.namespace_pid) => return None,
            _ => {}
        }
        let mut found = describe(
            &self.profile,
            event,
            signal,
            self.parts.clock.unix_ms() - milliseconds(since_boot_ns()),
        );
        found.process.get_or_insert_default().executable_sha256 = sha256;
        let volume =
            found.context.get(tally::SCRIPT_PATH).and_then(|script| volume_of(&self.profile, script));
        found.context.extend(volume.map(|volume| (SCRIPT_VOLUME.to_owned(), volume)));
        let (origin, Caller { principal, session_id }) = self.origins.get(event.entry);
        Some(Detection {
            origin: origin.into(),
            principal,
            session_id,
            modified_at_ms: milliseconds(file.changed_at_ns),
            ..found
        })
    }

    async fn identify(&mut self, event: &Event) -> (Origin, Caller) {
        let (sessions, id, pid) = (&self.parts.sessions, &self.profile.runtime_id, event.process.pid);
        if let Some(caller) = sessions.claim(id, pid).await {
            return (Origin::Session, caller);
        }
        let is_first = self.is_starting.swap(false, Relaxed) || event.process.namespace_pid == 1;
        if is_first || self.main_pid == Some(pid) {
            self.main_pid = Some(pid);
            self.with_files(move |files| files.find_root(Some(pid))).await;
            return (Origin::EntryPoint, Caller::default());
        }
        if origin::runs(event, &self.profile.health_check) {
            return (Origin::HealthCheck, Caller::default());
        }
        match sessions.claim_unnamed(id) {
            Some(caller) => (Origin::Session, caller),
            None => (Origin::Unauthorized, Caller::default()),
        }
    }

    /// Returns `None` if the file only looks new, as after `chmod`. One that cannot be read counts as new.
    async fn new_content(&self, event: &Event, path: &Path) -> Option<Content> {
        let (pid, path, file) = (self.main_pid, path.to_owned(), event.file);
        let content = self.with_files(move |files| files.examine(pid, &path, file)).await.unwrap_or_default();
        if content.is_in_image {
            self.parts.maps.mark_unchanged(event.container, file);
            return None;
        }
        Some(content)
    }

    /// Returns `None` if the file system does not respond. It then holds one thread, and is not asked again meanwhile.
    async fn with_files<T: Send + 'static>(
        &self,
        read: impl FnOnce(&mut Files) -> T + Send + 'static,
    ) -> Option<T> {
        let mut files = self.files.clone().try_lock_owned().ok()?;
        let reading = tokio::task::spawn_blocking(move || read(&mut files));
        tokio::time::timeout(limits::HASH_TIMEOUT, reading).await.ok()?.ok()
    }

    fn report(&mut self, signal: Signal, mut detection: Detection) {
        let reported = self.reported.entry(signal.finding_type()).or_default();
        if reported.len() >= limits::DETECTED_PROGRAMS && !reported.contains(&tally::subject(&detection)) {
            OTHER_PROGRAMS.clone_into(&mut detection.process.get_or_insert_default().executable_path);
            detection.context.clear();
        }
        let is_new = reported.insert(tally::subject(&detection));
        self.parts.outbox.record(detection, is_new);
    }
}

/// Returns where the writable volume that holds a script is mounted. A path with `..` may lead out of it.
fn volume_of(profile: &Profile, script: &str) -> Option<String> {
    let mounts = profile.mounts.iter().filter(|it| Path::new(script).starts_with(&it.container_path));
    let mount = mounts.max_by_key(|it| it.container_path.len())?;
    (!mount.read_only && !script.contains("/../")).then(|| mount.container_path.clone())
}

fn context(event: &Event, signal: Signal) -> BTreeMap<String, String> {
    let absolute = || text(&event.directory.join(&event.path).components().collect::<std::path::PathBuf>());
    let members = match signal {
        Signal::Script => vec![(tally::SCRIPT_PATH, absolute())],
        Signal::NewLibrary => vec![(tally::LIBRARY_PATH, text(&event.library))],
        Signal::EngineSocket => vec![("socketPath", absolute())],
        Signal::ReleaseAgent => vec![("releaseAgentPath", text(&event.path))],
        Signal::RuncEscape => vec![("filePath", text(&event.path))],
        Signal::Mount => vec![
            ("mountSource", text(&event.path)),
            ("mountTarget", text(&event.mount_target)),
            ("fileSystemType", event.file_system.clone()),
        ],
        _ => Vec::new(),
    };
    members
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(name, value)| (name.to_owned(), value))
        .collect()
}

fn target(event: &Event, signal: Signal) -> Option<u32> {
    match signal {
        Signal::PtraceWrite | Signal::MemoryWrite => Some(event.number),
        Signal::ProcWrite => event.path.parent()?.file_name()?.to_str()?.parse().ok(),
        _ => None,
    }
}

/// Says how the task definition asks for this behaviour. `privileged` allows everything, and so explains nothing.
fn declared(profile: &Profile, event: &Event, signal: Signal) -> Option<String> {
    let capability = match signal {
        Signal::PtraceWrite | Signal::ProcWrite | Signal::MemoryWrite | Signal::TraceMe => "SYS_PTRACE",
        Signal::Module => "SYS_MODULE",
        Signal::EngineSocket => {
            let name = event.path.file_name()?;
            let is_mounted =
                profile.mounts.iter().any(|mount| Path::new(&mount.container_path).ends_with(name));
            return is_mounted.then(|| "The task definition mounts this socket.".to_owned());
        }
        _ => return None,
    };
    let is_added =
        profile.added_capabilities.iter().any(|added| added.trim_start_matches("CAP_") == capability);
    is_added.then(|| format!("The task definition adds {capability}."))
}

fn text(path: &Path) -> String {
    path.to_string_lossy().chars().take(TEXT_BYTES).collect()
}

fn milliseconds(time_ns: u64) -> i64 {
    (time_ns / 1_000_000).cast_signed()
}
