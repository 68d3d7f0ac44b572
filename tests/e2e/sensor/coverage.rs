//! Which tasks and hosts the sensor covers, and how the gaps show.

use anyhow::{Context as _, Result, ensure};
use berth_proto::ecs::v1 as ecs;
use berth_proto::events::v1 as events;
use berth_proto::logs::v1 as logs;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::monitoring::{RUN_COPY, detector_settings, require_sensor};
use berth_tests::harness::require_runsc;
use berth_tests::harness::site::{Site, System, require_system};
use berth_tests::harness::wait::until;
use serde_json::json;

use super::{IDLE, LATER, expect, run, running, shell};

const LOG_GROUP: &str = "/aws/events/guardduty";

/// Sends GuardDuty's events to a log group.
pub(super) async fn record_events(fleet: &Fleet) -> Result<()> {
    let (mut api, name) = (fleet.api(), Some("guardduty".to_owned()));
    let group =
        logs::CreateLogGroupRequest { log_group_name: Some(LOG_GROUP.to_owned()), ..Default::default() };
    api.logs.create_log_group(group).await?;
    let event_pattern = Some(json!({"source": ["aws.guardduty"]}).to_string());
    let rule = api
        .events
        .put_rule(events::PutRuleRequest { name: name.clone(), event_pattern, ..Default::default() })
        .await?;
    let arn = rule
        .get_ref()
        .rule_arn()
        .replace(":events:", ":logs:")
        .replace("rule/guardduty", &format!("log-group:{LOG_GROUP}"));
    let targets = vec![events::Target { id: name.clone(), arn: Some(arn), ..Default::default() }];
    api.events.put_targets(events::PutTargetsRequest { rule: name, targets, ..Default::default() }).await?;
    Ok(())
}

/// Waits for the recorded events that contain `text`.
pub(super) async fn events_with(fleet: &Fleet, text: &str) -> Vec<String> {
    until(&format!("an event has {text}"), LATER, async || {
        let request =
            logs::FilterLogEventsRequest { log_group_name: Some(LOG_GROUP.to_owned()), ..Default::default() };
        let all = fleet.api().logs.filter_log_events(request).await?.into_inner().events;
        let found: Vec<_> =
            all.iter().map(|event| event.message().to_owned()).filter(|it| it.contains(text)).collect();
        ensure!(!found.is_empty(), "{all:?}");
        Ok(found)
    })
    .await
}

/// Returns the unhealthy resources of the coverage, as JSON.
pub(super) async fn gaps(fleet: &Fleet) -> Result<String> {
    let listed = fleet.post_to_detector("/coverage", json!({})).await?;
    let resources = listed["resources"].as_array().context("a list of resources")?;
    Ok(resources.iter().filter(|it| it["coverageStatus"] == "UNHEALTHY").map(ToString::to_string).collect())
}

async fn expect_gap(fleet: &Fleet, text: &str) {
    until(&format!("the coverage names {text}"), LATER, async || {
        let gaps = gaps(fleet).await?;
        ensure!(gaps.contains(text), "{gaps}");
        Ok(())
    })
    .await;
    events_with(fleet, "GuardDuty Runtime Protection Unhealthy").await;
}

