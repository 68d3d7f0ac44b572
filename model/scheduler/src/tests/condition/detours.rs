//! Simulates a broken path between hosts that run the projects `shop` and `wiki`, each a web service and a database.
//! The oracle follows every request from a host in ingress to a web task, and on to the database.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use berth_planners::ecs::verdict;
use berth_state::command::Command;
use berth_state::fixture::service_key;
use berth_types::core::id::{InstanceId, TaskId};
use berth_types::core::wire::Wire;
use berth_types::ecs::instance_health::{EXCEPTIONS_LEVEL, Fault, FaultKind};
use berth_types::ecs::task::DesiredStatus;
use berth_types::elbv2::{TaskTargetStatus, TaskTargetStatusUpdate};
use proptest::prelude::*;
use proptest::sample::subsequence;
use serde_json::json;

use super::site::Site;
use crate::tests::json::message;

const HOSTS: [u128; 3] = [1, 2, 3];
const PROJECTS: [&str; 2] = ["shop", "wiki"];

/// The hosts of a project's tasks.
#[derive(Clone, Debug)]
struct Layout {
    database: u128,
    web: Vec<u128>,
}

/// The path that breaks is the one between the hosts 1 and 2.
struct Drill(Site);

impl Drill {
    fn new(layouts: &[Layout; 2]) -> Self {
        let mut drill = Self(Site::new());
        drill.0.add_task_network();
        for (project, layout) in PROJECTS.into_iter().zip(layouts) {
            let mounts = json!({"mountPoints": [{"sourceVolume": project, "containerPath": "/data"}]});
            drill.deploy(project, "db", mounts, &[layout.database]);
            drill.deploy(project, "web", json!({}), &layout.web);
        }
        drill.pass(30);
        drill
    }

    fn deploy(&mut self, project: &str, role: &str, container: serde_json::Value, hosts: &[u128]) {
        let site = &mut self.0;
        let name = format!("{project}-{role}");
        site.create(&name, 0, container);
        for (index, host) in hosts.iter().enumerate() {
            let deter = |site: &mut Site, faults: Vec<Fault>| {
                for other in HOSTS.into_iter().filter(|other| other != host) {
                    site.commit(Command::SetInstanceFaults(InstanceId::new(other), faults.clone()));
                }
            };
            deter(site, vec![Fault::new(FaultKind::Starts, "")]);
            site.update(&name, json!({"desiredCount": index + 1}));
            site.run(Duration::from_secs(10));
            deter(site, Vec::new());
        }
        let aliases = json!([{"securityGroup": project, "names": [role]}]);
        let balancers = Vec::from_iter((role == "web").then(|| json!({"targetGroupArn": name})));
        Arc::make_mut(site.state.services.get_mut(&service_key(&name)).unwrap()).spec = Wire::new(message(
            &json!({
                "loadBalancers": balancers,
                "serviceConnectConfiguration": {"enabled": true, "namespace": project, "networkAliases": aliases},
            }),
        ));
    }

    /// Returns the hosts that were withdrawn meanwhile. Proxies find every running task healthy.
    fn pass(&mut self, seconds: u32) -> BTreeSet<u128> {
        let mut withdrawn = BTreeSet::new();
        for _ in 0..seconds {
            let new = self.0.state.tasks().filter(|task| task.is_running() && task.standing.is_none());
            let healthy =
                new.map(|task| TaskTargetStatusUpdate { task: task.id, standing: TaskTargetStatus::Healthy });
            let command = Command::NoteStandings(healthy.collect());
            self.0.commit(command);
            withdrawn.extend(self.0.withdrawn_within(1));
        }
        withdrawn
    }

    fn ingress(&self) -> Vec<u128> {
        HOSTS.into_iter().filter(|host| !self.0.host_number(*host).is_withdrawn()).collect()
    }

    fn routed(&self, name: &str) -> BTreeSet<u128> {
        let state = &self.0.state;
        let key = service_key(name);
        state
            .tasks_of(&key)
            .filter(|task| state.gets_requests(task))
            .map(|task| task.instance.number())
            .collect()
    }

    fn wanted(&self) -> BTreeSet<TaskId> {
        self.0
            .state
            .tasks()
            .filter(|task| task.desired == DesiredStatus::Running)
            .map(|task| task.id)
            .collect()
    }

