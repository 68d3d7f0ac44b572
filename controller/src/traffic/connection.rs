//! One proxy session: reads the proxy's reports, and sends it routing table updates.

use std::sync::Arc;
use std::time::Duration;

use berth_process::tls::{Certificate, PROXY_NAME};
use berth_proto::traffic::v1 as pb;
use berth_raft::keyring::HostCredential;
use berth_types::elbv2::compatibility::{WITH_UPDATES, downgrade_table};
use prost::Message as _;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tonic::Streaming;

use super::publisher::{DesiredRouting, Progress};
use super::{Proxies, credential};
use crate::limits::{PROXY_SYNC_SLOT_TIMEOUT, ROUTE_PART_BYTES};

/// A session without a report for this long is closed. Proxies send one every second.
const REPORT_TIMEOUT: Duration = Duration::from_secs(15);

/// The size of the largest message that a proxy accepts if its routing table format is older than version 7.
const OLD_MESSAGE_BYTES: usize = 4 << 20;

const REVOKED: &str = "its credential is no longer accepted";
const CLOSED: &str = "the proxy closed it";

/// The controller's side of one proxy session.
pub(super) struct Connection {
    pub(super) proxies: Proxies,
    pub(super) id: String,
    pub(super) host: String,
    pub(super) boot_id: String,
    /// The version of the routing protocol that the proxy supports. See `Report.level`.
    pub(super) level: u32,
    pub(super) credential: HostCredential,
    pub(super) progress: Arc<Progress>,
}

/// The routing state that a session has sent to its proxy so far.
#[derive(Default)]
struct SentState {
    desired: Option<DesiredRouting>,
    /// The digests of the routing entries that the proxy had when it connected. The first message consumes them.
    digests: Vec<u64>,
    /// The proxy's certificate for tunnels, and the key generation that issued it.
    tunnel: Option<(u32, pb::Passage)>,
    is_too_large: bool,
}

// === impl Connection ===

