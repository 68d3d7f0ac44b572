//! Decides how a process entered its container: as the entry point, the health check, a session, or none of these.

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;

use berth_proto::agent::v1::detection::Origin;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::event::{Event, Signal};
use crate::limits;
use crate::runtime::observer::{Caller, ExecProcess};

/// The most that `hash_arguments` in `bpf/sensor.c` reads.
const HASHED_BYTES: usize = 1_024;

/// The commands that the agent has started, and whose process the sensor has not reported yet.
#[derive(Default)]
pub(super) struct Sessions(Mutex<VecDeque<Session>>);

/// The origins of the processes that have entered one container.
#[derive(Default)]
pub(super) struct Origins(BTreeMap<u64, (Origin, Caller)>);

struct Session {
    runtime_id: String,
    caller: Caller,
    opened_at: Instant,
    process: watch::Receiver<ExecProcess>,
}

/// Returns the end of a command line as it is in a process's memory, without the program.
pub(super) fn hashed_part(command: &[String]) -> Vec<u8> {
    let mut line: Vec<u8> = command.iter().skip(1).flat_map(|word| word.bytes().chain([0])).collect();
    line.split_off(line.len().saturating_sub(HASHED_BYTES))
}

/// Returns whether an entry runs this command.
pub(super) fn runs(event: &Event, command: &[String]) -> bool {
    let Some(program) = command.first().map(Path::new) else { return false };
    // The kernel puts a script's interpreter, and perhaps an option, in front.
    let added = if event.signals.contains(&Signal::Script) { 1..=2 } else { 0..=0 };
    event.path.ends_with(program)
        && (event.number as usize).checked_sub(command.len()).is_some_and(|more| added.contains(&more))
        && event.arguments_hash == hash(&hashed_part(command))
}

// === impl Sessions ===

impl Sessions {
    pub(super) fn open(&self, runtime_id: &str, caller: &Caller) -> watch::Sender<ExecProcess> {
        let (sender, process) = watch::channel(ExecProcess::Unknown);
        let mut sessions = self.0.lock();
        if sessions.len() >= limits::MONITORED_SESSIONS {
            sessions.pop_front();
        }
        sessions.push_back(Session {
            runtime_id: runtime_id.to_owned(),
            caller: caller.clone(),
            opened_at: Instant::now(),
            process,
        });
        sender
    }

    /// Takes the session with this process. The sensor can be faster than the runtime, so this waits for the
    /// container's commands that are still starting.
    pub(super) async fn claim(&self, runtime_id: &str, pid: u32) -> Option<Caller> {
        let own: Vec<_> = self
            .0
            .lock()
            .iter()
            .filter(|it| it.runtime_id == runtime_id)
            .map(|it| it.process.clone())
            .collect();
        for mut process in own {
            let _ = process.wait_for(|process| *process != ExecProcess::Unknown).await;
        }
        self.take(runtime_id, |session| *session.process.borrow() == ExecProcess::Started { pid })
    }

    /// Takes a recent session whose process the runtime could not name, for example because the container has stopped.
    pub(super) fn claim_unnamed(&self, runtime_id: &str) -> Option<Caller> {
        self.take(runtime_id, |session| {
            session.process.has_changed().is_err()
                && *session.process.borrow() == ExecProcess::Unknown
                && session.opened_at.elapsed() < 2 * limits::EXEC_PID_TIMEOUT
        })
    }

    fn take(&self, runtime_id: &str, matches: impl Fn(&Session) -> bool) -> Option<Caller> {
        let mut sessions = self.0.lock();
        let at = sessions.iter().rposition(|session| session.runtime_id == runtime_id && matches(session))?;
        sessions.remove(at).map(|session| session.caller)
    }
}

// === impl Origins ===

impl Origins {
    pub(super) fn get(&self, entry: u64) -> (Origin, Caller) {
        self.0.get(&entry).cloned().unwrap_or_default()
    }

    /// Records an entry. Only an older one of the same origin makes room, so health checks never displace a session.
    pub(super) fn insert(&mut self, entry: u64, origin: Origin, caller: Caller) {
        let kept =
            if origin == Origin::Session { limits::MONITORED_SESSIONS } else { limits::MONITORED_ENTRIES };
        let surplus =
            self.0.iter().rev().filter(|(_, known)| known.0 == origin).nth(kept - 1).map(|(old, _)| *old);
        if let Some(old) = surplus {
            self.0.remove(&old);
        }
        self.0.insert(entry, (origin, caller));
    }
}

/// FNV-1a, as in the BPF program.
fn hash(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn caller(name: &str) -> Caller {
        Caller { principal: name.to_owned(), ..Caller::default() }
    }

    #[test]
    fn a_health_check_must_match_in_program_and_arguments() {
        let check = ["check", "-q"].map(str::to_owned);
        let event =
            Event { path: "/bin/check".into(), number: 2, arguments_hash: hash(b"-q\0"), ..Event::default() };
        assert!(runs(&event, &check) && !runs(&event, &[]));
        assert!(runs(&Event { number: 3, signals: vec![Signal::Script], ..event.clone() }, &check));
        assert!(!runs(&Event { number: 3, ..event.clone() }, &check));
        assert!(!runs(&Event { path: "/bin/recheck".into(), ..event.clone() }, &check));
        assert!(!runs(&Event { arguments_hash: hash(b"-x\0"), ..event }, &check));
    }

    #[tokio::test(start_paused = true)]
    async fn a_session_is_claimed_once_even_if_its_process_is_seen_first() {
        let sessions = Sessions::default();
        let (ann, bob) = (sessions.open("c", &caller("ann")), sessions.open("c", &caller("bob")));
        assert_eq!(sessions.claim_unnamed("c"), None, "both are still starting");
        let (claimed, ()) = tokio::join!(sessions.claim("c", 7), async {
            tokio::task::yield_now().await;
            ann.send_replace(ExecProcess::Started { pid: 7 });
            drop(bob);
        });
        assert_eq!((claimed, sessions.claim("c", 7).await), (Some(caller("ann")), None));
        assert_eq!((sessions.claim_unnamed("d"), sessions.claim_unnamed("c")), (None, Some(caller("bob"))));
        drop(sessions.open("c", &caller("old")));
        tokio::time::advance(2 * limits::EXEC_PID_TIMEOUT).await;
        assert_eq!(sessions.claim_unnamed("c"), None);
    }

    #[test]
    fn health_checks_do_not_displace_a_session() {
        let mut origins = Origins::default();
        origins.insert(1, Origin::Session, caller("ann"));
        (2..2_000).for_each(|entry| origins.insert(entry, Origin::HealthCheck, Caller::default()));
        assert_eq!(origins.get(1), (Origin::Session, caller("ann")));
        assert_eq!(origins.0.len(), 1 + limits::MONITORED_ENTRIES);
    }
}
