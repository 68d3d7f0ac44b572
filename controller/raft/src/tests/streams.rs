//! Tests that a message to the leader has the same guarantees on a stream as in a unary call.

use std::time::Duration;

use berth_process::clock::Clock;
use berth_process::net::Connector;
use berth_process::token::Signer;
use berth_proto::peer::v1::ProposeRequest;
use bytes::Bytes;
use tonic::{Code, Status};

use super::harness::*;
use crate::leadership::Leader;
use crate::network::encode;
use crate::peers::{Peers, had_no_effect};
use crate::proposer::ProposeError;
use crate::stream_pool::LeaderStreams;

const START_MS: i64 = 1_800_000_000_000;
/// Longer than a token is valid.
const HOUR: Duration = Duration::from_secs(3_600);

/// Opens a stream with tokens from `clock`, and returns a function that forwards an empty batch.
async fn follower(
    cluster: &Cluster,
    leader: &Controller,
    clock: Clock,
) -> impl AsyncFn() -> Result<(), Status> + use<> {
    let signer = Signer::new(&cluster.key.access_key_id, &cluster.key.secret_access_key, clock);
    let (peers, streams) = (Peers::new(Connector::tcp(None), signer, HOUR), LeaderStreams::default());
    let leader = Leader { id: leader.id(), address: leader.address.to_string() };
    let request = ProposeRequest { envelope: encode(&Vec::<Bytes>::new()), terms: Vec::new() };
    let forward = async move || streams.send(&peers, &leader, request.clone()).await.map(drop);
    forward().await.unwrap();
    forward
}

#[tokio::test]
async fn a_follower_whose_clock_jumps_cannot_use_its_open_stream() {
    let cluster = Cluster::new(51);
    let (leader, (clock, hands)) = (cluster.bootstrap().await, Clock::manual(cluster.clock.unix_ms()));
    let forward = follower(&cluster, &leader, clock).await;
    hands.advance(HOUR);
    assert_eq!(forward().await.unwrap_err().code(), Code::Unauthenticated);
}

#[tokio::test]
async fn a_stream_does_not_outlive_its_token() {
    let mut cluster = Cluster::new(52);
    cluster.clock = Clock::simulated(START_MS);
    let leader = cluster.bootstrap().await;
    let forward = follower(&cluster, &leader, Clock::manual(START_MS).0).await;
    tokio::time::pause();
    tokio::time::advance(HOUR).await;
    tokio::time::resume();
    assert_eq!(forward().await.unwrap_err().code(), Code::Unauthenticated);
}

#[tokio::test]
async fn an_idle_stream_neither_delays_the_leaders_stop_nor_hides_it() {
    let cluster = Cluster::new(53);
    let leader = cluster.bootstrap().await;
    let forward = follower(&cluster, &leader, Clock::system()).await;
    leader.stop().await;
    let failed = forward().await.unwrap_err();
    assert!(had_no_effect(&failed), "{failed:?}");
}

#[tokio::test]
async fn a_proposal_whose_stream_fails_is_not_sent_again() {
    let mut cluster = Cluster::new(54);
    cluster.stream_error = Some(Code::Unavailable);
    let controllers = cluster.of(2).await;
    assert_eq!(controllers[1].put("once").await, Err(ProposeError::Unknown));
    assert!(!controllers[0].has("once"));
}
