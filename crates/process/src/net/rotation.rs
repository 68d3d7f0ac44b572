//! The order in which agents and proxies try the controllers.
//!
//! A controller that has been tried goes to the end. One that hangs is left as soon as another one serves, because the
//! leader cannot tell a host that waits for a dead controller from a lost one.

use std::collections::VecDeque;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::{sleep, timeout};
use tonic::Code;
use tonic::transport::Channel;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

/// How long a handshake runs before its controller is probed, and how long that probe may take.
const PATIENCE: Duration = Duration::from_millis(500);
/// How long the probe of another controller may take. It includes a TLS handshake, perhaps with a distant host.
const SUBSTITUTE_TIMEOUT: Duration = Duration::from_secs(2);

/// The controllers' addresses, with the one that was tried longest ago in front.
#[derive(Debug)]
pub struct Rotation(VecDeque<String>);

// === impl Rotation ===

impl Rotation {
    /// Starts at the index `begin`, which wraps around. A random index spreads hosts over the controllers.
    pub fn new(addresses: Vec<String>, begin: u64) -> Self {
        let mut order = VecDeque::from(addresses);
        let count = u64::try_from(order.len().max(1)).unwrap_or(1);
        order.rotate_left(usize::try_from(begin % count).unwrap_or(0));
        Self(order)
    }

    /// Returns the controller to try now, or `None` if there is none.
    pub fn advance(&mut self) -> Option<String> {
        let next = self.0.pop_front()?;
        self.0.push_back(next.clone());
        Some(next)
    }

    /// Replaces the addresses. Known ones keep their order, and new ones come before them.
    pub fn replace(&mut self, addresses: Vec<String>) {
        self.0.retain(|known| addresses.contains(known));
        for address in addresses.into_iter().rev() {
            if !self.0.contains(&address) {
                self.0.push_front(address);
            }
        }
    }

    /// Runs beside a handshake with the controller `current`. Returns once that controller does not serve while another one
    /// does, and makes the other one the next. A controller that is merely slow to open sessions answers its probe.
    pub async fn until_hung(&mut self, current: &str, channel: &(dyn Fn(&str) -> Channel + Sync)) {
        if self.0.iter().all(|address| address == current) {
            return std::future::pending().await;
        }
        loop {
            sleep(PATIENCE).await;
            if serves(channel(current), PATIENCE).await {
                continue;
            }
            let others = self.0.iter().enumerate().filter(|(_, address)| *address != current);
            let mut probes: FuturesUnordered<_> = others
                .map(|(index, address)| (index, serves(channel(address), SUBSTITUTE_TIMEOUT)))
                .map(|(index, probe)| async move { probe.await.then_some(index) })
                .collect();
            while let Some(answer) = probes.next().await {
                if let Some(substitute) = answer.and_then(|index| self.0.remove(index)) {
                    return self.0.push_front(substitute);
                }
            }
        }
    }
}

/// Returns whether a controller says within `limit` that it can serve requests, which needs a quorum.
pub async fn serves(channel: Channel, limit: Duration) -> bool {
    match timeout(limit, Box::pin(HealthClient::new(channel).check(HealthCheckRequest::default()))).await {
        Ok(Ok(response)) => response.get_ref().status() == ServingStatus::Serving,
        Ok(Err(status)) => status.code() == Code::Unimplemented,
        Err(_) => false,
    }
}
