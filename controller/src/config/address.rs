//! Replaces the host's former address in the settings with its new one (docs/design/agents.md).

use berth_process::own_address::{self, CHECK_INTERVAL, Finding, OwnAddress};

use super::Config;

impl Config {
    /// Puts the host's current address into the settings, and returns what follows its further changes. Returns `None`
    /// if the controller is known by a name, or only on its own host.
    pub fn follow_address(&mut self) -> Option<OwnAddress> {
        let endpoint =
            if self.advertise.is_empty() { self.listen.to_string() } else { self.advertise.clone() };
        let configured = own_address::of_endpoint(&endpoint)?;
        let mut own = OwnAddress::open(configured, &self.data_dir);
        own.check(&berth_raft::stored_addresses(&self.data_dir));
        self.advertise = own.translate(&self.advertise);
        for listen in [&mut self.listen, &mut self.ops_listen, &mut self.aws_listen] {
            if listen.ip() == configured {
                listen.set_ip(own.current().into());
            }
        }
        Some(own)
    }

    /// Returns when the host has another address than the one that [`Self::follow_address`] has found.
    pub async fn await_new_address(&self, mut own: OwnAddress) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let is_gone = !own_address::is_local(own.current());
            let controllers = if is_gone { berth_raft::stored_addresses(&self.data_dir) } else { Vec::new() };
            if own.check(&controllers) == Finding::Moved {
                return;
            }
        }
    }
}
