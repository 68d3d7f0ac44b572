//! Tests that a panic or a hang in a background job affects only the one resource that the job was working on.

use std::collections::BTreeSet;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::ensure;
use berth_process::reconcile::TIMEOUT;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::api::{Api, items};
use crate::external::HEALTHY;
use crate::trace;
use crate::workload::resources;
use crate::world::{SECOND_REGION, World, scenario, until};

mod infrastructure;

/// The jobs that run once for the whole installation, rather than once per resource.
const GLOBAL_JOBS: [&str; 7] =
    ["conditions", "heartbeat", "start-checks", "metrics", "remote-write", "key-rotation", "blob-sweep"];

/// The per-region background jobs for which [`create_work`] creates something to process.
const JOBS: [&str; 7] =
    ["hook", "alarm-action", "private-certificate", "stack", "image-expiry", "event-router", "delivery"];

/// The fault that this run injects. A static is safe, because each run has its own process.
static FAULT: OnceLock<Fault> = OnceLock::new();
static IS_REPAIRED: AtomicBool = AtomicBool::new(false);

/// The background jobs that have started a run without an injected fault, each with whether the run was for one of the
/// resources that the test injects faults into.
static STARTED: Mutex<BTreeSet<(&str, bool)>> = Mutex::new(BTreeSet::new());

#[derive(Clone, Copy)]
enum Fault {
    Panic,
    Hang,
}

/// Injects the fault into job runs for the second region, and into the runs of jobs that cover all regions at once.
pub(crate) fn before_round(job: &'static str, key: String) -> BoxFuture<'static, ()> {
    let is_target =
        key.starts_with(SECOND_REGION) || key == infrastructure::FAULTY_DRIVER || GLOBAL_JOBS.contains(&job);
    // Never let the blob garbage collection job run normally, because it would contact an S3 bucket outside the
    // simulated network.
    let is_repaired = IS_REPAIRED.load(Ordering::Relaxed) && job != "blob-sweep";
    let fault = FAULT.get().copied().filter(|_| is_target && !is_repaired);
    if fault.is_none() {
        STARTED.lock().insert((job, is_target));
    }
    Box::pin(async move {
        match fault {
            None => {}
            // Unlike `panic!`, `resume_unwind` does not call the panic hook, which would fail the run.
            Some(Fault::Panic) => std::panic::resume_unwind(Box::new("planted")),
            Some(Fault::Hang) => std::future::pending().await,
        }
    })
}

fn inject(fault: Fault) {
    trace::allow_error("quarantined");
    FAULT.get_or_init(|| fault);
}

#[test]
fn a_panic_in_a_job_quarantines_one_key() {
    scenario(1, async |world| check(&world, Fault::Panic, Duration::ZERO, "planted").await);
}

#[test]
fn a_hang_in_a_job_quarantines_one_key() {
    scenario(1, async |world| {
        check(&world, Fault::Hang, TIMEOUT, "the round made no progress for 300s").await
    });
}

async fn check(world: &World, fault: Fault, delay: Duration, error: &str) {
    inject(fault);
    let (home, second) = (world.api(), world.api().in_region(SECOND_REGION));
    Box::pin(create_work(&second, "second")).await;
    Box::pin(create_work(&home, "home")).await;
    Box::pin(await_work(world, &home, "home")).await;
    sleep(delay).await;
    until("each job has quarantined its faulty key", async || {
        let found = quarantined(&home).await;
        let mut expected = Vec::from_iter(
            JOBS.iter()
                .chain(&["conditions", "metrics", "start-checks"])
                .map(|job| (json!(job), json!(error))),
        );
        expected.sort_by_key(|(job, _)| job.to_string());
        ensure!(found == expected, "{found:?}");
        Ok(())
    })
    .await;
    IS_REPAIRED.store(true, Ordering::Relaxed);
    sleep(delay).await;
    Box::pin(await_work(world, &second, "second")).await;
    until("no key is quarantined", async || {
        let found = quarantined(&home).await;
        ensure!(found.is_empty(), "{found:?}");
        Ok(())
    })
    .await;
}

/// Returns the job name and the error for each resource that is quarantined after a panic or hang, sorted by job.
async fn quarantined(api: &Api) -> Vec<(Value, Value)> {
    let (listed, mut found) = (api.must_call("admin.ListReconcilers", json!({})).await, Vec::new());
    for job in items(&listed["reconcilers"]) {
        let errors = job["quarantined_keys"].as_object().into_iter().flat_map(|keys| keys.values());
        found.extend(errors.map(|error| (job["name"].clone(), error.clone())));
    }
    found.sort_by_key(|(job, _)| job.to_string());
    found
}

async fn create_work(api: &Api, name: &str) {
    let url = |path: &str| format!("{HEALTHY}/{name}/{path}");
    api.must_call("ecs.CreateCluster", json!({"cluster_name": "default"})).await;
    resources::definition(api, "web", "web").await;
    let hook = json!({"hook_target_arn": url("hook"), "lifecycle_stages": ["DEPLOYMENT_LIFECYCLE_HOOK_STAGE_PRE_SCALE_UP"]});
    let service = json!({
        "service_name": "web", "task_definition": "web", "desired_count": 1, "deployment_configuration": {"lifecycle_hooks": [hook]},
    });
    api.must_call("ecs.CreateService", service).await;
    let alarm = json!({
        "alarm_name": "alarm", "namespace": "Shop", "metric_name": "Errors", "statistic": "Sum", "period": 60, "evaluation_periods": 1,
        "threshold": 1, "comparison_operator": "GreaterThanThreshold", "treat_missing_data": "breaching", "alarm_actions": [url("alarm")],
    });
    api.must_call("cloudwatch.PutMetricAlarm", alarm).await;
    api.must_call("acm.RequestCertificate", json!({"domain_name": "shop.example"})).await;
    api.must_call(
        "cloudformation.CreateStack",
        json!({"stack_name": "stack", "template_body": resources::TEMPLATE}),
    )
    .await;
    api.must_call("ecr.CreateRepository", json!({"repository_name": "web"})).await;
    let topic = api.must_call("sns.CreateTopic", json!({"name": "news"})).await["topic_arn"].take();
    api.must_call("sns.Subscribe", json!({"topic_arn": topic, "protocol": "http", "endpoint": url("sns")}))
        .await;
    api.must_call("events.PutRule", json!({"name": "shop", "event_pattern": r#"{"source": ["shop"]}"#}))
        .await;
    api.must_call("events.PutTargets", json!({"rule": "shop", "targets": [{"id": "topic", "arn": topic}]}))
        .await;
    api.must_call(
        "events.PutEvents",
        json!({"entries": [{"source": "shop", "detail_type": "order", "detail": "{}"}]}),
    )
    .await;
}

async fn await_work(world: &World, api: &Api, name: &str) {
    until("the jobs have done their work", async || {
        for path in ["hook", "alarm", "sns"] {
            ensure!(
                !world.external().accepted(&format!("{HEALTHY}/{name}/{path}"), "").is_empty(),
                "no {path}"
            );
        }
        let stacks = api.must_call("cloudformation.DescribeStacks", json!({"stack_name": "stack"})).await;
        ensure!(stacks["stacks"][0]["stack_status"] == "CREATE_COMPLETE", "{stacks}");
        let certificates = api.must_call("acm.ListCertificates", json!({})).await;
        ensure!(certificates.to_string().contains("ISSUED"), "{certificates}");
        Ok(())
    })
    .await;
}
