//! Tests of the peer service: authentication and request validation.

use std::time::Duration;

use berth_process::clock::Clock;
use berth_process::identity::AccessKey;
use berth_process::net::Connector;
use berth_process::token::Signer;
use berth_proto::peer::v1::{JoinRequest, ProposeRequest, RaftMessage, ReadIndexRequest};
use bytes::Bytes;
use tonic::{Code, Request};

use super::harness::*;
use crate::ControllerId;
use crate::limits::{FORWARD_COMMANDS, PROPOSAL_BYTES};
use crate::network::encode;
use crate::peers::{NOT_PROPOSED, PeerClient, Peers, had_no_effect, request_for};

fn client(controller: &Controller, key: &AccessKey) -> PeerClient {
    let signer = Signer::new(&key.access_key_id, &key.secret_access_key, Clock::system());
    let peers = Peers::new(Connector::tcp(None), signer, Duration::from_secs(1));
    peers.client(&controller.address.to_string())
}

#[tokio::test]
async fn only_the_peer_key_is_accepted() {
    let cluster = Cluster::new(41);
    let controller = cluster.bootstrap().await;
    let wrong_secret = AccessKey { secret_access_key: "guessed".to_owned(), ..cluster.key.clone() };
    let wrong_id = AccessKey { access_key_id: "BKPOTHER".to_owned(), ..cluster.key.clone() };
    for key in [wrong_secret, wrong_id] {
        let mut client = client(&controller, &key);
        let refused = [
            client.append_entries(RaftMessage::default()).await.unwrap_err().code(),
            client.vote(RaftMessage::default()).await.unwrap_err().code(),
            client.install_snapshot(RaftMessage::default()).await.unwrap_err().code(),
            client.propose(ProposeRequest::default()).await.unwrap_err().code(),
            client.read_index(ReadIndexRequest::default()).await.unwrap_err().code(),
            client.exchange_proposals(futures::stream::empty()).await.map(drop).unwrap_err().code(),
            client.exchange_read_indexes(futures::stream::empty()).await.map(drop).unwrap_err().code(),
            client.join(JoinRequest::default()).await.unwrap_err().code(),
            client.report_sessions(Request::new(Default::default())).await.unwrap_err().code(),
            client.read_logs(Request::new(Default::default())).await.map(|_stream| ()).unwrap_err().code(),
        ];
        assert_eq!(refused, [Code::Unauthenticated; 10]);
    }
}

#[tokio::test]
async fn a_message_for_another_controller_is_rejected() {
    let cluster = Cluster::new(42);
    let controller = cluster.bootstrap().await;
    let mut client = client(&controller, &cluster.key);
    client.read_index(request_for(controller.id(), ReadIndexRequest::default())).await.unwrap();
    let other = ControllerId::from(controller.id().get() ^ 1);
    let refused = client.read_index(request_for(other, ReadIndexRequest::default())).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
}

#[tokio::test]
async fn a_rejected_proposal_is_reported_as_not_proposed() {
    let cluster = Cluster::new(43);
    let controllers = cluster.of(2).await;
    let mut follower = client(&controllers[1], &cluster.key);
    let refused = follower.propose(ProposeRequest::default()).await.unwrap_err();
    assert!(refused.metadata().contains_key(NOT_PROPOSED) && had_no_effect(&refused), "{refused:?}");
    let mut leader = client(&controllers[0], &cluster.key);
    let too_large = vec![Bytes::from(vec![0; PROPOSAL_BYTES + 1])];
    let too_many = vec![Bytes::from_static(b"c"); FORWARD_COMMANDS + 1];
    for envelope in [encode(&too_large), encode(&too_many), b"not a list".to_vec()] {
        let refused = leader.propose(ProposeRequest { envelope, terms: Vec::new() }).await.unwrap_err();
        assert!(refused.code() == Code::InvalidArgument && had_no_effect(&refused), "{refused:?}");
    }
}

#[tokio::test]
async fn a_proposal_to_an_unreachable_controller_fails_definitely() {
    let cluster = Cluster::new(44);
    let controller = cluster.bootstrap().await;
    let mut client = client(&controller, &cluster.key);
    controller.stop().await;
    let failed = client.propose(ProposeRequest::default()).await.unwrap_err();
    assert!(had_no_effect(&failed), "{failed:?}");
}

#[tokio::test]
async fn a_join_request_without_an_id_or_address_is_rejected() {
    let cluster = Cluster::new(45);
    let controller = cluster.bootstrap().await;
    let mut client = client(&controller, &cluster.key);
    let nameless = JoinRequest { address: "127.0.0.1:1".to_owned(), ..JoinRequest::default() };
    let homeless =
        JoinRequest { controller_id: 9, address: "somewhere".to_owned(), ..JoinRequest::default() };
    for request in [nameless, homeless] {
        assert_eq!(client.join(request).await.unwrap_err().code(), Code::InvalidArgument);
    }
}
