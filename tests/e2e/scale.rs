//! A smoke test of the scale benchmark's simulated fleet, with a handful of hosts.

use std::time::Duration;

use berth_process::clock::Clock;
use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::simulation::Simulation;

const HOSTS: usize = 5;
/// The number of services in one simulated application, which includes every kind of service.
const SERVICES: usize = 10;
const TIMEOUT: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread")]
async fn changes_reach_every_host_and_none_is_lost_when_all_reconnect() {
    let fleet = Fleet::builder().agents(0).controller_flag("--task-healthy-after 1s").start().await;
    let mut simulation = Box::pin(Simulation::start(fleet, (HOSTS, SERVICES), TIMEOUT, |_| {})).await;
    simulation.change_route().await.unwrap();
    simulation.change_name().await.unwrap();
    let closed = simulation.disconnect_all().unwrap();
    assert!(closed >= 2 * HOSTS, "every agent and proxy has its own connection, but {closed} were closed");
    simulation.change_all(Clock::system().unix_ms()).await.unwrap();
    simulation.workload.await_steady(&simulation.fleet.api(), TIMEOUT).await.unwrap();
    assert_eq!(simulation.fleet.instances_declared_lost(), 0);
    simulation.finish().await;
}
