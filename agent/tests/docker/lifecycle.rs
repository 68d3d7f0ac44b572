//! Tests of the container lifecycle, from creation to removal.

use berth_agent::runtime::{LogOptions, Runtime as _, label};
use berth_proto::ecs::v1 as ecs;
use futures::StreamExt as _;

use crate::host::{Host, shell, task, traps_sigterm};
use crate::image::run;

#[tokio::test]
async fn a_container_runs_with_the_settings_of_its_definition() {
    let Some(mut host) = Host::start("a_container_runs_with_the_settings_of_its_definition").await else {
        return;
    };
    let mut app = shell("app", "echo $GREETING; pwd; id -u; echo oops >&2; exit 7");
    app.environment =
        vec![ecs::KeyValuePair { name: Some("GREETING".to_owned()), value: Some("hello".to_owned()) }];
    app.working_directory = Some("/tmp".to_owned());
    app.user = Some("65534".to_owned());
    app.cpu = Some(256);
    let id = host.add_task(task(vec![app])).await;
    let stopped = host.until_status(&id, "STOPPED").await;
    let container = &stopped.containers[0];
    assert_eq!(
        (container.exit_code, stopped.stopped_reason.as_str()),
        (Some(7), "Essential container in task exited")
    );
    assert_eq!(host.logs(&container.runtime_id), "hello\n/tmp\n65534");
    let name = format!("/berth-berth-test-1-app-{}", &id[..12]);
    assert_eq!(host.inspect(&container.runtime_id, "{{.Name}}"), name);
    let labels =
        host.inspect(&container.runtime_id, "{{index .Config.Labels \"com.amazonaws.ecs.task-arn\"}}");
    assert_eq!(labels, stopped_arn(&id));
    let limits = host.inspect(&container.runtime_id, "{{.HostConfig.Memory}} {{.HostConfig.CpuShares}}");
    assert_eq!(limits, format!("{} 256", 32 << 20));
    let health = host.inspect(&container.runtime_id, "{{.Config.Healthcheck.Test}}");
    assert_eq!(health, "[NONE]");
    let records: Vec<_> = host.runtime.logs(&container.runtime_id, LogOptions::default()).collect().await;
    let errors: Vec<_> = records.into_iter().flatten().filter(|record| record.is_stderr).collect();
    assert_eq!(errors[0].bytes.as_ref(), b"oops\n");
    assert!(errors[0].at_ns > 0);
}

fn stopped_arn(id: &str) -> String {
    format!("arn:aws:ecs:us-east-1:000000000000:task/default/{id}")
}

#[tokio::test]
async fn a_container_that_ignores_sigterm_is_killed_after_its_stop_timeout() {
    let Some(mut host) = Host::start("a_container_that_ignores_sigterm_is_killed").await else { return };
    let deaf = shell("deaf", "trap '' TERM; while true; do sleep 1; done");
    let id = host.add_task(task(vec![deaf, traps_sigterm("polite", 5)])).await;
    let running = host.until_status(&id, "RUNNING").await;
    host.until_trap_installed(&running.containers[1]).await;
    host.stop_task(&id).await;
    let stopped = host.until_status(&id, "STOPPED").await;
    assert_eq!(stopped.containers[0].exit_code, Some(137));
    assert_eq!(stopped.containers[1].exit_code, Some(5));
    assert_eq!(stopped.containers[0].reason, "", "it was killed, but not for its memory");
}

#[tokio::test]
async fn a_restart_adopts_running_containers_and_reports_missed_exits() {
    let Some(mut host) = Host::start("a_restart_adopts_running_containers_and_reports_missed_exits").await
    else {
        return;
    };
    let stays = host.add_task(task(vec![shell("stays", "sleep 600")])).await;
    let ends = host.add_task(task(vec![traps_sigterm("ends", 9)])).await;
    let before = host.until_status(&stays, "RUNNING").await;
    let ending = host.until_status(&ends, "RUNNING").await;
    host.until_trap_installed(&ending.containers[0]).await;
    let docker_host = host.docker_host.clone();
    let mut host = host
        .restart(|| {
            run(&docker_host, &["stop", &ending.containers[0].runtime_id]);
        })
        .await;
    let after = host.until_status(&stays, "RUNNING").await;
    assert_eq!(after.containers[0].runtime_id, before.containers[0].runtime_id);
    let started = host.inspect(&after.containers[0].runtime_id, "{{.RestartCount}} {{.State.Running}}");
    assert_eq!(started, "0 true");
    let ended = host.until_status(&ends, "STOPPED").await;
    assert_eq!(ended.containers[0].exit_code, Some(9));
}

