//! The part of a session that is about the host itself: its lease, its health and its reboots.

use berth_proto::agent::v1::{Lease, controller_message};
use berth_state::state::State;
use berth_types::ecs::boot;
use futures::FutureExt as _;

use super::{Connection, EndReason};

impl Connection {
    /// A lease needs a linearizable read that shows the instance as connected; see `berth_types::ecs::lease`. On a slow
    /// link that takes longer than a heartbeat, so the session goes on meanwhile, and ignores further requests.
    pub(super) fn request_lease(&mut self, lease: Lease) {
        let (consensus, id) = (self.sessions.consensus.clone(), self.instance);
        let read = async move {
            let view = consensus.linearize().await;
            (lease, view.is_ok_and(|view| view.instance_anywhere(id).is_some_and(|it| it.connected)))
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
        let (view, level) = (self.view(), self.sessions.consensus.view().level());
        let Some(known) = view.instance(self.instance) else { return };
        let report = self.health.boot.as_ref().filter(|_| level >= boot::LEVEL);
        let command = report.and_then(|report| berth_state::reboot::view::record(known, report));
        if let Some(command) =
            command.or_else(|| self.health.next_command(self.instance, &known.health, level))
        {
            let (proposer, command) = (self.sessions.proposer.clone(), view.addressed(command));
            self.in_flight = Some(async move { (0, proposer.propose(command).await.map(drop)) }.boxed());
        }
    }

    pub(super) async fn send_orders(&mut self, view: &State) -> Result<(), EndReason> {
        let host = view.instance(self.instance).filter(|host| !host.boot.report.boot_id.is_empty());
        let orders = host.map(|host| {
            berth_state::reboot::view::orders(view, host, self.sessions.consensus.view().is_drill())
        });
        let Some(orders) = orders.filter(|orders| self.sent_orders.as_ref() != Some(orders)) else {
            return Ok(());
        };
        self.sent_orders = Some(orders.clone());
        self.send(controller_message::Message::Orders(orders)).await
    }
}
