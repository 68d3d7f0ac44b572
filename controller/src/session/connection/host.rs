//! The part of a session that is about the host itself: its identity, its lease, its health and its reboots.

use berth_proto::agent::v1::{Lease, controller_message};
use berth_state::state::State;
use berth_types::ecs::boot;
use futures::FutureExt as _;

use super::{Connection, EndReason};

impl Connection {
    /// Ends the session if its credential is no longer valid, or another machine acts for the host. Called for every
    /// message in either direction, so a revocation takes effect within one heartbeat.
    pub(super) async fn check_credential(&mut self) -> Result<(), EndReason> {
        let whole = self.sessions.consensus.view();
        if whole.instance_anywhere(self.instance).is_some_and(|host| self.machine.is_replaced(host)) {
            return Err("another boot or machine acts for the host");
        }
        if self.credential.check_instance(self.instance, &whole).is_ok() {
            return Ok(());
        }

        self.sessions.exec_streams.end_of_instance(self.instance);
        if whole.hosts().is_revoked(self.instance) {
            self.record_agent_shutdown().await;
        }
        Err("its credential is no longer accepted")
    }

    pub(super) async fn send_identity_check(&mut self, view: &State) -> Result<(), EndReason> {
        let Some(check) = view.instance(self.instance).and_then(|host| self.machine.next_check(host)) else {
            return Ok(());
        };
        self.send(controller_message::Message::Identity(check)).await
    }

    pub(super) fn propose_identity(&mut self) {
        if self.in_flight.is_some() || !std::mem::take(&mut self.machine.is_due) {
            return;
        }

        let view = self.view();
        let level = self.sessions.consensus.view().level();
        let proposer = self.sessions.proposer.clone();
        let Some(host) = view.instance(self.instance) else { return };
        let Some(command) = self.machine.command(host, level, proposer.now()) else { return };

        let command = view.addressed(command);
        let write = async move {
            // The next heartbeat tries again, so a lost race or a full disk need not end the session.
            let _ = proposer.propose(command).await;
            (0, Ok(()))
        };
        self.in_flight = Some(write.boxed());
    }

    /// A lease needs a linearizable read that shows the instance as connected; see `berth_types::ecs::lease`. On a slow
    /// link that takes longer than a heartbeat, so the session goes on meanwhile, and ignores further requests.
    pub(super) fn request_lease(&mut self, lease: Lease) {
        let consensus = self.sessions.consensus.clone();
        let id = self.instance;
        let read = async move {
            let view = consensus.linearize().await;
            let is_connected =
                view.is_ok_and(|view| view.instance_anywhere(id).is_some_and(|host| host.connected));
            (lease, is_connected)
        };
        self.lease_read.get_or_insert_with(|| read.boxed());
    }

    pub(super) async fn renew_lease(&mut self, lease: Lease, is_granted: bool) -> Result<(), EndReason> {
        self.lease_read = None;
        if !is_granted {
            return Ok(());
        }
        // Before its lease is renewed, the agent must learn which of its tasks were replaced.
        self.send_manifest_delta().await?;
        self.send(controller_message::Message::Lease(lease)).await
    }

    /// Proposes what the agent has reported about its host, if that is not stored yet and all controllers support it.
    pub(super) fn propose_health(&mut self) {
        if self.in_flight.is_some() {
            return;
        }

        let view = self.view();
        let level = self.sessions.consensus.view().level();
        let Some(known) = view.instance(self.instance) else { return };

        // One command at a time: the boot first, then the host's own health, then its checks of other hosts.
        let of_boot = match &self.health.boot {
            Some(report) if level >= boot::LEVEL => berth_state::reboot::view::record(known, report, level),
            _ => None,
        };
        let command =
            of_boot.or_else(|| self.health.next_command(self.instance, &known.health, level)).or_else(|| {
                self.health.checks_command(self.instance, &known.health, level, self.sessions.proposer.now())
            });
        let Some(command) = command else { return };

        let proposer = self.sessions.proposer.clone();
        let command = view.addressed(command);
        self.in_flight = Some(async move { (0, proposer.propose(command).await.map(drop)) }.boxed());
    }

    pub(super) async fn send_orders(&mut self, view: &State) -> Result<(), EndReason> {
        let host = view.instance(self.instance).filter(|host| !host.boot.report.boot_id.is_empty());
        let Some(host) = host else { return Ok(()) };
        let orders = berth_state::reboot::view::orders(view, host, self.sessions.consensus.view().is_drill());
        if self.sent_orders.as_ref() == Some(&orders) {
            return Ok(());
        }

        self.sent_orders = Some(orders.clone());
        self.send(controller_message::Message::Orders(orders)).await
    }
}