    /// Returns each way of a request that crosses the broken path.
    fn failures(&self) -> Vec<(&'static str, [u128; 3])> {
        let is_broken = |from: u128, to: u128| from.min(to) == 1 && from.max(to) == 2;
        let mut failures = Vec::new();
        for project in PROJECTS {
            let database = *self.routed(&format!("{project}-db")).first().expect("the database has a route");
            let webs = self.routed(&format!("{project}-web"));
            assert!(!webs.is_empty() && !self.ingress().is_empty());
            for proxy in self.ingress() {
                let failing = webs.iter().filter(|web| is_broken(proxy, **web) || is_broken(**web, database));
                failures.extend(failing.map(|web| (project, [proxy, *web, database])));
            }
        }
        failures
    }
}

fn on_all_hosts(shop: u128, wiki: u128) -> [Layout; 2] {
    [shop, wiki].map(|database| Layout { database, web: HOSTS.to_vec() })
}

#[test]
fn each_project_avoids_the_end_without_its_database() {
    let mut drill = Drill::new(&on_all_hosts(1, 2));
    let tasks = drill.wanted();
    drill.0.path(1, 2, "blocked", true);
    drill.pass(4);
    assert_eq!(drill.ingress(), [3]);
    assert_eq!([drill.routed("shop-web"), drill.routed("wiki-web")], [[1, 3].into(), [2, 3].into()]);
    drill.pass(60);
    assert_eq!(drill.wanted(), tasks, "tasks move late");
    assert!(matches!(&drill.0.chat[..], [only] if only.contains("also goes around")), "{:?}", drill.0.chat);
    drill.0.path(1, 2, "", true);
    drill.pass(12);
    assert_eq!((drill.ingress(), drill.wanted()), (HOSTS.to_vec(), tasks));
}

#[test]
fn the_other_end_stays_if_it_misses_nothing() {
    let mut drill = Drill::new(&on_all_hosts(1, 3));
    drill.0.update("db", json!({"desiredCount": 0}));
    drill.pass(10);
    drill.0.path(1, 2, "blocked", true);
    assert_eq!(drill.pass(45), [2].into());
}

#[test]
fn the_other_end_stays_if_no_host_reaches_both() {
    let mut drill = Drill::new(&on_all_hosts(1, 2));
    drill.0.path(1, 2, "blocked", true);
    assert_eq!(drill.pass(5), [1, 2].into());
    drill.0.power(3, false);
    assert_eq!(drill.pass(1).len(), 1);

    let mut drill = Drill::new(&on_all_hosts(1, 2));
    [1, 3].into_iter().for_each(|peer| drill.0.path(2, peer, "blocked", true));
    assert_eq!(drill.pass(40), [2].into());
    [3, 1].into_iter().for_each(|peer| {
        drill.0.path(2, peer, "", true);
        assert_eq!(drill.pass(2), [2].into());
    });
}

#[test]
fn the_only_host_in_ingress_stays_and_gets_no_targets_that_it_cannot_reach() {
    let mut drill = Drill::new(&on_all_hosts(1, 2));
    drill.0.state.ingress.chosen = vec![InstanceId::new(1)];
    drill.0.path(1, 2, "blocked", true);
    assert_eq!(drill.pass(5), [2].into());
    assert_eq!([drill.routed("shop-web"), drill.routed("wiki-web")], [[1, 3].into(), [3].into()]);
}

#[test]
fn older_controllers_get_no_exceptions() {
    let mut drill = Drill::new(&on_all_hosts(1, 2));
    drill.0.path(1, 2, "blocked", true);
    let later = drill.0.now.plus(Duration::from_secs(5));
    for level in [EXCEPTIONS_LEVEL - 1, EXCEPTIONS_LEVEL] {
        let plan = verdict::plan(&drill.0.state, &BTreeMap::new(), level, later);
        assert_eq!(plan.commands[0].level() >= EXCEPTIONS_LEVEL, level == EXCEPTIONS_LEVEL);
    }
}

fn any_layout() -> impl Strategy<Value = Layout> {
    (1..=3_u128, subsequence(HOSTS.to_vec(), 1..=3)).prop_map(|(database, web)| Layout { database, web })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn no_request_crosses_a_broken_path_wherever_the_tasks_run(layouts in [any_layout(), any_layout()]) {
        let mut drill = Drill::new(&layouts);
        drill.0.path(1, 2, "blocked", true);
        // Reports take 3 s to be confirmed. A project whose web tasks are all on the wrong end needs a new one.
        let has_replicas = layouts.iter().all(|layout| layout.web.contains(&3));
        drill.pass(if has_replicas { 4 } else { 20 });
        for _ in 0..30 {
            prop_assert_eq!(drill.failures(), []);
            drill.pass(5);
        }
        drill.0.path(1, 2, "", true);
        drill.pass(12);
        prop_assert!(drill.0.state.instances().all(|host| host.health.verdict.is_well()));
    }
}
