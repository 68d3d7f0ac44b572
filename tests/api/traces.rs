//! Traces, as an OpenTelemetry collector receives them from the CLI, the controllers and the agents.

use std::process::Output;
use std::time::Duration;

use anyhow::Context as _;
use berth_tests::harness::collector::{Collector, KEY, Span};
use berth_tests::harness::fleet::{Builder, Fleet, Member};
use berth_tests::harness::wait::until;
use berth_tests::harness::{binary, port};
use serde_json::json;
use tokio::process::Command;

const DEADLINE: Duration = Duration::from_secs(60);
/// The span of the pipeline that runs the CLI.
const PIPELINE: u64 = 0xb7ad_6b71_6920_3331;
const COMPOSE: &str = "
services:
  web:
    image: sim/healthy-after:200ms
    healthcheck: {test: [CMD, 'true']}
";

fn variables(collector: &Collector) -> [(&'static str, String); 4] {
    [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", collector.url()),
        ("OTEL_EXPORTER_OTLP_HEADERS", format!("api-key={}", KEY.replace(' ', "%20"))),
        ("OTEL_RESOURCE_ATTRIBUTES", "deployment.environment.name=test".to_owned()),
        ("OTEL_BSP_SCHEDULE_DELAY", "50".to_owned()),
    ]
}

fn traced_fleet(collector: &Collector) -> Builder {
    let builder = Fleet::builder().simulated().controller_flag("--task-healthy-after 1s");
    variables(collector)
        .iter()
        .fold(builder.agent_flag("--host-name worker"), |it, (name, value)| it.variable(name, value))
}

/// Returns a command of the CLI that continues the trace with this number.
fn berth(fleet: &Fleet, trace: u128, line: &str) -> Command {
    let mut command = fleet.berth_command(&Vec::from_iter(line.split(' '))).expect("the CLI is built");
    command.current_dir(fleet.scratch("")).env("TRACEPARENT", format!("00-{trace:032x}-{PIPELINE:x}-01"));
    command
}

async fn succeeds(command: &mut Command) {
    let Output { status, stderr, .. } = command.output().await.expect("the CLI starts");
    assert!(status.success(), "{command:?}: {}", String::from_utf8_lossy(&stderr));
}

/// Waits for a span whose name and whose ancestors' names end with `path`, such as `launch task > pull image`.
async fn find(collector: &Collector, trace: u128, path: &str, has_failed: bool) -> Span {
    until(path, DEADLINE, async || {
        let spans = Vec::from_iter(collector.spans().into_iter().filter(|it| it.trace == trace));
        let found =
            spans.iter().find(|it| it.path(&spans).ends_with(path) && it.error.is_some() == has_failed);
        let all = || Vec::from_iter(spans.iter().map(|it| (it.path(&spans), &it.error)));
        found.cloned().with_context(|| format!("trace {trace} has {:#?}", all()))
    })
    .await
}

fn write_definition(fleet: &Fleet, family: &str, image: &str) {
    let container = json!({"name": "app", "image": image, "memory": 64});
    let definition = json!({"family": family, "containerDefinitions": [container]});
    std::fs::write(fleet.scratch(&format!("{family}.json")), definition.to_string())
        .expect("the folder exists");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_trace_leads_from_the_command_to_the_healthy_task_across_a_change_of_leader() {
    let collector = Collector::start().unwrap();
    let mut fleet = traced_fleet(&collector).agents(0).spare_agents(1).start().await;
    fleet.allow_disturbance();
    let leader = fleet.leader().await;
    let old_leader = fleet.controller_address(leader).to_owned();
    let follower = fleet.controller_address((leader + 1) % 3).to_owned();
    std::fs::write(fleet.scratch("compose.yaml"), COMPOSE).unwrap();
    let mut up = berth(&fleet, 1, "compose -p shop up --detach --wait");
    up.envs(variables(&collector)).env("BERTH_ENDPOINTS", &follower);

    // There is no host, so the first leader leaves the deployment to the second.
    let (refusal, ()) = tokio::join!(
        async {
            let refusal = find(&collector, 1, "DeployProject > place task", true).await;
            fleet.kill(Member::Controller(leader));
            fleet.join(0).await;
            refusal
        },
        succeeds(&mut up)
    );

    let step = async |path: &str| find(&collector, 1, &format!("berth compose up{path}"), false).await;
    let controller = |span: &Span| span.resource["service.instance.id"].clone();
    assert_eq!(step("").await.parent, Some(PIPELINE));
    assert_eq!(controller(&step(" > DeployProject > forward to leader").await), follower);
    assert_eq!(controller(&step(" > DeployProject > raft commit").await), old_leader);
    assert_eq!(controller(&refusal), old_leader);
    let wait = step(" > DeployProject > wait for room").await;
    let place = step(" > DeployProject > place task").await;
    assert_ne!(controller(&wait), old_leader);
    assert!(wait.start < refusal.end && refusal.end < wait.end && wait.end <= place.start, "{wait:?}");
    assert_eq!(place.attributes["placed_on"], "worker");
    for name in ["pull image", "create container", "start container", "wait for health"] {
        let span = step(&format!(" > DeployProject > launch task > {name}")).await;
        assert_eq!(span.attributes["task"], place.attributes["task"]);
        assert_eq!([&span.resource["service.name"], &span.resource["host.name"]], ["berth-agent", "worker"]);
    }
    for name in ["deploy service", "release"] {
        let span = step(&format!(" > DeployProject > {name}")).await;
        assert!(span.start <= wait.start && place.end <= span.end, "{span:?}");
    }

    // A replacement has a trace of its own, and the stop of the first task is not part of the deployment either.
    fleet.berth(&["task", "stop", &place.attributes["task"]]).await.unwrap();
    let replacement = until("the replacement is launched", DEADLINE, async || {
        let is_later =
            |it: &Span| it.name == "launch task" && it.attributes["task"] != place.attributes["task"];
        collector.spans().into_iter().find(is_later).context("no second launch")
    })
    .await;
    assert_eq!(replacement.parent, None);
    find(&collector, replacement.trace, "launch task > start container", false).await;
    fleet.finish().await;

    let spans = collector.spans();
    assert!(spans.iter().all(|it| it.trace != 1 || it.name != "stop container"));
    for span in spans {
        assert!(!span.resource["host.name"].is_empty(), "{span:?}");
        assert_eq!(span.resource["deployment.environment.name"], "test");
        // Only this test's calls and the tasks have started traces, and nothing that runs by itself.
        let service = span.attributes.get("rpc.service").map_or("", String::as_str);
        let is_expected = service.starts_with("berth.ecs.")
            || service.starts_with("berth.admin.")
            || ["launch task", "stop container"].contains(&span.name.as_str());
        assert!(is_expected || span.parent.is_some(), "{span:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_way_to_deploy_reaches_its_containers_and_failures_carry_their_reasons() {
    let collector = Collector::start().unwrap();
    let fleet = traced_fleet(&collector).controllers(1).agents(1).start().await;
    // This CLI has no collector, and only passes TRACEPARENT on.
    let run = async |trace: u128, line: &str| succeeds(&mut berth(&fleet, trace, line)).await;
    let started = async |trace: u128, call: &str| {
        find(&collector, trace, &format!("{call} > launch task > start container"), false).await
    };
    for (family, image) in
        [("web", "web"), ("broken", "sim/start-fail"), ("crashing", "sim/crash-after:200ms")]
    {
        write_definition(&fleet, family, image);
        run(100, &format!("task-definition register --file {family}.json")).await;
    }

    let mut tasks = Vec::new();
    for (trace, line, call) in [
        (1, "service create web -t web -n 1", "CreateService"),
        (2, "service update web --force-new-deployment", "UpdateService"),
        (3, "service scale web 2", "UpdateService"),
    ] {
        run(trace, line).await;
        tasks.push(started(trace, call).await.attributes["task"].clone());
        find(&collector, trace, &format!("{call} > deploy service"), false).await;
    }
    tasks.dedup();
    assert_eq!(tasks.len(), 3, "each change has its own task");

    run(4, "up site --image site --detach").await;
    started(4, "DeployProject").await;

    // A Copilot workspace is a release of stacks, so the trace passes through two jobs.
    for (file, text) in [
        (".workspace", "application: shop"),
        ("environments/test/manifest.yml", "name: test"),
        ("api/manifest.yml", "name: api\ntype: Backend Service\nimage: {location: 'api:1'}"),
    ] {
        let path = fleet.scratch("copilot").join(file);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
    run(5, "apply").await;
    started(5, "DeployProject > CreateStack > CreateService").await;

    run(100, &format!("instance drain {}", fleet.instance(0))).await;
    run(6, "task run broken --queue").await;
    run(100, &format!("instance activate {}", fleet.instance(0))).await;
    find(&collector, 6, "RunTask > wait for room", false).await;
    find(&collector, 6, "RunTask > place task", false).await;
    for path in ["RunTask > launch task", "RunTask > launch task > start container"] {
        let error = find(&collector, 6, path, true).await.error.unwrap();
        assert!(error.contains("CannotStartContainerError"), "{error}");
    }

    run(7, "task run crashing").await;
    find(&collector, 7, "RunTask > place task", false).await;
    let error = find(&collector, 7, "launch task > run task", true).await.error.unwrap();
    assert!(error.ends_with("app exited with 1"), "{error}");

    let mut missing = berth(&fleet, 8, "service scale missing 1");
    assert!(!missing.envs(variables(&collector)).output().await.unwrap().status.success());
    find(&collector, 8, "berth service scale", true).await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cli_obeys_the_variables_and_outlasts_a_broken_collector() {
    let (collector, home) = (Collector::start().unwrap(), tempfile::tempdir().unwrap());
    let run = async |name: &str, value: &str| {
        let mut command = Command::new(binary::path("berth").unwrap());
        command.args(["profile", "list"]).env_clear().env("BERTH_HOME", home.path());
        let output = command.envs(variables(&collector)).env(name, value).output().await.unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    run("OTEL_TRACES_SAMPLER", "always_off").await;
    run("OTEL_SDK_DISABLED", "true").await;
    run("OTEL_TRACES_EXPORTER", "none").await;
    run("TRACEPARENT", &format!("00-{:032x}-{PIPELINE:x}-00", 1)).await;

    // It accepts connections, and never responds.
    let frozen = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    for (endpoint, cause) in [
        (format!("http://{}", frozen.local_addr().unwrap()), "no response within 1s"),
        (format!("http://127.0.0.1:{}", port::reserve().unwrap()), "refused"),
        ("http://not a URL".to_owned(), "invalid uri"),
    ] {
        let stderr = run("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", &endpoint).await;
        assert!(stderr.contains(&format!("warning: cannot send spans to {endpoint}")), "{stderr}");
        assert!(stderr.contains(cause), "{stderr}");
    }

    run("OTEL_SERVICE_NAME", "pipeline").await;
    let spans = collector.spans();
    let received = Vec::from_iter(spans.iter().map(|it| [&it.resource["service.name"], &it.name]));
    assert_eq!(received, [["pipeline", "berth profile list"]]);
}