impl Connection {
    /// Runs the session, and returns why it ended. It keeps reading the proxy's reports even if the proxy stops reading
    /// the routing tables sent to it.
    pub(super) async fn run(
        &self,
        reports: Streaming<pb::Report>,
        digests: Vec<u64>,
        desired: watch::Receiver<Option<DesiredRouting>>,
        tables: mpsc::Sender<pb::Table>,
    ) -> &'static str {
        tokio::select! {
            // Cancel-safe: the session ends as soon as either branch completes.
            reason = self.read(reports) => reason,
            reason = Box::pin(self.write(desired, digests, tables)) => reason,
        }
    }

    fn is_revoked(&self) -> bool {
        let view = self.proxies.consensus.view();
        self.credential.check(&view).is_err() || credential::is_copy(&self.boot_id, &self.credential, &view)
    }

    async fn read(&self, mut reports: Streaming<pb::Report>) -> &'static str {
        let mut error = String::new();
        loop {
            let report = match timeout(REPORT_TIMEOUT, reports.message()).await {
                Ok(Ok(Some(report))) => credential::scope_to_host(report, &self.credential, &self.host),
                Ok(Ok(None)) => return CLOSED,
                Ok(Err(_)) => return "the connection was lost",
                Err(_) => return "the proxy stopped sending reports",
            };
            if self.is_revoked() {
                return REVOKED;
            }

            if !report.is_beat && report.error != error {
                error.clone_from(&report.error);
                if !error.is_empty() {
                    tracing::warn!(
                        proxy = self.id,
                        host = self.host,
                        error,
                        "a proxy cannot apply its routing table"
                    );
                }
            }

            self.proxies.request_wake(&self.id, &report.waking);
            self.proxies.key_sets.mark_stale(&report.stale_key_sets);
            if !self.proxies.registry.lock().record_report(&self.id, &self.progress, report) {
                return "the proxy opened another one";
            }
        }
    }

    async fn write(
        &self,
        mut desired: watch::Receiver<Option<DesiredRouting>>,
        digests: Vec<u64>,
        tables: mpsc::Sender<pb::Table>,
    ) -> &'static str {
        let mut sent = SentState { digests, ..SentState::default() };
        while desired.changed().await.is_ok() {
            // A session's first routing table can be large, so only a few are sent at a time.
            let permit = if sent.desired.is_none() { self.proxies.syncs.acquire().await.ok() } else { None };
            if self.proxies.turns.request().await.is_err() {
                break;
            }
            let Some(next) = desired.borrow_and_update().clone() else { continue };
            if self.is_revoked() {
                return REVOKED;
            }

            let has_updates = self.level >= WITH_UPDATES && next.settings.allows_updates;
            let parts =
                if has_updates { self.update(&next, &mut sent) } else { self.full_table(&next, &mut sent) };
            self.progress.advance(next.revision, !parts.is_empty(), !has_updates);
            sent.desired = Some(next);

            let mut sending = Box::pin(async {
                for part in parts {
                    tables.send(part).await.ok()?;
                }
                // Wait until the channel has capacity again, which means that the connection has taken the last part.
                tables.reserve().await.ok().map(drop)
            });
            // After the timeout, a slow proxy no longer counts against the limit on concurrent initial routing tables,
            // but its table is still sent.
            let in_time = timeout(PROXY_SYNC_SLOT_TIMEOUT, &mut sending).await;
            drop(permit);
            let is_sent = match in_time {
                Ok(result) => result.is_some(),
                Err(_) => sending.await.is_some(),
            };
            if !is_sent {
                return CLOSED;
            }
        }
        "this controller is shutting down"
    }

    /// Returns the incremental messages that bring the proxy from the last sent state to `next`.
    fn update(&self, next: &DesiredRouting, sent_state: &mut SentState) -> Vec<pb::Table> {
        let old = sent_state.desired.as_ref().filter(|old| old.settings.allows_updates);
        let has_settings = old.is_none_or(|old| !has_same_settings(old, next));
        let update = match old {
            Some(old) => next.table.update(&next.proxy, &old.table, &old.proxy),
            None => next.table.resume(&next.proxy, &std::mem::take(&mut sent_state.digests)),
        };
        if !has_settings && update.entries.is_empty() && update.removed.is_empty() {
            return Vec::new();
        }

        let settings = if has_settings { self.settings(next, sent_state) } else { pb::Table::default() };
        split(settings, pb::Update { revision: next.revision, has_settings, ..update })
    }

    /// Returns the full routing table, or no message if it has not changed. Used for a proxy that is too old for
    /// incremental updates, and during an upgrade of the controllers.
    fn full_table(&self, next: &DesiredRouting, sent_state: &mut SentState) -> Vec<pb::Table> {
        if let Some(old) = sent_state.desired.as_ref().filter(|old| has_same_settings(old, next)) {
            let update = next.table.update(&next.proxy, &old.table, &old.proxy);
            if update.entries.is_empty() && update.removed.is_empty() {
                return Vec::new();
            }
        }

        sent_state.digests.clear();
        let mut table = self.settings(next, sent_state);
        next.table.fill(&next.proxy, &mut table);
        let mut table = downgrade_table(table, self.level, next.proxy.has_keys);
        if !table.listeners.iter().any(|listener| listener.is_passage) {
            table.passage = None;
        }

        let is_too_large = self.level < WITH_UPDATES && table.encoded_len() > OLD_MESSAGE_BYTES;
        if is_too_large && !sent_state.is_too_large {
            tracing::warn!(
                proxy = self.id,
                host = self.host,
                "the routing table is too large for this proxy; upgrade it"
            );
        }
        sent_state.is_too_large = is_too_large;
        vec![table]
    }

    /// Returns a routing table message that has all settings but no entries.
    fn settings(&self, next: &DesiredRouting, sent_state: &mut SentState) -> pb::Table {
        let generation = next.settings.key_generation;
        let issued = sent_state.tunnel.take().filter(|(issued_by, _)| *issued_by == generation);
        if next.proxy.has_keys
            && let Some(port) = next.settings.tunnel_port
        {
            sent_state.tunnel = issued.or_else(|| Some((generation, self.issue(port, generation)?)));
        }

        pb::Table {
            addresses: next.addresses.clone(),
            addresses_revision: next.revision,
            zone: next.proxy.host.zone.clone(),
            is_withdrawn: next.proxy.host.is_withdrawn,
            passage: sent_state.tunnel.as_ref().map(|(_, tunnel)| tunnel.clone()),
            login: if next.proxy.has_keys { next.settings.common.login.clone() } else { None },
            ..next.settings.common.clone()
        }
    }

    /// Issues the certificate with which the proxy authenticates to other proxies in mTLS tunnels, for this session.
    fn issue(&self, port: u16, generation: u32) -> Option<pb::Passage> {
        let identity = &self.proxies.identity;
        let Certificate { certificate_pem, key_pem } =
            match identity.active(generation).authority.issue_for_proxy() {
                Ok(certificate) => certificate,
                Err(error) => {
                    tracing::error!(%error, "cannot issue a certificate for a proxy");
                    return None;
                }
            };
        Some(pb::Passage {
            port: port.into(),
            name: PROXY_NAME.to_owned(),
            authority_pem: identity.published_ca(generation).0,
            chain_pem: certificate_pem,
            private_key_pem: key_pem,
        })
    }
}

fn has_same_settings(old: &DesiredRouting, new: &DesiredRouting) -> bool {
    Arc::ptr_eq(&old.settings, &new.settings)
        && old.addresses == new.addresses
        && old.proxy.host.zone == new.proxy.host.zone
        && old.proxy.host.is_withdrawn == new.proxy.host.is_withdrawn
}

/// Splits an update into messages of about [`ROUTE_PART_BYTES`]. The first message carries the settings and all other
/// fields, and later ones only the remaining entries.
fn split(settings: pb::Table, mut update: pb::Update) -> Vec<pb::Table> {
    let mut parts = Vec::new();
    let mut bytes = 0;
    let mut table = settings;
    for entry in std::mem::take(&mut update.entries) {
        if bytes >= ROUTE_PART_BYTES {
            table.update = Some(pb::Update { has_more: true, ..std::mem::take(&mut update) });
            parts.push(std::mem::take(&mut table));
            bytes = 0;
        }
        bytes += entry.encoded_len();
        update.entries.push(entry);
    }
    parts.push(pb::Table { update: Some(update), ..table });
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_update_is_split_and_only_its_last_part_ends_it() {
        let entry = |key| pb::Entry { key, body: vec![0; ROUTE_PART_BYTES / 2], ..pb::Entry::default() };
        let update =
            pb::Update { revision: 7, entries: (0..5).map(entry).collect(), ..pb::Update::default() };
        let parts = split(pb::Table { beat_ms: 1, ..pb::Table::default() }, update);
        let shape = |table: &pb::Table| {
            let update = table.update.as_ref().unwrap();
            (table.beat_ms, update.revision, update.entries.len(), update.has_more)
        };
        assert_eq!(
            parts.iter().map(shape).collect::<Vec<_>>(),
            [(1, 7, 2, true), (0, 0, 2, true), (0, 0, 1, false)]
        );
    }
}
