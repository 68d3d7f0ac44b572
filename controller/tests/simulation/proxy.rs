//! A simulated proxy. It applies routing table updates, and reports every target as healthy unless it has clients.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use berth_proto::traffic::v1 as pb;
use berth_proto::traffic::v1::proxies_client::ProxiesClient;
use berth_types::elbv2::compatibility::WITH_UPDATES;
use futures::channel::mpsc;
use prost::Message as _;
use tokio::time::{Instant, sleep, timeout};

use self::clients::Clients;
use crate::world::World;

pub(crate) mod clients;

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
    load: Rc<Cell<Load>>,
    clients: Rc<RefCell<Option<Rc<Clients>>>>,
}

/// What a proxy reports about the target groups of services that can sleep.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Load {
    #[default]
    Idle,
    Requests,
    /// The proxy is cut off from the controllers.
    Silent,
}

// === impl Proxy ===

impl Proxy {
    /// Starts a proxy on the host of the agent `number`. It connects to the controller `first` before trying others.
    pub(crate) fn start(world: &World, region: &'static str, number: u8, first: usize) -> Self {
        let proxy = Self {
            world: world.clone(),
            region,
            number,
            groups: Rc::default(),
            has_session: Rc::default(),
            load: Rc::default(),
            clients: Rc::default(),
        };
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

    /// Checks the real containers of the targets from now on, and sends them requests.
    pub(crate) fn serve(&self, clients: &Rc<Clients>) {
        self.clients.replace(Some(Rc::clone(clients)));
    }

    pub(crate) fn has_session(&self) -> bool {
        self.has_session.get()
    }

    /// Returns how many targets are in the proxy's routing table.
    pub(crate) fn targets(&self) -> usize {
        self.groups.borrow().values().map(|group| group.targets.len()).sum()
    }

    pub(crate) fn set_load(&self, load: Load) {
        self.load.set(load);
    }

    pub(crate) fn holds_requests(&self) -> bool {
        self.groups.borrow().values().any(|group| group.holds_requests)
    }

    async fn session(&self, controller: usize) -> Option<()> {
        if self.load.get() == Load::Silent {
            return None;
        }
        let (outbound, reports) = mpsc::unbounded();
        outbound.unbounded_send(self.report(0)).ok()?;
        let signer = self.world.signer(&self.world.identity().proxy_key()).in_region(Some(self.region));
        let mut client = ProxiesClient::with_interceptor(self.world.channel(controller), signer);
        let mut tables = timeout(HEARTBEAT * 3, client.session(reports)).await.ok()?.ok()?.into_inner();
        self.has_session.set(true);
        // The proxy has sent no digests, so the first update contains every routing entry.
        let (mut groups, mut revision) = (BTreeMap::new(), 0);
        let mut served_at = Instant::now();
        while self.load.get() != Load::Silent {
            let clients = self.clients.borrow().clone();
            if let Some(clients) = clients.filter(|_| served_at.elapsed() >= HEARTBEAT) {
                served_at = Instant::now();
                let target_groups = self.groups.borrow().values().map(|group| clients.send(group)).collect();
                outbound
                    .unbounded_send(pb::Report {
                        is_delta: true,
                        revision,
                        target_groups,
                        ..Default::default()
                    })
                    .ok()?;
                outbound.unbounded_send(self.report(revision)).ok()?;
            }
            let Ok(table) = timeout(HEARTBEAT, tables.message()).await else {
                let beat = pb::Report { is_beat: true, ..Default::default() };
                let has_activity = self.holds_requests() || self.load.get() == Load::Requests;
                outbound.unbounded_send(if has_activity { self.report(revision) } else { beat }).ok()?;
                continue;
            };
            let update = table.ok()??.update.expect("a proxy at the current level gets incremental updates");
            groups.retain(|key, _| !update.removed.contains(key));
            for entry in update.entries.iter().filter(|entry| entry.kind() == pb::EntryKind::TargetGroup) {
                groups.insert(entry.key, pb::TargetGroup::decode(&entry.body[..]).unwrap());
            }
            if !update.has_more {
                // Requests arrive at the last moment of the old table, and at the first of the new one.
                let old = self.groups.replace(groups.clone());
                if let Some(clients) = &*self.clients.borrow() {
                    old.values().chain(groups.values()).for_each(|group| clients.probe(group));
                }
                revision = update.revision;
                outbound.unbounded_send(self.report(revision)).ok()?;
            }
        }
        None
    }

    fn health(&self, address: &str) -> pb::TargetHealth {
        let passes = self.clients.borrow().as_ref().is_none_or(|clients| clients.listener(address).is_some());
        if passes { pb::TargetHealth::Healthy } else { pb::TargetHealth::Unhealthy }
    }

    fn report(&self, revision: u64) -> pb::Report {
        let mut targets = Vec::new();
        for group in self.groups.borrow().values() {
            targets.extend(group.targets.iter().map(|address| pb::TargetReport {
                target_group: group.arn.clone(),
                address: address.clone(),
                health: self.health(address).into(),
                detail: String::new(),
            }));
        }
        let groups = self.groups.borrow();
        let used = || groups.values().filter(|_| self.load.get() == Load::Requests);
        pb::Report {
            waking: used().filter(|it| it.targets.is_empty()).map(|it| it.arn.clone()).collect(),
            activity: Some(pb::Activity { idle_ms: used().map(|it| (it.arn.clone(), 0)).collect() }),
            proxy_id: format!("proxy-{}", self.number),
            host_name: format!("host-{}", self.number),
            level: WITH_UPDATES,
            revision,
            targets,
            ..Default::default()
        }
    }
}
