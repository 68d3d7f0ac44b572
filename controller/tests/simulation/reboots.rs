//! Reboots and service groups, on three hosts with a stateless service and a group of three databases.

use std::time::Duration;

use anyhow::ensure;
use serde_json::{Value, json};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::agent::Agent;
use crate::api::{Api, items};
use crate::seeded;
use crate::workload::resources;
use crate::world::{HOME, World, scenario, until};

const MEMBERS: [&str; 3] = ["db1", "db2", "db3"];

struct Site {
    api: Api,
    hosts: [Agent; 3],
}

#[test]
fn a_round_and_deployments_stop_one_member_at_a_time_while_controllers_fail() {
    scenario(3, async |world| {
        let site = Site::start(&world).await;
        let watcher = site.watch();
        site.api.must_call("admin.RebootHosts", json!({"all": true})).await;
        site.deploy(&MEMBERS).await;
        for _ in 0..8 {
            seeded::inject(&world, &[]);
            wait(world.entropy().below(4)).await;
            world.heal();
            wait(5).await;
        }
        site.settle([1, 1, 1]).await;
        assert!(!watcher.is_finished());
    });
}

#[test]
fn members_that_are_deployed_together_stop_one_at_a_time() {
    scenario(1, async |world| {
        let site = Site::start(&world).await;
        let before = site.started();
        site.deploy(&MEMBERS).await;
        // A task without a health check is relied on after ten seconds.
        for (seconds, replaced) in [(5, 1), (11, 2), (11, 3)] {
            wait(seconds).await;
            assert_eq!(site.started(), before + replaced);
        }
    });
}

#[test]
fn a_lost_host_holds_up_reboots_and_deployments_unless_they_are_forced() {
    scenario(1, async |world| {
        let site = Site::start(&world).await;
        site.hosts[2].set_cut_off(true);
        wait(15).await;
        let member = MEMBERS.into_iter().find(|name| running(&site.hosts[..1], name) == 1).unwrap();
        let before = site.started();
        site.deploy(&[member]).await;
        site.api.must_call("admin.RebootHosts", json!({"hosts": ["host-1"]})).await;
        wait(15).await;
        assert_eq!(site.status().await[0]["reason"], "host host-3 is down or impaired");
        let service = site.api.must_call("ecs.DescribeServices", json!({"services": [member]})).await;
        assert!(service.to_string().contains("of service group db is not healthy"), "{service}");
        assert_eq!(site.started(), before);

        site.api.must_call("admin.RebootHosts", json!({"hosts": ["host-1"], "force": true})).await;
        site.await_down(0).await;
        site.hosts[2].set_cut_off(false);
        site.settle([1, 0, 0]).await;
    });
}

#[test]
fn a_cancellation_spares_the_hosts_that_are_not_down() {
    scenario(1, async |world| {
        let site = Site::start(&world).await;
        site.api.must_call("admin.RebootHosts", json!({"all": true})).await;
        site.await_down(0).await;
        let status = site.api.must_call("admin.CancelReboots", json!({})).await;
        assert_eq!(status["upgrade_blocked_by"], "host host-1 is being rebooted");
        site.settle([1, 0, 0]).await;
    });
}

#[test]
fn a_host_that_does_not_return_stops_the_round() {
    scenario(1, async |world| {
        let site = Site::start(&world).await;
        site.api.must_call("admin.RebootHosts", json!({"all": true})).await;
        site.await_down(0).await;
        site.hosts[0].set_cut_off(true);
        wait(14 * 60).await;
        assert_eq!(site.status().await[0]["status"], "REBOOTING");
        wait(65).await;
        let status = site.status().await;
        assert!(status.len() == 1 && status[0]["status"] == "FAILED", "{status:?}");
        assert_eq!(status[0]["reason"], "after 15 minutes, it has not come back");
        site.hosts[0].set_cut_off(false);
        site.settle([1, 0, 0]).await;
    });
}

#[test]
fn a_round_passes_over_a_locked_host_until_it_is_free() {
    scenario(1, async |world| {
        let site = Site::start(&world).await;
        site.hosts[0].set_lock("apt holds a lock");
        wait(3).await;
        site.api.must_call("admin.RebootHosts", json!({"hosts": ["host-1", "host-2"], "force": true})).await;
        site.await_down(1).await;
        wait(60).await;
        let status = site.status().await;
        assert!(status[0]["status"] == "QUEUED" && status[0]["reason"] == "apt holds a lock", "{status:?}");
        site.hosts[0].set_lock("");
        site.settle([1, 1, 0]).await;
    });
}

