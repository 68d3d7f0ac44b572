//! A project's files and data folders, on a host that cannot see the project's folder.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use berth_proto::ecs::v1 as ecs;
use berth_proto::iam::v1 as iam;
use berth_tests::harness::command::output;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::wait::until;
use berth_tests::harness::{require_hosts, require_shell_image};
use serde_json::json;

use super::LATER;

const CHECKOUT: &str = r"
mkdir -p a/site/empty a/data && cd a
echo first-4711 >app.conf
echo 'echo ran' >site/run && chmod 750 site/run && chown 70:71 site/run
seq 400000 >site/large && ln -s large site/link
echo seed >data/rows
cat >compose.yaml <<END
name: shop
x-base: &base {image: 'berth-shell:1', command: sleep 3600, stop_signal: SIGKILL, network_mode: none}
services:
  web: {<<: *base, volumes: ['./app.conf:/etc/app.conf', './site:/site:ro']}
  db: {<<: *base, volumes: ['./data:/data']}
END";

#[tokio::test(flavor = "multi_thread")]
async fn files_follow_deployments_and_data_is_seeded_once() -> Result<()> {
    if !require_hosts() || !require_shell_image() {
        return Ok(());
    }
    let fleet = Fleet::builder().controllers(1).agents(1).on_hosts().start().await;
    let laptop = tempfile::tempdir()?;
    let (first, second) = (laptop.path().join("a"), laptop.path().join("b"));
    let locally = |script: &str| output(Command::new("sh").args(["-ec", script]).current_dir(laptop.path()));
    fleet.on_host(Member::Agent(0), &["mount", "-t", "tmpfs", "host", &laptop.path().to_string_lossy()])?;
    locally(CHECKOUT)?;

    let printed = apply(&fleet, &first).await?;
    for line in ["./app.conf: project files", "./site: project files", "./data: data"] {
        ensure!(printed.contains(line), "{printed}");
    }
    let script = "cat /etc/app.conf; cd /site; ./run; stat -c '%a %u %g' run; readlink link; seq 400000 | cmp - link; ls -d empty";
    prints(&fleet, "shop-web", script, "first-4711 ran 750 70 71 large empty").await;
    prints(&fleet, "shop-db", "cat /data/rows; echo written >/data/rows", "seed").await;
    let on_host = fleet.data_dir(Member::Agent(0)).join("task-files");
    ensure!(
        fleet.files_with("first-4711").iter().all(|path| path.starts_with(&on_host)),
        "stored in the clear"
    );

    locally("cp -a a b; rm -r a; touch b/app.conf; chmod g+w b/site/large; echo other >b/data/rows")?;
    let error = apply(&fleet, &second).await.expect_err("the edit would not arrive").to_string();
    ensure!(error.contains("./data has changed since it seeded"), "{error}");
    locally(
        "sed -i \"s|'./data:/data'|{type: bind, source: ./data, target: /data, x-berth: {kind: data}}|\" b/compose.yaml",
    )?;
    let printed = apply(&fleet, &second).await?;
    ensure!(printed.contains("No changes."), "{printed}");
    fleet.berth(&["service", "wait", "shop-web"]).await?;
    locally("echo second >b/app.conf")?;
    let printed = apply(&fleet, &second).await?;
    ensure!(printed.contains("~ service shop-web") && printed.contains("= service shop-db"), "{printed}");
    prints(&fleet, "shop-web", "cat /etc/app.conf", "second").await;

    locally("sed -i 's/db: {/db: {environment: [AGAIN=again], /' b/compose.yaml")?;
    apply(&fleet, &second).await?;
    fleet.berth(&["service", "rollback", "shop-web"]).await?;
    prints(&fleet, "shop-db", "echo $AGAIN; cat /data/rows", "again written").await;
    prints(&fleet, "shop-web", "cat /etc/app.conf", "first-4711").await;

    Box::pin(permissions_of_secrets_apply(&fleet, &second)).await?;

    locally("truncate -s 129M b/site/huge")?;
    let error = apply(&fleet, &second).await.expect_err("the folder is too large").to_string();
    ensure!(error.contains("./site") && error.contains("128 MiB"), "{error}");
    fleet.finish().await;
    Ok(())
}

/// A cluster's deployer can upload files, and an execution role that may not read secrets cannot fetch them.
async fn permissions_of_secrets_apply(fleet: &Fleet, checkout: &Path) -> Result<()> {
    let project = "services: {a: {image: 'berth-shell:1', scale: 0, network_mode: none, volumes: ['./app.conf:/a:ro']}}";
    std::fs::write(checkout.join("team.yaml"), project)?;
    let key = fleet.berth_json(&["key", "create", "--role", "deployer", "--cluster", "default"]).await?;
    let mut command = fleet.berth_command(&["apply", "-f", "team.yaml", "-p", "team"])?;
    command.env("BERTH_ACCESS_KEY_ID", key["accessKey"]["accessKeyId"].as_str().unwrap_or_default());
    command.env("BERTH_SECRET_ACCESS_KEY", key["secretAccessKey"].as_str().unwrap_or_default());
    let applied = command.current_dir(checkout).output().await?;
    ensure!(applied.status.success(), "{applied:?}");

    let (mut api, name) = (fleet.api(), Some("logger".to_owned()));
    let policy = |statement: serde_json::Value| {
        Some(json!({"Version": "2012-10-17", "Statement": [statement]}).to_string())
    };
    let trust = json!({"Effect": "Allow", "Principal": {"Service": "ecs-tasks.amazonaws.com"}, "Action": "sts:AssumeRole"});
    let role = iam::CreateRoleRequest {
        role_name: name.clone(),
        assume_role_policy_document: policy(trust),
        ..Default::default()
    };
    api.roles.create_role(role).await?;
    let policy_document = policy(json!({"Effect": "Allow", "Action": "logs:*", "Resource": "*"}));
    api.roles
        .put_role_policy(iam::PutRolePolicyRequest {
            role_name: name.clone(),
            policy_name: name.clone(),
            policy_document,
        })
        .await?;
    let overrides = Some(ecs::TaskOverride { execution_role_arn: name, ..Default::default() });
    let run =
        ecs::RunTaskRequest { task_definition: Some("team-a".to_owned()), overrides, ..Default::default() };
    let arn = api.tasks.run_task(run).await?.into_inner().tasks[0].task_arn().to_owned();
    until("the task is denied its files", LATER, async || {
        let task = fleet.api().task(&arn).await?;
        ensure!(task.stopped_reason().contains("secretsmanager:GetSecretValue"), "{}", task.stopped_reason());
        Ok(())
    })
    .await;
    Ok(())
}

async fn apply(fleet: &Fleet, checkout: &Path) -> Result<String> {
    let output =
        fleet.berth_output(&["apply", "-f", &checkout.join("compose.yaml").to_string_lossy()]).await?;
    let printed = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(output.status.success(), "{printed}");
    Ok(printed)
}

/// Waits until a script prints these words in the service's only task.
async fn prints(fleet: &Fleet, service: &str, script: &str, expected: &str) {
    until(script, LATER, async || {
        let task = fleet.running(service, 1).await?.remove(0);
        let printed =
            fleet.engine(0).docker(&["exec", task.containers[0].runtime_id(), "sh", "-ec", script])?;
        ensure!(printed.split_whitespace().eq(expected.split(' ')), "{printed}");
        Ok(())
    })
    .await;
}
