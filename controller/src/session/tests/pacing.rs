//! Tests of how sessions pace their updates.

use std::convert::Infallible;

use berth_process::identity::ClusterIdentity;
use berth_raft::keyring::Keyring;
use berth_types::core::id::Ids;
use berth_types::servicediscovery::Kind;
use berth_validation::Admission;
use berth_validation::servicediscovery::{self as validate, NewNamespace};
use tokio::time::{Instant, sleep, timeout};
use tonic::codec::Codec as _;

use super::*;

async fn sessions(turn_queue: TurnQueue) -> Sessions {
    let shutdown = Shutdown::new();
    let consensus = harness::Cluster::new(72).in_memory(&shutdown).await;
    consensus.bootstrap().await.unwrap();
    consensus.proposer().propose(Command::RaiseLevel(berth_state::level::SUPPORTED)).await.unwrap();
    consensus.proposer().propose(Command::CreateCluster(cluster())).await.unwrap();
    Sessions::new(consensus, Default::default(), turn_queue, Entropy::seeded(1), shutdown)
}

#[tokio::test(start_paused = true)]
async fn a_session_sends_its_first_manifest_only_in_its_turn() {
    let (turns, mut queue) = TurnQueue::manual();
    let sessions = Box::pin(sessions(turns)).await;
    let instance = sessions.register(None, &hello()).await.unwrap();
    let identity = ClusterIdentity::generate(&Entropy::seeded(1), "home", "000000000000", "aws").unwrap();
    let credential = Keyring::new(&identity).credential(identity.agent_key.access_key_id.as_str().into());
    let (outbound, mut sent) = mpsc::channel(SESSION_QUEUE);
    let place = AgentIdentity { region: None, instance, credential };
    let connection = Connection::new(sessions, place, CancellationToken::new(), Arc::default(), outbound);
    let silence = axum::body::Body::from_stream(futures::stream::pending::<Result<Vec<u8>, Infallible>>());
    let decoder = tonic_prost::ProstCodec::<pb::AgentMessage, pb::AgentMessage>::default().decoder();
    let mut running = Box::pin(connection.run(Streaming::new_request(decoder, silence, None, None), hello()));
    let mut sends_manifest = async || {
        timeout(Duration::from_secs(1), &mut running).await.unwrap_err();
        let mut messages = std::iter::from_fn(|| sent.try_recv().ok());
        messages.any(|it| matches!(it.message, Some(controller_message::Message::Manifest(_))))
    };
    assert!(!sends_manifest().await);
    queue.try_recv().unwrap().send(()).unwrap();
    assert!(sends_manifest().await);
}

#[tokio::test(start_paused = true)]
async fn only_an_actual_name_change_delays_the_next_names_update() {
    let sessions = Box::pin(sessions(TurnQueue::manual().0)).await;
    // Register so many sessions that the pause between broadcast updates reaches its maximum.
    for number in 0..1_000 {
        let entry = Entry {
            silent_peers: Vec::new(),
            end: CancellationToken::new(),
            manifest_changed: Arc::default(),
            outbound: mpsc::channel(1).0,
        };
        sessions.registry.insert(InstanceId::new(number), entry);
    }
    let following = sessions.clone().follow_names("localhost".to_owned());
    sessions.shutdown.spawn("names", OnError::Log, async move {
        following.await;
        Ok::<(), Infallible>(())
    });
    sleep(Duration::from_secs(1)).await;
    let other = Cluster { name: ClusterName::new("other"), ..cluster() };
    sessions.proposer.propose(Command::CreateCluster(other)).await.unwrap();
    sleep(Duration::from_millis(1)).await;
    assert!(publish_namespace(&sessions, 1).await <= NETWORK_DEBOUNCE);
    assert!(publish_namespace(&sessions, 2).await >= BROADCAST_MAX_INTERVAL - NETWORK_DEBOUNCE);
}

/// Creates a DNS namespace, and returns how long it took until sessions could send it to their agents.
async fn publish_namespace(sessions: &Sessions, number: u8) -> Duration {
    let name = format!("team-{number}.test");
    let new = NewNamespace {
        kind: Kind::Private,
        name: &name,
        request_id: "",
        description: "",
        tags: &[],
        properties: None,
    };
    let mut admission = Admission {
        now: sessions.proposer.now(),
        ids: Ids::from_seed(number.into()),
        principal: String::new(),
        traceparent: None,
        pool: Default::default(),
        domain: String::new(),
        has_issuer: false,
        installation: sessions.consensus.view(),
    };
    let (_, create) = validate::create(&new, &sessions.view(None), &mut admission).unwrap();
    let (mut names, began) = (sessions.names.subscribe(), Instant::now());
    sessions.proposer.propose(create.unwrap()).await.unwrap();
    timeout(Duration::from_secs(1), names.changed()).await.unwrap().unwrap();
    began.elapsed()
}