#[test]
fn the_window_reboots_a_host_that_asks_once() {
    scenario(1, async |world| {
        let site = Site::start(&world).await;
        site.hosts[1].require_reboot();
        // 80 seconds after the start of the run.
        let window = json!({"schedule": "cron(1 9 ? * FRI *)", "timezone": "Europe/Berlin", "minutes": 60});
        site.api.must_call("admin.UpdateRebootWindow", json!({"window": window})).await;
        wait(30).await;
        assert_eq!(site.status().await[0]["status"], "REQUIRED");
        site.settle([0, 1, 0]).await;
        site.hosts[1].require_reboot();
        wait(10).await;
        assert_eq!(site.status().await[0]["status"], "REQUIRED");
    });
}

#[test]
fn a_plain_reboot_moves_and_stops_the_tasks_first() {
    scenario(1, async |world| {
        let site = Site::start(&world).await;
        let watcher = site.watch();
        let host = site.hosts.iter().position(|host| host.running("service:web") > 0).unwrap();
        site.hosts[host].shut_down();
        wait(8).await;
        assert!(site.hosts[host].is_down());
        site.settle([0, 1, 2].map(|other| usize::from(other == host))).await;
        assert!(!watcher.is_finished());
    });
}

async fn wait(seconds: u64) {
    sleep(Duration::from_secs(seconds)).await;
}

fn running(hosts: &[Agent], service: &str) -> usize {
    hosts.iter().map(|host| host.running(&format!("service:{service}"))).sum()
}

fn members(hosts: &[Agent]) -> usize {
    MEMBERS.iter().map(|name| running(hosts, name)).sum()
}

impl Site {
    async fn start(world: &World) -> Self {
        let hosts =
            [1, 2, 3].map(|number| Agent::new(world, HOME, number).with_volumes().start(number.into()));
        let site = Self { api: world.api(), hosts };
        resources::definition(&site.api, "web", "web").await;
        for name in MEMBERS {
            let container = json!({
                "name": "main", "image": "db", "memory": 16, "docker_labels": {"berth.service-group": "db"},
                "mount_points": [{"source_volume": name, "container_path": "/data"}],
            });
            let docker =
                json!({"scope": "SCOPE_SHARED", "autoprovision": true, "labels": {"berth.volume": name}});
            let volume = json!({"name": name, "docker_volume_configuration": docker});
            let definition =
                json!({"family": name, "container_definitions": [container], "volumes": [volume]});
            site.api.must_call("ecs.RegisterTaskDefinition", definition).await;
        }
        // Without their group, the members would be packed onto one host.
        let packed = json!([{"type": "PLACEMENT_STRATEGY_TYPE_BINPACK", "field": "memory"}]);
        let create = |name| {
            let service = json!({"service_name": name, "task_definition": name, "desired_count": 1, "placement_strategy": packed});
            site.api.must_call("ecs.CreateService", service)
        };
        futures::future::join_all(MEMBERS.into_iter().chain(["web"]).map(create)).await;
        site.settle([0; 3]).await;
        wait(11).await;
        site
    }

    /// Checks in every tick what must hold as long as no host fails.
    fn watch(&self) -> JoinHandle<()> {
        let hosts = self.hosts.clone();
        tokio::task::spawn_local(async move {
            loop {
                assert!(hosts.iter().filter(|host| host.is_down()).count() <= 1, "two hosts are down");
                assert!(members(&hosts) >= 2, "two members are down");
                assert!(running(&hosts, "web") >= 1, "the stateless service is down");
                sleep(Duration::from_millis(10)).await;
            }
        })
    }

    fn started(&self) -> usize {
        self.hosts.iter().map(Agent::started).sum()
    }

    async fn deploy(&self, names: &[&str]) {
        let deploy = |name| {
            self.api.must_call("ecs.UpdateService", json!({"service": name, "force_new_deployment": true}))
        };
        futures::future::join_all(names.iter().map(deploy)).await;
    }

    async fn status(&self) -> Vec<Value> {
        items(&self.api.must_call("admin.DescribeReboots", json!({})).await["hosts"]).to_vec()
    }

    async fn await_down(&self, host: usize) {
        until("the host goes down", async || {
            ensure!(self.hosts[host].is_down(), "{:?}", self.status().await);
            Ok(())
        })
        .await;
    }

    /// Waits until no reboot is left and each host runs one member, and checks how often each has rebooted.
    async fn settle(&self, reboots: [usize; 3]) {
        until("the reboots have ended", async || {
            let (status, members) = (self.status().await, Vec::from_iter(self.hosts.chunks(1).map(members)));
            ensure!(status.is_empty() && members == [1; 3], "{status:?} {members:?}");
            Ok(())
        })
        .await;
        assert_eq!(self.hosts.each_ref().map(Agent::reboots), reboots);
    }
}
