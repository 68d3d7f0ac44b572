//! Tests panics and hangs in the jobs that need more setup than API calls: ACME, machine drivers, volumes,
//! releases, key rotation, remote write and the blob bucket.

use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::ensure;
use berth_driver::{Backend, Create, Description, Drivers, Error, Machine, State};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::sleep;

use super::{Fault, GLOBAL_JOBS, IS_REPAIRED, JOBS, STARTED, inject, quarantined};
use crate::agent::Agent;
use crate::api::{Api, items};
use crate::external::HEALTHY;
use crate::isolation::{run_each, seeds};
use crate::world::{HOME, SECOND_REGION, Setup, World, simulate, until};

pub(super) const FAULTY_DRIVER: &str = "faulty";

/// The background jobs that the test gives two resources each: one with an injected fault, and one without.
const KEYED_JOBS: [&str; 6] =
    ["acme-certificate", "machine", "machine-driver", "release", "volume", "volume-cleanup"];

/// The reconcilers. Their planners are pure functions, and `process::reconcile` tests how a failing one is quarantined.
const PLANNERS: [&str; 22] = [
    "service",
    "queue",
    "instance",
    "drain",
    "outage",
    "quarantine",
    "traffic",
    "address",
    "autoscaling",
    "sleep",
    "capacity",
    "group-scaling",
    "alarm",
    "rebalance",
    "schedule",
    "object-expiry",
    "guardduty",
    "archive-expiry",
    "ingress",
    "verdict",
    "reboot",
    "reaper",
];

/// The jobs that have work only with backups, single sign-on or ingress. Those need a real store and real threads, an
/// identity provider or a child process, so no fault is planted in them here.
const NOT_SIMULATED: [&str; 7] = [
    "backup",
    "backup-witness",
    "ingress-program",
    "login-key",
    "login-refresh",
    "volume-recovery",
    "volume-restore",
];

/// The longest timeout among the tested jobs. It belongs to the machine jobs, and is the sum of the timeouts of all
/// calls to a driver.
const MAX_JOB_TIMEOUT: Duration = Duration::from_secs(1440);

/// A machine driver whose machines start at once, and never join.
#[derive(Default)]
struct Cloud(Mutex<Vec<Machine>>);

#[test]
fn a_panic_in_an_infrastructure_job_quarantines_one_key() {
    run(Fault::Panic, Duration::ZERO, "planted");
}

#[test]
fn a_hang_in_an_infrastructure_job_quarantines_one_key() {
    run(Fault::Hang, MAX_JOB_TIMEOUT, "made no progress");
}

fn run(fault: Fault, delay: Duration, error: &'static str) {
    run_each(seeds(1), move |seed| {
        let mut credentials = tempfile::NamedTempFile::new().unwrap();
        write!(credentials, "{}", json!({"accessKeyId": "id", "secretAccessKey": "secret"})).unwrap();
        let config = json!({
            "acme_directory": format!("{HEALTHY}/acme"),
            "remote_write": format!("{HEALTHY}/metrics"),
            "blob": {"store": "s3://blobs", "store_endpoint": HEALTHY, "store_credentials": credentials.path(), "sweep_every": "10s"},
        });
        let clouds = ["cloud", FAULTY_DRIVER]
            .map(|name| (name.to_owned(), Arc::new(Cloud::default()) as Arc<dyn Backend>));
        let (config, drivers) = (serde_json::from_value(config).unwrap(), Drivers::in_process(clouds.into()));
        inject(fault);
        simulate(seed, Setup { config, drivers, is_rotating: true, ..Setup::new(1) }, async move |world| {
            check(&world, delay, error).await
        });
    });
}

async fn check(world: &World, delay: Duration, error: &str) {
    let (home, second) = (world.api(), world.api().in_region(SECOND_REGION));
    Box::pin(create_work(world, &second, SECOND_REGION, 2)).await;
    Box::pin(create_work(world, &home, HOME, 1)).await;
    home.must_call("admin.UpdateNotificationSettings", json!({"heartbeat_url": HEALTHY})).await;
    // Restart the controller during the volume backups, which aborts the backups in both regions.
    let backup =
        async |api: &Api| api.call("volume.BackupVolume", json!({"name": "saved"})).await.unwrap_err();
    let restart = async {
        sleep(Duration::from_millis(500)).await;
        world.crash(0);
        world.restart(0);
    };
    tokio::join!(Box::pin(backup(&home)), Box::pin(backup(&second)), restart);
    await_rounds(&KEYED_JOBS, false).await;
    sleep(delay).await;
    let mut jobs = [&KEYED_JOBS[..], &GLOBAL_JOBS].concat();
    jobs.sort_unstable();
    until("each job has quarantined its faulty key", async || {
        let found = quarantined(&home).await;
        ensure!(found.iter().map(|(job, _)| job.as_str().unwrap()).eq(jobs.iter().copied()), "{found:?}");
        ensure!(found.iter().all(|(_, text)| text.as_str().unwrap().contains(error)), "{found:?}");
        Ok(())
    })
    .await;
    // Despite the failing jobs, the rest of the cluster keeps working.
    home.must_call("ecs.RunTask", json!({"task_definition": "saved"})).await;
    for listed in items(&home.must_call("admin.ListReconcilers", json!({})).await["reconcilers"]) {
        let name = listed["name"].as_str().unwrap();
        assert!(
            [&jobs[..], &JOBS, &PLANNERS, &NOT_SIMULATED].concat().contains(&name),
            "no fault is planted in {name}"
        );
    }
    IS_REPAIRED.store(true, Ordering::Relaxed);
    // Skip the recovery check if the injected fault is a hang: the retry hangs too, so checking would only double the
    // length of the test.
    if delay.is_zero() {
        jobs.retain(|job| *job != "blob-sweep");
        await_rounds(&jobs, true).await;
    }
}

