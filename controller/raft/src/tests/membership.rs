//! Tests of Raft membership: joining with a snapshot, changing address, and removal.

use std::collections::{BTreeMap, BTreeSet};

use berth_process::identity::AccessKey;
use openraft::{BasicNode, ChangeMembers, RaftMetrics};

use super::harness::*;
use crate::membership::{Member, MembershipError};
use crate::{Consensus, ControllerId};

fn by_id(consensus: &Consensus) -> BTreeMap<ControllerId, Member> {
    consensus.members().into_iter().map(|member| (member.id, member)).collect()
}

#[tokio::test]
async fn every_member_is_listed() {
    let controllers = Cluster::new(21).of(3).await;
    let members = by_id(&controllers[0].consensus);
    assert_eq!(members.len(), 3);
    for controller in &controllers {
        let member = &members[&controller.id()];
        assert_eq!(member.address, controller.address.to_string());
        assert!(member.voter && member.reachable && member.log_index.is_some());
        assert_eq!(member.leader, controller.id() == controllers[0].id());
    }
    let again = controllers[2].consensus.join(&[controllers[1].address.to_string()]).await;
    assert_eq!(again.len(), 3, "joining is safe to repeat, through a follower as well");
}

#[tokio::test]
async fn a_new_controller_gets_the_snapshot_when_the_log_is_purged() {
    let mut cluster = Cluster::new(22);
    cluster.config = with_small_log(cluster.config);
    let first = cluster.bootstrap().await;
    for number in 0..350 {
        first.put(&number.to_string()).await.unwrap();
    }
    let mut metrics = first.consensus.raft().metrics();
    let purged = metrics.wait_for(|metrics| metrics.purged.is_some_and(|purged| purged.index > 200));
    within("purge", purged).await.unwrap();

    let second = cluster.join(&first).await;
    second.wait_for_key("349").await;
    assert!(second.has("0"));
    assert!(second.consensus.raft().metrics().borrow().snapshot.is_some());
    second.put("through the new one").await.unwrap();
    let stopped = second.stop().await;
    let second = cluster.restart(stopped).await;
    assert!(second.has("0") && second.has("340"), "it starts from the snapshot it was sent");
    second.wait_for_key("through the new one").await;
}

#[tokio::test]
async fn a_removed_controller_is_no_longer_a_member() {
    let cluster = Cluster::new(23);
    let mut controllers = cluster.of(3).await;
    let removed = controllers.pop().unwrap();
    controllers[0].consensus.remove(removed.id()).await.unwrap();
    assert!(!by_id(&controllers[0].consensus).contains_key(&removed.id()));
    let unknown = controllers[0].consensus.remove(removed.id()).await;
    assert_eq!(unknown, Err(MembershipError::Unknown(removed.id())));
    let not_leader = controllers[1].consensus.remove(controllers[0].id()).await;
    assert_eq!(not_leader, Err(MembershipError::NotLeader));
    removed.stop().await;
    controllers[1].put("without it").await.unwrap();
}

#[tokio::test]
async fn an_interrupted_membership_change_is_completed() {
    let controllers = Cluster::new(30).of(3).await;
    let raft = controllers[0].consensus.raft();
    let mut metrics = raft.metrics();
    let majorities = |metrics: &RaftMetrics<ControllerId, BasicNode>| {
        metrics.membership_config.membership().get_joint_config().len()
    };
    let change = ChangeMembers::RemoveVoters(BTreeSet::from([controllers[2].id()]));
    tokio::select! {
        biased;
        // Drop the caller's future before the second step of the membership change.
        begun = metrics.wait_for(|metrics| majorities(metrics) == 2) => drop(begun),
        done = raft.change_membership(change, true) => panic!("it was not seen half done: {done:?}"),
    }
    within("one majority", metrics.wait_for(|metrics| majorities(metrics) == 1)).await.unwrap();
    assert!(!controllers[0].consensus.is_voter(controllers[2].id()));
}

#[tokio::test]
async fn a_new_leader_is_elected_when_the_leader_removes_itself() {
    let cluster = Cluster::new(24);
    let mut controllers = cluster.of(3).await;
    let leader = controllers.remove(0);
    leader.put("before").await.unwrap();
    leader.consensus.remove(leader.id()).await.unwrap();
    let successor = controllers[0].wait_for_leader_other_than(leader.id()).await;
    assert!(controllers.iter().any(|controller| controller.id() == successor));
    controllers[1].put("after").await.unwrap();
    let members = by_id(&controllers[0].consensus);
    assert!(members.len() == 2 && !members.contains_key(&leader.id()));
    leader.stop().await;
    controllers[0].put("and after that").await.unwrap();
}

