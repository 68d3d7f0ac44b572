//! Deploys the writer with `berth up`, and as a stack.

use anyhow::{Result, ensure};
use berth_tests::harness::wait::try_until;
use serde_json::json;

use super::stage::{HOSTS, PATIENCE, Stage};

const WRITER: &str = include_str!("writer.sh");

pub(super) async fn up(stage: &Stage, name: &str, version: usize) -> Result<()> {
    let script = format!("echo ok >/tmp/ping; httpd -p 8080 -h /tmp\n{WRITER}").replace('\'', "'\\''");
    let flags = "--port 8080 --health-check /ping --volume rows:/data";
    let (image, variables) = (&stage.image, format!("--set DATA={name} --set VERSION={version}"));
    stage
        .run(&format!("berth up {name} --image {image} {flags} {variables} -- sh -c '{script}'"))
        .await
        .map(drop)
}

/// Creates or updates the stack. Without `service`, it has only the task definition.
pub(super) async fn stack(stage: &Stage, name: &str, service: Option<&str>, version: usize) -> Result<()> {
    let volume = format!("{name}_rows");
    let container = json!({
        "Name": "db", "Image": stage.image, "Memory": 64, "Command": ["sh", "-c", WRITER],
        "Environment": [{"Name": "DATA", "Value": name}, {"Name": "VERSION", "Value": version.to_string()}],
        "MountPoints": [{"SourceVolume": volume, "ContainerPath": "/data"}],
    });
    let docker = json!({"Scope": "shared", "Autoprovision": true, "Labels": {"berth.volume": volume}});
    let definition = json!({"ContainerDefinitions": [container], "Volumes": [{"Name": volume, "DockerVolumeConfiguration": docker}]});
    let mut resources = json!({"Definition": {"Type": "AWS::ECS::TaskDefinition", "Properties": definition}});
    if let Some(service) = service {
        let properties =
            json!({"ServiceName": format!("{name}-{service}"), "TaskDefinition": {"Ref": "Definition"}});
        resources["Db"] = json!({"Type": "AWS::ECS::Service", "Properties": properties});
    }
    let variables = stage.run("berth env --url http://127.0.0.1:7402").await?;
    let call = |action: &str, rest: &str| {
        let curl = "curl -sS --fail-with-body --aws-sigv4 aws:amz:us-east-1:cloudformation \
                    --user $AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY http://127.0.0.1:7402/ -d Version=2010-05-15";
        stage
            .site
            .run(HOSTS[0], &format!("{variables}\n{curl} -d Action={action} -d StackName={name} {rest}"))
    };
    let action = if call("DescribeStacks", "").is_ok() { "UpdateStack" } else { "CreateStack" };
    call(
        action,
        &format!("--data-urlencode TemplateBody@- <<'END'\n{}\nEND", json!({"Resources": resources})),
    )?;
    let ended = try_until(PATIENCE, async || {
        let described = call("DescribeStacks", "")?;
        ensure!(!described.contains("_IN_PROGRESS<"), described);
        Ok(described)
    })
    .await?;
    ensure!(ended.contains(">CREATE_COMPLETE<") || ended.contains(">UPDATE_COMPLETE<"), ended);
    Ok(())
}