async fn expect_detached(fleet: &Fleet) {
    until("the agent has no BPF program or map", LATER, async || {
        let pid = fleet.pid(Member::Agent(0)).context("the agent runs")?;
        for entry in std::fs::read_dir(format!("/proc/{pid}/fd"))? {
            let file = std::fs::read_link(entry?.path())?;
            ensure!(!file.to_string_lossy().starts_with("anon_inode:bpf"), "{file:?}");
        }
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_feature_and_the_cluster_tag_switch_the_sensor_under_a_running_task() -> Result<()> {
    if !require_sensor() {
        return Ok(());
    }
    let fleet = Fleet::builder().controllers(1).agents(1).start().await;
    fleet.register_script("web", IDLE, json!({})).await?;
    let target = run(&fleet, "web", 0).await;
    fleet.guardduty("POST", "/detector", json!({"enable": true})).await?;
    let rows = [
        ("ENABLED", "DISABLED", None, false),
        ("ENABLED", "ENABLED", None, true),
        ("ENABLED", "ENABLED", Some("false"), false),
        ("ENABLED", "DISABLED", Some("true"), true),
        ("DISABLED", "ENABLED", Some("true"), false),
        ("ENABLED", "ENABLED", Some("true"), true),
    ];
    let mut expected = Vec::new();
    for (row, (feature, management, tag, is_monitored)) in rows.into_iter().enumerate() {
        fleet.post_to_detector("", detector_settings(feature, management)).await?;
        if let Some(tag) = tag {
            let tags =
                vec![ecs::Tag { key: Some("GuardDutyManaged".to_owned()), value: Some(tag.to_owned()) }];
            let resource_arn = fleet.api().cluster().await?.cluster_arn;
            fleet.api().tags.tag_resource(ecs::TagResourceRequest { resource_arn, tags }).await?;
        }
        if is_monitored {
            expected.push(format!("NewBinaryExecuted /tmp/{row} SESSION 1"));
            fleet.wait_for_sensor(0, expected.len()).await;
        } else {
            expect_detached(&fleet).await;
        }
        shell(&fleet, &target.task, &format!("cp /act /tmp/{row}; /tmp/{row} nothing")).await?;
        expect(&fleet, &expected.iter().map(String::as_str).collect::<Vec<_>>()).await;
    }
    fleet.finish().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_that_may_not_load_the_sensor_runs_tasks_and_is_a_gap() -> Result<()> {
    if !require_sensor() {
        return Ok(());
    }
    let mut fleet = Fleet::builder().controllers(1).agents(1).on_hosts().start().await;
    fleet.allow("the runtime sensor has failed");
    let agent = Member::Agent(0);
    fleet.stop(agent).await;
    fleet.daemon_mut(agent).set_prefix(&[
        "setpriv",
        "--bounding-set",
        "-bpf,-perfmon,-sys_admin",
        "--inh-caps",
        "-all",
        "--",
    ]);
    fleet.start(agent).await;
    record_events(&fleet).await?;
    fleet.guardduty("POST", "/detector", detector_settings("ENABLED", "ENABLED")).await?;
    expect_gap(&fleet, "CAP_BPF").await;
    fleet.register_script("job", RUN_COPY, json!({})).await?;
    fleet.berth(&["run", "job"]).await?;
    fleet.finish().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sandboxed_task_is_a_gap_and_gives_no_finding() -> Result<()> {
    if !require_sensor() || require_runsc().is_none() {
        return Ok(());
    }
    let fleet = Fleet::builder().controllers(1).agents(1).on_hosts_with_sandboxes().start().await;
    record_events(&fleet).await?;
    fleet.enable_monitoring().await;
    fleet.berth(&["cluster", "update", "default", "--setting", "berth.isolation=sandbox"]).await?;
    fleet.register_fargate("web").await?;
    let network = ecs::AwsVpcConfiguration { subnets: vec!["subnet-1".to_owned()], ..Default::default() };
    let request = ecs::RunTaskRequest {
        task_definition: Some("web".to_owned()),
        launch_type: Some(ecs::LaunchType::Fargate.into()),
        network_configuration: Some(ecs::NetworkConfiguration { awsvpc_configuration: Some(network) }),
        ..Default::default()
    };
    let started = fleet.api().tasks.run_task(request).await?.into_inner();
    running(&fleet, started.tasks[0].task_arn()).await;
    expect_gap(&fleet, "sandbox").await;
    expect(&fleet, &[]).await;
    fleet.finish().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn containers_are_found_with_hybrid_cgroups_and_with_only_v1_or_v2() -> Result<()> {
    if !require_sensor() {
        return Ok(());
    }
    let mut fleet = Fleet::builder().controllers(1).agents(3).on_hosts().start().await;
    fleet.allow("the container runtime");
    // Each host has its own mounts. On a machine with only cgroup v2, all three stay as they are.
    let changes =
        [(1, "umount /sys/fs/cgroup/unified"), (2, "mount --bind /sys/fs/cgroup/unified /sys/fs/cgroup")];
    let is_hybrid = std::path::Path::new("/sys/fs/cgroup/unified").exists();
    for (agent, change) in changes.into_iter().filter(|_| is_hybrid) {
        fleet.kill_engine(agent);
        fleet.on_host(Member::Agent(agent), &["sh", "-c", change])?;
        fleet.restart_engine(agent).await;
    }
    fleet.enable_monitoring().await;
    fleet.register_script("web", &format!("{RUN_COPY}; {IDLE}"), json!({})).await?;
    for (agent, hierarchies) in [(true, true), (true, false), (false, true)].into_iter().enumerate() {
        let task =
            until("the host takes tasks", LATER, async || fleet.start_task_on("web", agent).await).await;
        let container = running(&fleet, &task).await.container;
        let pid = fleet.engine(agent).docker(&["inspect", "--format", "{{.State.Pid}}", &container])?;
        let groups = fleet
            .on_host(Member::Agent(agent), &["grep", &container, &format!("/proc/{}/cgroup", pid.trim())])?;
        assert!(!is_hybrid || (groups.contains(":pids:"), groups.contains("0::")) == hierarchies, "{groups}");
        expect(&fleet, &[&format!("NewBinaryExecuted /tmp/true ENTRY_POINT {}", agent + 1)]).await;
    }
    fleet.finish().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_installed_agent_finds_containers_of_the_systemd_cgroup_driver() -> Result<()> {
    installed_agent_finds_only_a_copy(json!({"containerd-snapshotter": false})).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_installed_agent_finds_containers_of_a_recent_docker() -> Result<()> {
    installed_agent_finds_only_a_copy(json!({"containerd-snapshotter": true})).await
}

async fn installed_agent_finds_only_a_copy(docker_features: serde_json::Value) -> Result<()> {
    let (true, Some(disk)) = (require_sensor(), require_system(System::Debian13)) else { return Ok(()) };
    let site = Site::boot(&disk, 1).await?;
    let settings = json!({
        "exec-opts": ["native.cgroupdriver=systemd"],
        "features": docker_features,
    });
    site.run(
        "m1",
        &format!(
            "mkdir -p /etc/docker; echo '{settings}' >/etc/docker/daemon.json; systemctl restart docker"
        ),
    )?;
    site.load_images(&["berth-shell:1"])?;
    site.install_all()?;
    site.berth("monitor enable")?;
    until("the sensor runs", LATER, async || {
        site.run("m1", "journalctl --unit berth-agent | grep 'sensor is running'")
    })
    .await;
    site.berth("run --image berth-shell:1 -- true")?;
    let started = site.berth("run --image berth-shell:1 --detach --output name -- sleep 3600")?;
    let exec = |script: &str| site.berth(&format!("exec {} --force -- sh -ec '{script}'", started.trim()));
    until("the task runs", LATER, async || exec("chmod 775 /bin/busybox")).await;
    let groups = exec(&format!("cat /proc/self/cgroup; {RUN_COPY}"))?;
    // With cgroup v2, a container does not see its cgroup's name.
    assert!(groups.contains(".scope") || groups.trim() == "0::/", "{groups}");
    until("only the copy is found", LATER, async || {
        let listed = site.berth("finding list --output json")?;
        ensure!(listed.matches("schemaVersion").count() == 1, "{listed}");
        ensure!(
            ["/tmp/true", "executableSha256", "SESSION"].iter().all(|it| listed.contains(it)),
            "{listed}"
        );
        Ok(())
    })
    .await;
    Ok(())
}
