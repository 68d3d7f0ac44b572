//! Observes the shop example from outside Berth: a client records acknowledged orders, and a watcher polls Docker for
//! running databases.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use berth_tests::harness::client::{Client, exchange, read};
use berth_tests::harness::engine::Engine;
use berth_tests::harness::wait::until;
use parking_lot::Mutex;

use crate::LATER;

/// The interval between the observer's requests, chosen to leave most of the CPU to the system under test.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct Observer {
    pub(super) proxies: Vec<SocketAddr>,
    acknowledged: Arc<Mutex<BTreeSet<usize>>>,
    writer: Client,
    watcher: Client,
}

/// Returns the running PostgreSQL containers, each with the index of its Docker daemon.
pub(super) fn databases(engines: &[Engine]) -> Result<BTreeSet<(usize, String)>> {
    let mut found = BTreeSet::new();
    for (host, engine) in engines.iter().enumerate() {
        let running = engine.running("com.amazonaws.ecs.container-name=db")?;
        found.extend(running.into_iter().map(|container| (host, container.id)));
    }
    Ok(found)
}

// === impl Observer ===

impl Observer {
    pub(super) fn start(proxies: Vec<SocketAddr>, engines: Vec<Engine>) -> Self {
        let acknowledged = Arc::new(Mutex::new(BTreeSet::new()));
        let (record, addresses, mut id) = (Arc::clone(&acknowledged), proxies.clone(), 0);
        let writer = Client::start(move || {
            std::thread::park_timeout(POLL_INTERVAL);
            id += 1;
            exchange(addresses[id % addresses.len()], ("PUT", &format!("/orders/{id}")), &mut None)?;
            record.lock().insert(id);
            Ok(())
        });
        let watcher = Client::start(move || {
            std::thread::park_timeout(POLL_INTERVAL);
            let mut running = databases(&engines)?;
            if running.len() > 1 {
                // The Docker daemons are queried one after another, so only containers seen in both passes certainly
                // ran at the same time.
                running = &running & &databases(&engines)?;
            }
            ensure!(running.len() <= 1, "two databases are running: {running:?}");
            Ok(())
        });
        Self { proxies, acknowledged, writer, watcher }
    }

    /// Waits until the example shop application accepts orders again, then asserts that its database holds every order
    /// that was ever acknowledged.
    pub(super) async fn verify(&self, step: &str) {
        let before = self.acknowledged.lock().len();
        let (acknowledged, stored) = until(&format!("orders are accepted after {step}"), LATER, async || {
            let acknowledged = self.acknowledged.lock().clone();
            ensure!(acknowledged.len() >= before + 6, "{} new orders", acknowledged.len() - before);
            Ok((acknowledged, ids(self.proxies[0], "/orders")?))
        })
        .await;
        assert_eq!(&acknowledged - &stored, BTreeSet::new(), "orders were lost in {step}");
    }

    /// Checks that the example shop's worker shipped every order, and that two copies of its database never ran at
    /// once.
    pub(super) async fn finish(self) {
        drop(self.writer.finish());
        let acknowledged = self.acknowledged.lock().clone();
        until("the worker ships every order", LATER, async || {
            let waiting = &acknowledged - &ids(self.proxies[0], "/shipped")?;
            ensure!(waiting.is_empty(), "not shipped: {waiting:?}");
            Ok(())
        })
        .await;
        let watched = self.watcher.finish();
        assert!(watched.successes > 0 && watched.failures.is_empty(), "{watched:?}");
    }
}

fn ids(proxy: SocketAddr, path: &str) -> Result<BTreeSet<usize>> {
    Ok(serde_json::from_str(&read(proxy, path, &mut None)?)?)
}