#[tokio::test]
async fn a_removal_that_would_lose_the_quorum_is_rejected() {
    let cluster = Cluster::new(25);
    let mut controllers = cluster.of(3).await;
    let silent = controllers.pop().unwrap();
    let silent_id = silent.id();
    silent.stop().await;
    let leader = &controllers[0].consensus;
    let mut leadership = leader.leadership();
    // Wait until the leader reports the stopped controller as unreachable.
    within("silence", async {
        while by_id(leader)[&silent_id].reachable {
            drop(tokio::time::timeout(std::time::Duration::from_millis(50), leadership.changed()).await);
        }
    })
    .await;
    let refused = leader.remove(controllers[1].id()).await;
    assert!(matches!(refused, Err(MembershipError::NoMajority { .. })), "{refused:?}");
    leader.remove(silent_id).await.unwrap();
    assert_eq!(by_id(leader).len(), 2);
    controllers[1].put("two are enough").await.unwrap();

    let alone = cluster.bootstrap().await;
    let refused = alone.consensus.remove(alone.id()).await;
    assert!(matches!(refused, Err(MembershipError::NoMajority { .. })), "{refused:?}");
}

#[tokio::test]
async fn a_controller_that_moved_is_found_again() {
    let cluster = Cluster::new(26);
    let mut controllers = cluster.of(3).await;
    let moved = controllers.pop().unwrap();
    let (id, former) = (moved.id(), moved.address);
    let stopped = moved.stop().await;
    let moved = cluster.restart_elsewhere(stopped).await;
    assert!(moved.id() == id && moved.address != former);
    moved.wait_until_known_to(&controllers[0]).await;
    assert_eq!(by_id(&controllers[0].consensus)[&id].address, moved.address.to_string());
    controllers[1].put("after the move").await.unwrap();
    moved.wait_for_key("after the move").await;

    let alone = cluster.bootstrap().await;
    let stopped = alone.stop().await;
    let alone = cluster.restart_elsewhere(stopped).await;
    alone.wait_until_known_to(&alone).await;
}

#[tokio::test]
async fn controllers_that_all_moved_find_each_other() {
    let mut cluster = Cluster::new(29);
    let mut stopped = Vec::new();
    for controller in cluster.of(3).await {
        stopped.push(controller.stop().await);
    }
    let mut moved = vec![cluster.restart_elsewhere(stopped.remove(0)).await];
    // As in a real installation, the controllers that joined have the first controller's current address as their seed.
    cluster.seeds = vec![moved[0].address.to_string()];
    for stopped in stopped {
        moved.push(cluster.restart_elsewhere(stopped).await);
    }
    for controller in &moved {
        controller.wait_until_known_to(&moved[1]).await;
    }
    moved[2].put("after the move").await.unwrap();
    moved[0].wait_for_key("after the move").await;
}

#[tokio::test]
async fn a_reinstalled_controller_replaces_the_member_at_its_address() {
    let cluster = Cluster::new(30);
    let mut controllers = cluster.of(3).await;
    let (former, address) = {
        let lost = controllers.pop().unwrap();
        let id = lost.id();
        (id, lost.stop().await.1)
    };
    let anew = cluster.start_at(address).await;
    within("join", anew.consensus.join(&[controllers[0].address.to_string()])).await;
    let members = by_id(&controllers[0].consensus);
    assert!(members.len() == 3 && !members.contains_key(&former) && members[&anew.id()].voter, "{members:?}");
}

#[tokio::test]
async fn a_controller_of_another_cluster_cannot_join() {
    let (ours, mut theirs) = (Cluster::new(27), Cluster::new(28));
    let first = ours.bootstrap().await;
    theirs.key = AccessKey { access_key_id: ours.key.access_key_id.clone(), ..theirs.key };
    let stranger = theirs.start().await;
    let seeds = [first.address.to_string()];
    let joining = stranger.consensus.join(&seeds);
    assert!(tokio::time::timeout(std::time::Duration::from_millis(500), joining).await.is_err());
    assert_eq!(first.consensus.members().len(), 1);
}

impl super::harness::Controller {
    /// Waits until the controller `observer` has this controller's current address in its Raft membership.
    async fn wait_until_known_to(&self, observer: &Controller) {
        let mut metrics = observer.consensus.raft().metrics();
        let known = metrics.wait_for(|metrics| {
            let membership = metrics.membership_config.membership();
            membership.get_node(&self.id()).is_some_and(|known| known.addr == self.address.to_string())
        });
        within("the address", known).await.unwrap();
    }
}
