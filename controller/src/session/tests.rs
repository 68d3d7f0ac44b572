//! Tests of the manifest that a lagging controller sends, and of the network and DNS updates that agents receive.

mod pacing;

use berth_proto::ecs::v1 as ecs;
use berth_state::command::Envelope;
use berth_state::state::Installation;
use berth_types::core::id::ClusterName;
use berth_types::core::time::Timestamp;
use berth_types::core::wire::Wire;
use berth_types::ec2::network::{Addressing, TASK_ENI};
use berth_types::ecs::cluster::{Cluster, ClusterStatus};

use super::network::SentNetwork;
use super::*;
use crate::harness;

/// Returns a minimal `Hello` message, with the resources that registration requires.
fn hello() -> pb::Hello {
    let resource = |name: &str| ecs::Resource {
        name: Some(name.to_owned()),
        integer_value: Some(1_024),
        ..ecs::Resource::default()
    };
    pb::Hello {
        container_instance_id: "01".repeat(16),
        cluster: "default".to_owned(),
        total_resources: vec![resource("CPU"), resource("MEMORY")],
        ..pb::Hello::default()
    }
}

fn cluster() -> Cluster {
    Cluster {
        name: ClusterName::new("default"),
        status: ClusterStatus::Active,
        created_at: Timestamp::default(),
        spec: Wire::new(ecs::Cluster::default()),
    }
}

#[tokio::test]
async fn a_lagging_controller_catches_up_to_the_agents_manifest() {
    let controllers = harness::Cluster::new(71).of(2).await;
    let (leader, follower) = (&controllers[0].consensus, &controllers[1].consensus);
    leader.proposer().propose(Command::CreateCluster(cluster())).await.unwrap();
    let (id, register) =
        from_hello(&hello(), None, &Addressing::ORIGINAL, &leader.view(), Timestamp::default()).unwrap();
    let (generation, _) = leader.proposer().propose(register).await.unwrap();

    let entropy = Entropy::seeded(1);
    let shutdown = Shutdown::new();
    let sessions =
        Sessions::new(follower.clone(), Default::default(), TurnQueue::start(&shutdown), entropy, shutdown);
    // The follower lags, because it learns of a commit only with the leader's next message.
    let view = sessions.view_with_generation(None, id, generation).await.unwrap();
    assert_eq!(manifest::generation(&view, id), generation);
}

fn apply(state: &mut Installation, command: Command) {
    let envelope = Envelope { command, issued_at: Timestamp::default(), traceparent: None };
    state.apply(state.revision() + 1, &envelope).reply.unwrap();
}

/// Returns a state with the cluster in which [`join`] registers instances.
pub(super) fn fleet_state() -> Installation {
    let mut state = Installation::default();
    apply(&mut state, Command::CreateCluster(cluster()));
    state
}

/// Registers an instance that supports task networking.
pub(super) fn join(state: &mut Installation, number: u8) -> InstanceId {
    let able = ecs::Attribute { name: Some(TASK_ENI.to_owned()), ..ecs::Attribute::default() };
    let hello = pb::Hello {
        container_instance_id: format!("{number:02}").repeat(16),
        attributes: vec![able],
        address: format!("10.0.0.{number}"),
        ..hello()
    };
    let place = instance_network(&hello, state, &Addressing::ORIGINAL).unwrap();
    let (id, register) =
        from_hello(&hello, place, &Addressing::ORIGINAL, state, Timestamp::default()).unwrap();
    apply(state, register);
    id
}

#[test]
fn network_updates_are_deltas_only_if_the_agent_supports_them() {
    use controller_message::Message;
    let mut state = fleet_state();
    let id = join(&mut state, 1);
    let alone = Arc::new(Fleet::of(&state, Addressing::ORIGINAL));
    join(&mut state, 2);
    let two = Arc::new(Fleet::of(&state, Addressing::ORIGINAL));
    for takes_deltas in [true, false] {
        let mut reported =
            SentNetwork::from_hello(&pb::Hello { takes_network_deltas: takes_deltas, ..hello() });
        let Some(Message::Network(whole)) = reported.next_update(alone.clone(), None, id) else {
            panic!("nothing whole")
        };
        assert!(whole.peers.is_empty());
        let peers = match reported.next_update(two.clone(), None, id) {
            Some(Message::NetworkDelta(delta)) if takes_deltas => delta.peers,
            Some(Message::Network(whole)) if !takes_deltas => whole.peers,
            other => panic!("{other:?}"),
        };
        assert_eq!(peers.len(), 1);
        assert_eq!(reported.next_update(two.clone(), None, id), None, "it knows");
    }
    let mut reported = SentNetwork::from_hello(&pb::Hello { ignores_network: true, ..hello() });
    assert_eq!(reported.next_update(two, None, id), None, "it has no use for it");
}

#[test]
fn an_agent_that_resumes_is_not_sent_the_network_again() {
    use controller_message::Message;
    let mut state = fleet_state();
    let id = join(&mut state, 1);
    join(&mut state, 2);
    let greet = |network| {
        let resume = Some(pb::Resume { network, ..Default::default() });
        let mut reported =
            SentNetwork::from_hello(&pb::Hello { takes_network_deltas: true, resume, ..hello() });
        let not_started = Arc::new(Fleet::new(Addressing::ORIGINAL));
        assert_eq!(reported.next_update(not_started, None, id), None);
        reported.next_update(Arc::new(Fleet::of(&state, Addressing::ORIGINAL)), None, id)
    };
    let Some(Message::Network(whole)) = greet(Default::default()) else { panic!("nothing whole") };
    assert_eq!(whole.peers.len(), 1);
    let nothing = pb::FleetNetworkDelta { generation: whole.generation, ..Default::default() };
    assert_eq!(greet(whole.digests), Some(Message::NetworkDelta(nothing)));
}

#[test]
fn an_agent_that_has_its_manifest_is_not_sent_it_again() {
    let mut state = fleet_state();
    let id = join(&mut state, 1);
    let current = manifest::generation(&state, id);
    let resume = || Some(pb::Resume::default());
    for (manifest_generation, resume, is_full) in
        [(current, resume(), false), (current - 1, resume(), true), (current, None, true)]
    {
        let sent = manifest::SentManifest::from_hello(
            &pb::Hello { manifest_generation, resume, ..hello() },
            &state,
            id,
        );
        let first = sent.unwrap_or_default().first(&state, id);
        assert_eq!(matches!(first, controller_message::Message::Manifest(_)), is_full, "{first:?}");
    }
}

#[test]
fn names_are_not_sent_before_the_controller_has_computed_them() {
    for resume in [None, Some(pb::Resume::default())] {
        let mut reported = dns::SentNames::from_hello(&pb::Hello { takes_names: true, resume, ..hello() });
        assert!(reported.next_update(&dns::NamesByRegion::default(), None).is_none());
        let computed = Arc::new([(None, Default::default())].into());
        assert!(reported.next_update(&computed, None).is_some());
        assert!(reported.next_update(&computed, None).is_none(), "it has them");
    }
}
