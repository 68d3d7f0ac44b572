//! A simulated proxy. It applies routing table updates, and reports every target as healthy.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use berth_model::elbv2::compatibility::WITH_UPDATES;
use berth_proto::traffic::v1 as pb;
use berth_proto::traffic::v1::proxies_client::ProxiesClient;
use futures::channel::mpsc;
use prost::Message as _;
use tokio::time::{sleep, timeout};

use crate::world::World;

const HEARTBEAT: Duration = Duration::from_secs(1);

/// A simulated proxy. Clones share its state.
#[derive(Clone)]
pub(crate) struct Proxy {
    world: World,
    region: &'static str,
    number: u8,
    /// The target groups, by the key of their routing table entry.
    groups: Rc<RefCell<BTreeMap<u64, pb::TargetGroup>>>,
    has_session: Rc<Cell<bool>>,
}

// === impl Proxy ===

impl Proxy {
    /// Starts a proxy on the host of the agent `number`. It connects to the controller `first` before trying others.
    pub(crate) fn start(world: &World, region: &'static str, number: u8, first: usize) -> Self {
        let proxy =
            Self { world: world.clone(), region, number, groups: Rc::default(), has_session: Rc::default() };
        let running = proxy.clone();
        tokio::task::spawn_local(async move {
            for controller in (0..running.world.controllers()).cycle().skip(first) {
                Box::pin(running.session(controller)).await;
                running.has_session.set(false);
                sleep(Duration::from_millis(250)).await;
            }
        });
        proxy
    }

    pub(crate) fn has_session(&self) -> bool {
        self.has_session.get()
    }

    /// Returns how many targets are in the proxy's routing table.
    pub(crate) fn targets(&self) -> usize {
        self.groups.borrow().values().map(|group| group.targets.len()).sum()
    }

    async fn session(&self, controller: usize) -> Option<()> {
        let (outbound, reports) = mpsc::unbounded();
        outbound.unbounded_send(self.report(0)).ok()?;
        let signer = self.world.signer(&self.world.identity().proxy_key()).in_region(Some(self.region));
        let mut client = ProxiesClient::with_interceptor(self.world.channel(controller), signer);
        let mut tables = timeout(HEARTBEAT * 3, client.session(reports)).await.ok()?.ok()?.into_inner();
        self.has_session.set(true);
        // The proxy has sent no digests, so the first update contains every routing entry.
        let mut groups = BTreeMap::new();
        loop {
            let Ok(table) = timeout(HEARTBEAT, tables.message()).await else {
                outbound.unbounded_send(pb::Report { is_beat: true, ..Default::default() }).ok()?;
                continue;
            };
            let update = table.ok()??.update.expect("a proxy at the current level gets incremental updates");
            groups.retain(|key, _| !update.removed.contains(key));
            for entry in update.entries.iter().filter(|entry| entry.kind() == pb::EntryKind::TargetGroup) {
                groups.insert(entry.key, pb::TargetGroup::decode(&entry.body[..]).unwrap());
            }
            if !update.has_more {
                self.groups.replace(groups.clone());
                outbound.unbounded_send(self.report(update.revision)).ok()?;
            }
        }
    }

    fn report(&self, revision: u64) -> pb::Report {
        let mut targets = Vec::new();
        for group in self.groups.borrow().values() {
            targets.extend(group.targets.iter().map(|address| pb::TargetReport {
                target_group: group.arn.clone(),
                address: address.clone(),
                health: pb::TargetHealth::Healthy.into(),
                detail: String::new(),
            }));
        }
        pb::Report {
            proxy_id: format!("proxy-{}", self.number),
            host_name: format!("host-{}", self.number),
            level: WITH_UPDATES,
            revision,
            targets,
            ..Default::default()
        }
    }
}
