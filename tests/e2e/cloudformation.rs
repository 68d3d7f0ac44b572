//! Tests of a CloudFormation template through the AWS CLI. `aws cloudformation deploy` must lead to a service that
//! responds, and a crash must be explained.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Result, ensure};
use berth_tests::harness::client::read;
use berth_tests::harness::command::output;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::slot::{Slot, acquire_permit};
use berth_tests::harness::wait::until;
use berth_tests::harness::{binary, port, require_aws_clients, require_hosts};
use tokio::process::Command;

use super::demo::lock_task_network;
use super::drivers::berth;
use super::{LATER, SOON};

const TEMPLATE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/cloudformation/web.yaml");

async fn aws(python: &Path, fleet: &Fleet, words: &str) -> Result<String> {
    let mut aws = Command::new(python);
    aws.arg(python.with_file_name("aws")).kill_on_drop(true);
    aws.env("AWS_ACCESS_KEY_ID", &fleet.admin_key().access_key_id)
        .env("AWS_SECRET_ACCESS_KEY", &fleet.admin_key().secret_access_key);
    aws.args([
        "--region",
        "us-east-1",
        "--output",
        "text",
        "--endpoint-url",
        &format!("http://{}", fleet.aws_address()),
    ]);
    let output = aws.args(words.split(' ').map(|word| word.replace("TEMPLATE", TEMPLATE))).output().await?;
    ensure!(output.status.success(), "aws {words}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_template_serves_requests_and_a_crash_fails_its_stack_with_the_reason() {
    let Some(python) = require_aws_clients().filter(|_| require_hosts()) else { return };
    let builder = Fleet::builder().controllers(1).agents(1).on_hosts();
    let fleet = builder.controller_flag("--task-healthy-after 1s").start().await;
    let proxy = fleet.start_proxy_on_host(0).await.unwrap();
    let aws = async |words: &str| aws(&python, &fleet, words).await;

    let crash = "cloudformation create-stack --stack-name crash --template-body file://TEMPLATE --capabilities CAPABILITY_IAM \
        --parameters ParameterKey=Port,ParameterValue=81 ParameterKey=ExitCode,ParameterValue=3";
    aws(crash).await.unwrap();
    let deploy = "cloudformation deploy --stack-name web --template-file TEMPLATE --capabilities CAPABILITY_IAM \
        --parameter-overrides Port=80";
    aws(deploy).await.unwrap();
    let balancer = SocketAddr::new(fleet.address(Member::Agent(0)).parse().unwrap(), 80);
    until("the service responds", SOON, async || {
        let response = read(balancer, "/", &mut None)?;
        ensure!(response.contains("revision=7") && response.contains("TASK_USER=shop"), "{response}");
        Ok(())
    })
    .await;

    aws("cloudformation delete-stack --stack-name web").await.unwrap();
    until("one stack is deleted and the other rolled back", LATER, async || {
        let stacks = fleet.berth(&["stack", "list"]).await?;
        ensure!(stacks.contains("ROLLBACK_COMPLETE") && !stacks.contains("\nweb "), "{stacks}");
        Ok(())
    })
    .await;
    let query = "StackEvents[?ResourceStatus=='CREATE_FAILED'].ResourceStatusReason";
    let reason = aws(&format!("cloudformation describe-stack-events --stack-name crash --query {query}"))
        .await
        .unwrap();
    for words in ["Essential container in task exited", "Container web exited with code 3", "line 2"] {
        assert!(reason.contains(words), "{reason}");
    }
    assert_eq!(fleet.berth(&["load-balancer", "list", "--output", "name"]).await.unwrap().trim(), "");
    drop(proxy);
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stack_with_a_load_balancer_completes_on_a_simulated_dev_cluster() {
    let Some(python) = require_aws_clients() else { return };
    // Dev clusters prefer the same ports.
    let _network = lock_task_network();
    let _turn = acquire_permit().await;
    let slot = Slot::take().unwrap();
    output(&mut berth(&slot, "dev --runtime sim --agents 2 --detach")).unwrap();
    let script = r#"keys=$("$BERTH" env); eval "$keys"
        "$0" -m awscli cloudformation create-stack --endpoint-url "$AWS_ENDPOINT_URL" --stack-name web \
            --template-body "file://$1" --capabilities CAPABILITY_IAM --parameters "ParameterKey=Port,ParameterValue=$2"
        timeout 180 "$BERTH" stack events web --follow >&2"#;
    let mut deploy = std::process::Command::new("sh");
    deploy.args(["-euc", script]).arg(python).args([TEMPLATE, &port::reserve().unwrap().to_string()]);
    deploy.env("BERTH", binary::path("berth").unwrap()).env("AWS_EC2_METADATA_DISABLED", "true");
    let deployed = output(deploy.env("BERTH_HOME", slot.dir().join("home")));
    output(&mut berth(&slot, "dev down")).unwrap();
    deployed.unwrap();
}
