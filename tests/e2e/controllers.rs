//! Tests of losing, disconnecting, adding and removing controllers.

use anyhow::ensure;
use berth_proto::admin::v1::RemoveControllerRequest;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::wait::until;
use berth_tests::harness::{require_docker, require_hosts};

use super::{LATER, SOON, deploy};

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_cut_off_is_replaced_and_follows_once_it_is_back() {
    if !require_hosts() {
        return;
    }
    let mut fleet = Fleet::builder().on_hosts().shipped_timings().start().await;
    deploy(&fleet, "web", 3).await;
    let before = fleet.all_containers().unwrap();
    let cut_off = fleet.leader().await;
    fleet.partition(Member::Controller(cut_off));
    let successor = fleet.leader().await;
    assert_ne!(successor, cut_off);
    fleet.scale("web", 6).await.unwrap();
    until("six tasks run", LATER, async || fleet.running("web", 6).await.map(drop)).await;
    fleet.heal(Member::Controller(cut_off));
    until("one leader is left, in everybody's eyes", SOON, async || {
        for controller in 0..fleet.controllers() {
            let leaders = fleet.api_of(controller).controllers().await?;
            let leaders: Vec<_> = leaders.into_iter().filter(|it| it.leader).map(|it| it.address).collect();
            ensure!(leaders.len() == 1, "controller {controller} sees the leaders {leaders:?}");
        }
        fleet.running("web", 6).await.map(drop)
    })
    .await;
    let after = fleet.all_containers().unwrap();
    assert!(before.iter().all(|container| after.contains(container)), "no task was touched");
    fleet.allow_disturbance();
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn controllers_join_and_leave_while_tasks_run() {
    if !require_docker() {
        return;
    }
    let mut fleet = Fleet::builder().controllers(1).spare_controllers(2).start().await;
    deploy(&fleet, "web", 3).await;
    let before = fleet.all_containers().unwrap();
    for joining in [1, 2] {
        fleet.start(Member::Controller(joining)).await;
        until("the new controller votes", SOON, async || voters(&fleet).await?.has(joining + 1)).await;
    }
    fleet.scale("web", 6).await.unwrap();
    until("six tasks run", SOON, async || fleet.running("web", 6).await.map(drop)).await;

    let leaving = fleet.leader().await;
    let id = voters(&fleet).await.unwrap().id_of(fleet.controller_address(leaving));
    let request = RemoveControllerRequest { controller_id: id };
    // Retry, because the leader rejects the removal until it has recent responses from both other controllers, and an
    // election can interrupt it.
    until("the leader is removed", SOON, async || {
        match fleet.api().admin.remove_controller(request.clone()).await {
            // The removal is rejected if an earlier, interrupted attempt already removed the controller. Treat that as
            // success: the voters are counted below.
            Err(status) if status.code() == tonic::Code::InvalidArgument => Ok(()),
            response => Ok(response.map(drop)?),
        }
    })
    .await;
    fleet.kill(Member::Controller(leaving));
    until("two controllers are left, and one of them leads", SOON, async || {
        voters(&fleet).await?.has(2)?;
        fleet.find_leader().await.map(drop)
    })
    .await;
    fleet.scale("web", 9).await.unwrap();
    until("nine tasks run", LATER, async || fleet.running("web", 9).await.map(drop)).await;
    let after = fleet.all_containers().unwrap();
    assert!(before.iter().all(|container| after.contains(container)), "no task was touched");
    fleet.allow_disturbance();
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn controllers_restart_one_by_one_after_a_full_outage_and_lose_nothing() {
    if !require_docker() {
        return;
    }
    let mut fleet = Fleet::builder().start().await;
    deploy(&fleet, "web", 3).await;
    let before = fleet.all_containers().unwrap();
    for controller in 0..3 {
        fleet.stop(Member::Controller(controller)).await;
    }
    for controller in 0..3 {
        fleet.start(Member::Controller(controller)).await;
    }
    until("the service is as it was", SOON, async || fleet.running("web", 3).await.map(drop)).await;
    // Retry, because on a busy machine the controllers may hold another election.
    until("it can be scaled", SOON, async || fleet.scale("web", 6).await.map(drop)).await;
    until("six tasks run", LATER, async || fleet.running("web", 6).await.map(drop)).await;
    let after = fleet.all_containers().unwrap();
    assert!(before.iter().all(|container| after.contains(container)), "no task was touched");
    fleet.allow_disturbance();
    fleet.finish().await;
}

/// Checks that idle processes make no large, unused allocations. sled's counters, for example, would add 21 MiB to each
/// process.
#[tokio::test]
async fn an_idle_cluster_takes_little_memory() {
    if !require_docker() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(1).start().await;
    for (member, most) in [(Member::Controller(0), 52), (Member::Agent(0), 16)] {
        let mib = fleet.memory_kib(member).expect("the process is running") / 1024;
        assert!(mib < most, "{member:?} takes {mib} MiB");
    }
    fleet.finish().await;
}

struct Voters(Vec<(String, String)>);

async fn voters(fleet: &Fleet) -> anyhow::Result<Voters> {
    let controllers = fleet.api().controllers().await?;
    let voters = controllers.into_iter().filter(|controller| controller.voter);
    Ok(Voters(voters.map(|controller| (controller.controller_id, controller.address)).collect()))
}

// === impl Voters ===

impl Voters {
    fn has(&self, count: usize) -> anyhow::Result<()> {
        ensure!(self.0.len() == count, "{} controllers vote", self.0.len());
        Ok(())
    }

    fn id_of(&self, address: &str) -> String {
        self.0.iter().find(|(_, of)| of == address).expect("the controller is a voter").0.clone()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn controllers_compare_their_states_and_clocks() {
    let fleet = Fleet::builder().controllers(3).agents(0).start().await;
    until("the leader has compared itself with both followers", SOON, async || {
        let controllers = fleet.api().controllers().await?;
        let followers = controllers.iter().filter(|one| !one.leader);
        let compared =
            followers.filter(|one| one.state_differs == Some(false) && one.clock_offset_ms.is_some());
        ensure!(compared.count() == 2, "{controllers:?}");
        let version = berth_process::version::NUMBER;
        ensure!(controllers.iter().all(|one| one.version == version), "{controllers:?}");
        Ok(())
    })
    .await;
    fleet.finish().await;
}
