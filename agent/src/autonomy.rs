//! Decides when the agent acts without the controllers, and keeps what it then needs on disk (docs/design/agents.md).
//!
//! Only the controllers can prove that a machine is no copy of a host. Without them, the agent acts if the machine has the
//! address and the hardware id that it had in its last session, and no controller has refused it since.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use berth_process::boot::COPY_MARKER;
use berth_process::own_address;
use berth_proto::agent::v1 as wire;
use berth_proto::rpc::Portable as _;
use parking_lot::Mutex;
use prost::Message as _;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::stored_file;

/// How long the agent must be without a session before it acts alone. An election and a reconnect take less.
const GRACE: Duration = Duration::from_secs(5);
/// How often changes are stored.
const PERIOD: Duration = Duration::from_secs(1);
const MACHINE_FILE: &str = "machine.json";
const NETWORK_FILE: &str = "network";
/// Hypervisors give a virtual machine that is made from a snapshot another one.
const HARDWARE_ID: &str = "/sys/class/dmi/id/product_uuid";

/// What the agent can expect of the controllers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contact {
    /// It has a session, or may have one soon.
    Expected,
    /// It must keep its tasks running by itself.
    Lost,
    /// It has no session, and must wait for one, because this machine may be a copy or was removed.
    Barred,
}

#[derive(Debug)]
pub struct Autonomy {
    /// `None` on a simulated instance.
    dir: Option<PathBuf>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// `None` during a session.
    alone_since: Option<Instant>,
    /// Whether the controllers have accepted or refused this machine since the agent started. The last word counts.
    is_accepted: Option<bool>,
    /// `None` if the host has had no session yet.
    machine: Option<Machine>,
    is_machine_stored: bool,
    /// The encoded task network, until it is stored.
    network: Option<Vec<u8>>,
}

/// The machine as it was in its last session.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Machine {
    address: Option<Ipv4Addr>,
    hardware_id: String,
    floating_ips: Vec<String>,
}

// === impl Autonomy ===

impl Autonomy {
    #[must_use]
    pub fn open(dir: Option<&Path>) -> Arc<Self> {
        let is_copy = dir.is_some_and(|dir| dir.join(COPY_MARKER).exists());
        let machine = dir.and_then(|dir| stored_file::read_original(&dir.join(MACHINE_FILE)).ok()?);
        let state = State {
            alone_since: Some(Instant::now()),
            is_accepted: is_copy.then_some(false),
            machine,
            is_machine_stored: true,
            network: None,
        };
        Arc::new(Self { dir: dir.map(Path::to_owned), state: Mutex::new(state) })
    }

    pub(crate) fn contact(&self) -> Contact {
        let state = self.state.lock();
        if state.alone_since.is_none_or(|since| since.elapsed() < GRACE) && state.is_accepted != Some(false) {
            Contact::Expected
        } else if state.doubt().is_none() {
            Contact::Lost
        } else {
            Contact::Barred
        }
    }

    /// Records that the controllers have accepted this machine, which has `address`.
    pub(crate) fn session_opened(&self, address: Option<Ipv4Addr>) {
        let hardware_id = if self.dir.is_some() { hardware_id() } else { String::new() };
        let mut state = self.state.lock();
        state.alone_since = None;
        state.is_accepted = Some(true);
        state.change_machine(|machine| {
            machine.address = address;
            machine.hardware_id = hardware_id;
        });
    }

    pub(crate) fn session_closed(&self) {
        self.state.lock().alone_since = Some(Instant::now());
    }

    /// Records that a controller has refused this machine.
    pub(crate) fn refused(&self) {
        self.state.lock().is_accepted = Some(false);
    }

    pub(crate) fn remember_floating_ips(&self, addresses: &[String]) {
        self.state.lock().change_machine(|machine| machine.floating_ips = addresses.to_vec());
    }

    pub(crate) fn remember_network(&self, network: &wire::FleetNetwork) {
        self.state.lock().network = Some(network.encode_to_vec());
    }

    /// Returns why this machine may not act alone.
    pub(crate) fn doubt(&self) -> Option<String> {
        self.state.lock().doubt()
    }

    pub(crate) fn floating_ips(&self) -> Vec<String> {
        self.state.lock().machine.iter().flat_map(|machine| machine.floating_ips.clone()).collect()
    }

    /// Returns the task network of the last session.
    pub(crate) fn stored_network(&self) -> Option<wire::FleetNetwork> {
        let bytes = stored_file::read_bytes(&self.dir.as_ref()?.join(NETWORK_FILE))?;
        // Whatever a controller sends must replace it, also after a restore from a backup.
        Some(wire::FleetNetwork { generation: 0, ..wire::FleetNetwork::read(&bytes).ok()? })
    }

