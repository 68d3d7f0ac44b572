//! Tests of `dockerOptions` with a real Docker daemon.

use berth_proto::ecs::v1 as ecs;

use crate::host::{Host, shell, task};

fn app(script: &str, options: ecs::DockerOptions) -> ecs::ContainerDefinition {
    ecs::ContainerDefinition { docker_options: Some(options), ..shell("app", script) }
}

#[tokio::test]
async fn docker_options_apply_from_start_to_stop() {
    let Some(mut host) = Host::start("docker_options_apply").await else { return };
    let options = ecs::DockerOptions {
        stop_signal: Some("SIGUSR1".to_owned()),
        pull_policy: Some(ecs::DockerPullPolicy::Never.into()),
        names: Some(ecs::DockerNames { hostname: Some("front".to_owned()), ..Default::default() }),
        health_check: Some(ecs::DockerHealthCheck {
            interval_ms: Some(200),
            retries: Some(500),
            ..Default::default()
        }),
        tmpfs: [("/scratch".to_owned(), String::new())].into(),
        group_add: vec!["4711".to_owned()],
        oom_score_adj: Some(900),
        pids_limit: Some(77),
        ..Default::default()
    };
    let script = "trap 'exit 42' USR1; hostname; id -G | grep -o 4711; cat /proc/self/oom_score_adj; \
                  touch /scratch/ready; sleep 3600 & wait";
    let mut app = app(script, options);
    let command = ["CMD-SHELL", "test -e /scratch/ready"].map(str::to_owned).into();
    app.health_check = Some(ecs::HealthCheck { command, interval: Some(300), ..Default::default() });
    app.stop_timeout = Some(30);
    let id = host.add_task(task(vec![app])).await;
    host.until(&id, |report| report.health_status() == ecs::HealthStatus::Healthy).await;
    host.stop_task(&id).await;
    let container = host.until_status(&id, "STOPPED").await.containers.remove(0);
    assert_eq!(container.exit_code, Some(42));
    assert_eq!(host.logs(&container.runtime_id), "front\n4711\n900");
    assert_eq!(host.inspect(&container.runtime_id, "{{.HostConfig.PidsLimit}}"), "77");
}

#[tokio::test]
async fn docker_options_that_the_image_cannot_meet_fail_the_task() {
    let Some(mut host) = Host::start("docker_options_fail").await else { return };
    let health_check = Some(ecs::DockerHealthCheck { from_image: Some(true), ..Default::default() });
    let unchecked = app("true", ecs::DockerOptions { health_check, ..Default::default() });
    let pull_policy = Some(ecs::DockerPullPolicy::Never.into());
    let mut absent = app("true", ecs::DockerOptions { pull_policy, ..Default::default() });
    absent.image = Some("berth-shell:absent".to_owned());
    for (container, expected) in [(unchecked, "has no HEALTHCHECK"), (absent, "the pull policy is never")] {
        let id = host.add_task(task(vec![container])).await;
        let reason = host.until_status(&id, "STOPPED").await.containers.remove(0).reason;
        assert!(reason.contains(expected), "{reason}");
    }
}
