//! Scenarios about when an election is held, and when it is not.

use std::time::Duration;

use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::api::items;
use crate::trace;
use crate::world::{World, scenario};

pub(crate) fn elections() -> usize {
    trace::count("standing for election")
}

/// Waits for the next election, and returns the milliseconds until then.
async fn next_election_ms() -> u128 {
    let (began, before) = (Instant::now(), elections());
    while elections() == before {
        assert!(began.elapsed() < Duration::from_secs(5), "there is no election");
        sleep(Duration::from_millis(10)).await;
    }
    began.elapsed().as_millis()
}

/// Returns the leader, which has just been in contact with its followers.
async fn fresh_leader(world: &World) -> usize {
    world.set_latency(Duration::from_millis(1));
    let leader = world.leader().await;
    world.api().at(leader).must_call("ecs.CreateCluster", json!({"cluster_name": "before"})).await;
    leader
}

#[test]
fn a_leader_that_refuses_connections_is_replaced_after_its_lease() {
    scenario(3, async |world| {
        let leader = fresh_leader(&world).await;
        // The simulated network refuses connections across a partition.
        world.others(leader).for_each(|other| world.partition(leader, other));
        let took = next_election_ms().await;
        assert!((280..430).contains(&took), "{took} ms");
    });
}

#[test]
fn a_leader_whose_host_is_silent_is_replaced_after_half_a_second() {
    scenario(3, async |world| {
        let leader = fresh_leader(&world).await;
        world.others(leader).for_each(|other| world.delay(leader, other));
        let (began, api) = (Instant::now(), world.api());
        let read = async {
            sleep(Duration::from_millis(300)).await;
            api.at((leader + 1) % 3).must_call("ecs.ListClusters", json!({})).await;
        };
        let (took, ()) = tokio::join!(next_election_ms(), read);
        assert!((450..620).contains(&took), "{took} ms");
        assert!(began.elapsed() < Duration::from_millis(1_200), "the read waited for the old leader");
    });
}

#[test]
fn a_leader_whose_disk_stalls_is_waited_for_longer() {
    scenario(3, async |world| {
        let leader = fresh_leader(&world).await;
        world.slow_disk(leader, u64::from(u32::MAX));
        let api = world.api();
        tokio::task::spawn_local(async move {
            api.at(leader).call("ecs.CreateCluster", json!({"cluster_name": "stuck"})).await
        });
        let took = next_election_ms().await;
        assert!((780..1_100).contains(&took), "{took} ms");
    });
}

#[test]
fn a_follower_that_is_cut_off_causes_no_election() {
    scenario(3, async |world| {
        let (leader, before) = (world.leader().await, elections());
        let follower = (leader + 1) % 3;
        for others in [vec![leader], world.others(follower).collect()] {
            others.into_iter().for_each(|other| world.delay(follower, other));
            sleep(Duration::from_secs(2)).await;
            let listed = world.api().at(follower).must_call("admin.ListControllers", json!({})).await;
            assert!(items(&listed["controllers"]).iter().all(|it| it["leader"] != true), "{listed}");
            world.repair_network();
            sleep(Duration::from_secs(1)).await;
            world.api().at(follower).must_call("ecs.ListClusters", json!({})).await;
        }
        assert_eq!((world.leader().await, elections()), (leader, before));
    });
}