    /// Keeps storing what the controllers have sent. Returns only on a simulated instance.
    pub(crate) async fn keep_storing(&self) {
        let Some(dir) = &self.dir else { return };
        loop {
            sleep(PERIOD).await;
            let (machine, network) = self.state.lock().take_unstored();
            if machine.is_none() && network.is_none() {
                continue;
            }
            let dir = dir.clone();
            let (done, result) = tokio::sync::oneshot::channel();
            // A thread of the runtime that hangs in the kernel would delay the agent's exit.
            let _ = std::thread::Builder::new().spawn(move || {
                let stored = store(&dir, machine.as_ref(), network.as_deref());
                done.send((stored, network)).is_ok()
            });
            if let Ok((Err(error), network)) = result.await {
                tracing::debug!(%error, "cannot store what this host needs after a reboot");
                let mut state = self.state.lock();
                state.is_machine_stored = false;
                state.network = state.network.take().or(network);
            }
        }
    }
}

// === impl State ===

impl State {
    /// Returns why this machine may not be the host.
    fn doubt(&self) -> Option<String> {
        match (self.is_accepted, &self.machine) {
            (Some(true), _) => None,
            (Some(false), _) => Some("the controllers have refused it".to_owned()),
            (None, None) => Some(format!("it has no record of an earlier session in {MACHINE_FILE}")),
            (None, Some(machine)) => machine.difference(),
        }
    }

    fn change_machine(&mut self, change: impl FnOnce(&mut Machine)) {
        let before = self.machine.clone();
        change(self.machine.get_or_insert_default());
        self.is_machine_stored &= self.machine == before;
    }

    fn take_unstored(&mut self) -> (Option<Machine>, Option<Vec<u8>>) {
        let is_stored = std::mem::replace(&mut self.is_machine_stored, true);
        (self.machine.clone().filter(|_| !is_stored), self.network.take())
    }
}

// === impl Machine ===

impl Machine {
    /// Returns how this machine differs.
    fn difference(&self) -> Option<String> {
        match self.address {
            None => Some("its address in its last session is unknown".to_owned()),
            Some(address) if !own_address::is_local(address) => {
                Some(format!("it lacks {address}, its address in its last session"))
            }
            Some(_) => (self.hardware_id != hardware_id()).then(|| format!("{HARDWARE_ID} has changed")),
        }
    }
}

/// Returns an empty text if the machine has none.
fn hardware_id() -> String {
    std::fs::read_to_string(HARDWARE_ID).unwrap_or_default().trim().to_owned()
}

fn store(dir: &Path, machine: Option<&Machine>, network: Option<&[u8]>) -> std::io::Result<()> {
    if let Some(machine) = machine {
        stored_file::write_original(&dir.join(MACHINE_FILE), machine)?;
    }
    network.map_or(Ok(()), |network| stored_file::write_bytes(&dir.join(NETWORK_FILE), network))
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn contact_after_boot(dir: &Path) -> Contact {
        let autonomy = Autonomy::open(Some(dir));
        assert_eq!(autonomy.contact(), Contact::Expected);
        tokio::time::advance(GRACE).await;
        autonomy.contact()
    }

    #[tokio::test(start_paused = true)]
    async fn after_a_boot_only_the_same_machine_acts_alone() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(contact_after_boot(dir.path()).await, Contact::Barred, "it never had a session");
        let same =
            Machine { address: Some(Ipv4Addr::LOCALHOST), hardware_id: hardware_id(), ..Machine::default() };
        for (machine, expected) in [
            (Machine { address: Some(own_address::ELSEWHERE), ..same.clone() }, Contact::Barred),
            (Machine { hardware_id: "other".to_owned(), ..same.clone() }, Contact::Barred),
            (same, Contact::Lost),
        ] {
            store(dir.path(), Some(&machine), None).unwrap();
            assert_eq!(contact_after_boot(dir.path()).await, expected, "{machine:?}");
        }
        std::fs::write(dir.path().join(MACHINE_FILE), "").unwrap();
        assert_eq!(contact_after_boot(dir.path()).await, Contact::Lost, "the second copy is used");
        std::fs::write(dir.path().join(COPY_MARKER), "").unwrap();
        assert_eq!(Autonomy::open(Some(dir.path())).contact(), Contact::Barred);
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_holds_until_the_next_session() {
        let autonomy = Autonomy::open(None);
        autonomy.refused();
        assert_eq!(autonomy.contact(), Contact::Barred);
        autonomy.session_opened(None);
        autonomy.session_closed();
        assert_eq!(autonomy.contact(), Contact::Expected);
        tokio::time::advance(GRACE).await;
        assert_eq!(autonomy.contact(), Contact::Lost);
    }
}
