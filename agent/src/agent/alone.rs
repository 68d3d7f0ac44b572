//! Sets up the host's network from what it has stored, while no controller responds.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use berth_process::shutdown::{OnError, Shutdown};

use crate::autonomy::{Autonomy, Contact};
use crate::ledger::Ledger;
use crate::network::Network;
use crate::system::addresses;

const POLL: Duration = Duration::from_secs(1);

pub(super) fn start(
    autonomy: Arc<Autonomy>,
    network: Option<Arc<Network>>,
    ledger: Arc<Ledger>,
    shutdown: &Shutdown,
) {
    let token = shutdown.token().clone();
    shutdown.spawn("autonomy", OnError::Shutdown, async move {
        let follow = follow_contact(&autonomy, network.as_deref(), &ledger);
        token.run_until_cancelled(futures::future::join(autonomy.keep_storing(), follow)).await;
        Ok::<(), Infallible>(())
    });
}

async fn follow_contact(autonomy: &Autonomy, network: Option<&Network>, ledger: &Ledger) {
    let mut before = Contact::Expected;
    loop {
        tokio::time::sleep(POLL).await;
        let contact = autonomy.contact();
        if std::mem::replace(&mut before, contact) != contact {
            match contact {
                Contact::Lost => take_over(autonomy, network, ledger).await,
                Contact::Barred => {
                    let reason = autonomy.doubt();
                    tracing::info!(reason, "restarting no container until a controller accepts this machine");
                }
                Contact::Expected => {}
            }
        }
        if let Some(network) = network {
            network.avoid(if contact == Contact::Lost { network.silent_blocks() } else { Vec::new() });
        }
    }
}

async fn take_over(autonomy: &Autonomy, network: Option<&Network>, ledger: &Ledger) {
    // After the loss of the ledger, the stored network would remove the security groups of the running tasks.
    if ledger.manifest().generation == 0 {
        tracing::info!("no controller responds, and the ledger is new; no container can be restarted");
        return;
    }
    tracing::info!("no controller responds; this host keeps its services running by itself");
    let floating_ips = autonomy.floating_ips();
    if !floating_ips.is_empty() {
        addresses::accept(&floating_ips).await;
    }
    if let Some(network) = network.filter(|network| network.range().is_none())
        && let Some(stored) = autonomy.stored_network()
    {
        network.apply_update(&stored);
    }
}