async fn await_rounds(jobs: &[&str], is_target: bool) {
    until("each job has started a round", async || {
        let started = STARTED.lock();
        ensure!(jobs.iter().all(|job| started.iter().any(|it| *it == (*job, is_target))), "{started:?}");
        Ok(())
    })
    .await;
}

async fn create_work(world: &World, api: &Api, region: &str, host: u8) {
    api.must_call("ecs.CreateCluster", json!({"cluster_name": "default"})).await;
    api.must_call("acm.RequestCertificate", json!({"domain_name": "shop.example"})).await;
    let template =
        json!({"launch_template_name": "hosts", "launch_template_data": {"instance_type": "small"}});
    api.must_call("ec2.CreateLaunchTemplate", template).await;
    let group = json!({"auto_scaling_group_name": "hosts", "launch_template": {"launch_template_name": "hosts"}, "min_size": 1, "max_size": 1});
    until("the group exists", async || Ok(api.call("asg.CreateAutoScalingGroup", group.clone()).await?))
        .await;
    let agent = Agent::new(world, region, host).with_volumes().start(0);
    for name in ["saved", "deleted"] {
        let docker =
            json!({"scope": "SCOPE_SHARED", "autoprovision": true, "labels": {"berth.volume": name}});
        let container = json!({"name": "main", "image": "db", "memory": 16, "mount_points": [{"source_volume": name, "container_path": "/data"}]});
        let definition = json!({"family": name, "container_definitions": [container], "volumes": [{"name": name, "docker_volume_configuration": docker}]});
        api.must_call("ecs.RegisterTaskDefinition", definition).await;
        until("a task has created the volume", async || {
            let run = api.call("ecs.RunTask", json!({"task_definition": name})).await?;
            ensure!(run["tasks"].is_array(), "{run}");
            Ok(())
        })
        .await;
    }
    sleep(Duration::from_secs(1)).await;
    agent.exit_all();
    until("the deletion starts", async || {
        Ok(api.call("volume.DeleteVolume", json!({"name": "deleted"})).await?)
    })
    .await;
    let definition =
        json!({"family": "idle", "container_definitions": [{"name": "main", "image": "web", "memory": 16}]});
    let service = json!({"request": {"service_name": "idle", "task_definition": "idle", "desired_count": 0}});
    let content = json!({"compose_project": "shop", "task_definitions": [definition], "services": [service]});
    let release = json!({"project": "shop", "content": content, "options": {}});
    until("the release is accepted", async || Ok(api.call("admin.DeployProject", release.clone()).await?))
        .await;
}

// === impl Cloud ===

#[tonic::async_trait]
impl Backend for Cloud {
    async fn describe(&self) -> Result<Description, Error> {
        Ok(serde_json::from_value(
            json!({"name": "cloud", "shapes": [{"name": "small", "cpu": 1, "memMiB": 1024}]}),
        )
        .unwrap())
    }

    async fn create(&self, request: &Create) -> Result<Machine, Error> {
        let machine = Machine {
            tags: request.tags.clone(),
            ..Machine::new(&request.token, &request.token, State::Running)
        };
        let mut machines = self.0.lock();
        machines.retain(|it| it.token != request.token);
        machines.push(machine.clone());
        Ok(machine)
    }

    async fn list(&self, _cluster: &str) -> Result<Vec<Machine>, Error> {
        Ok(self.0.lock().clone())
    }

    async fn get(&self, id: &str) -> Result<Machine, Error> {
        Ok(self.0.lock().iter().find(|it| it.id == id).cloned().unwrap_or_else(|| Machine::gone(id)))
    }

    async fn delete(&self, _id: Option<&str>, token: &str) -> Result<State, Error> {
        self.0.lock().retain(|it| it.token != token);
        Ok(State::Gone)
    }

    async fn console(&self, _id: Option<&str>, _token: &str) -> Result<String, Error> {
        Ok(String::new())
    }
}
