//! Tests of when routing tables are sent, and how long they are retained.

use std::convert::Infallible;

use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_process::identity::ClusterIdentity;
use berth_process::net::WebConnector;
use berth_process::shutdown::Shutdown;
use berth_raft::keyring::Keyring;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tonic::Streaming;
use tonic::codec::Codec as _;

use super::*;
use crate::harness::Cluster;
use crate::store::logs::ReplicatedArchive;
use crate::threads::pacing::TurnQueue;
use crate::traffic::connection::Connection;

async fn proxies(turn_queue: TurnQueue) -> Proxies {
    let (shutdown, entropy) = (Shutdown::new(), Entropy::seeded(1));
    let consensus = Cluster::new(73).in_memory(&shutdown).await;
    let identity = ClusterIdentity::generate(&entropy, "home", "000000000000", "aws").unwrap();
    let archive = Arc::new(ReplicatedArchive::new(consensus.clone(), None, shutdown.child()));
    let web = crate::web::Client::new(WebConnector::new(None).unwrap(), Clock::simulated(0), None).unwrap();
    Proxies::new(consensus, &identity, archive, web, turn_queue, entropy, shutdown).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_table_outlives_its_last_session_by_a_minute() {
    let proxies = Box::pin(proxies(TurnQueue::manual().0)).await;
    let mut regions = Publications::from([(None, Publication::default())]);
    for (seconds, retained) in [(0, 1), (59, 1), (2, 0)] {
        sleep(Duration::from_secs(seconds)).await;
        regions = proxies.update(regions, &proxies.consensus.view(), 0);
        assert_eq!(regions.len(), retained, "after {seconds} s more");
    }
}

#[tokio::test(start_paused = true)]
async fn a_session_sends_a_table_only_in_its_turn() {
    let (turns, mut queue) = TurnQueue::manual();
    let proxies = Box::pin(proxies(turns)).await;
    let credential = Keyring::new(&proxies.identity).credential("shared".into());
    let (id, host, progress) = ("proxy".to_owned(), "host".to_owned(), Arc::default());
    let connection = Connection { proxies, id, host, boot_id: String::new(), level: 0, credential, progress };
    let ((desired, updates), (tables, mut sent)) = (watch::channel(None), mpsc::channel(1));
    desired.send_replace(Some(DesiredRouting {
        revision: 1,
        table: Routes::default().table().clone(),
        proxy: Arc::default(),
        settings: Arc::default(),
        addresses: Vec::new(),
    }));
    let silence = axum::body::Body::from_stream(futures::stream::pending::<Result<Vec<u8>, Infallible>>());
    let decoder = tonic_prost::ProstCodec::<pb::Report, pb::Report>::default().decoder();
    let reports = Streaming::new_request(decoder, silence, None, None);
    let mut running = Box::pin(connection.run(reports, Vec::new(), updates, tables));
    timeout(Duration::from_secs(1), &mut running).await.unwrap_err();
    assert!(sent.is_empty());
    queue.try_recv().unwrap().send(()).unwrap();
    timeout(Duration::from_secs(1), &mut running).await.unwrap_err();
    assert!(sent.try_recv().is_ok());
}