#[tokio::test]
async fn an_externally_removed_container_is_reported_as_killed() {
    let Some(mut host) = Host::start("an_externally_removed_container_is_reported_as_killed").await else {
        return;
    };
    let id = host.add_task(task(vec![shell("app", "sleep 600")])).await;
    let running = host.until_status(&id, "RUNNING").await;
    run(&host.docker_host, &["rm", "-f", &running.containers[0].runtime_id]).expect("the container exists");
    let stopped = host.until_status(&id, "STOPPED").await;
    assert_eq!(stopped.stopped_reason, "Essential container in task exited");
    assert_eq!(stopped.containers[0].exit_code, Some(137));
}

#[tokio::test]
async fn a_task_volume_is_shared_by_containers_and_removed_with_the_task() {
    let Some(mut host) = Host::start("a_task_volume_is_shared_by_containers_and_removed_with_the_task").await
    else {
        return;
    };
    let point = ecs::MountPoint {
        source_volume: Some("shared".to_owned()),
        container_path: Some("/shared".to_owned()),
        read_only: None,
    };
    let mut writer = shell("writer", "echo written > /shared/file");
    writer.essential = Some(false);
    writer.mount_points = vec![point.clone()];
    let mut reader = shell("reader", "cat /shared/file");
    reader.mount_points = vec![point];
    reader.depends_on = vec![ecs::ContainerDependency {
        container_name: Some("writer".to_owned()),
        condition: Some(ecs::ContainerCondition::Success.into()),
    }];
    let mut wanted = task(vec![reader, writer]);
    let volume = ecs::Volume { name: Some("shared".to_owned()), ..Default::default() };
    wanted.task_definition.as_mut().expect("the task has a definition").volumes = vec![volume];
    let id = host.add_task(wanted).await;
    let stopped = host.until_status(&id, "STOPPED").await;
    assert_eq!(host.logs(&stopped.containers[0].runtime_id), "written");
    for container in &stopped.containers {
        host.runtime.remove(&container.runtime_id).await.expect("the exited container can be removed");
    }
    for (volume, _) in host.runtime.task_volumes().await.expect("Docker responds") {
        host.runtime.remove_volume(&volume).await.expect("the unused volume can be removed");
    }
    let filter = format!("label={}={id}", label::TASK);
    assert_eq!(run(&host.docker_host, &["volume", "ls", "-q", "--filter", &filter]).as_deref(), Some(""));
}

#[tokio::test]
async fn containers_stop_in_reverse_start_order() {
    let Some(mut host) = Host::start("containers_stop_in_the_reverse_of_the_order").await else { return };
    let after = |name: &str| ecs::ContainerDependency {
        container_name: Some(name.to_owned()),
        condition: Some(ecs::ContainerCondition::Start.into()),
    };
    let member = |name: &str, after: Vec<ecs::ContainerDependency>| {
        let script = format!(
            "trap 'sleep 0.3; echo {name} >> /order/file; cat /order/file; exit 0' TERM; \
             echo polite; while true; do sleep 0.1; done"
        );
        let mut container = shell(name, &script);
        container.stop_timeout = Some(10);
        container.depends_on = after;
        container.mount_points = vec![ecs::MountPoint {
            source_volume: Some("order".to_owned()),
            container_path: Some("/order".to_owned()),
            read_only: None,
        }];
        container
    };
    let front = member("front", vec![after("middle")]);
    let middle = member("middle", vec![after("back")]);
    let mut wanted = task(vec![front, middle, member("back", Vec::new())]);
    let volume = ecs::Volume { name: Some("order".to_owned()), ..Default::default() };
    wanted.task_definition.as_mut().expect("the task has a definition").volumes = vec![volume];
    let id = host.add_task(wanted).await;
    for container in host.until_status(&id, "RUNNING").await.containers {
        host.until_trap_installed(&container).await;
    }
    host.stop_task(&id).await;
    let stopped = host.until_status(&id, "STOPPED").await;
    let codes: Vec<_> = stopped.containers.iter().map(|container| container.exit_code).collect();
    assert_eq!(codes, [Some(0); 3], "every one of them heard SIGTERM");
    let last = stopped
        .containers
        .iter()
        .find(|container| container.name == "back")
        .expect("the task has a container named back");
    assert_eq!(host.logs(&last.runtime_id), "polite\nfront\nmiddle\nback");
}
