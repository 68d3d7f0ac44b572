//! Tests with Terraform.

use std::time::Duration;

use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::{binary, require_aws_clients, require_aws_provider, require_hosts, require_tofu};

use super::clients::Clients;

/// The deadline is long because the AWS provider sleeps for minutes in total, and needs seconds of CPU time each time
/// it starts.
const DEADLINE: Duration = Duration::from_secs(900);

#[tokio::test(flavor = "multi_thread")]
async fn a_stack_written_for_aws_is_applied_serves_requests_and_is_destroyed() {
    let (Some(python), Some(tofu), Some(provider)) =
        (require_aws_clients(), require_tofu(), require_aws_provider())
    else {
        return;
    };
    if !require_hosts() {
        return;
    }
    let fleet = Fleet::builder()
        .controllers(1)
        .agents(2)
        .on_hosts()
        .limit(DEADLINE)
        .controller_flag("--task-healthy-after 1s")
        .start()
        .await;
    let proxy = fleet.start_proxy_on_host(0).await.unwrap();
    let environment = fleet.berth_json(&["env"]).await.unwrap();
    let mut clients = Clients::new(&python, &fleet)
        .with("TOFU", &tofu.display().to_string())
        .with("BERTH", &binary::path("berth").unwrap().display().to_string())
        .with("BERTH_AWS_PROVIDER", &provider.display().to_string())
        .with("PROXY_HOST", &fleet.address(Member::Agent(0)))
        .with("STACK", "stack-fargate");
    for name in ["AWS_ENDPOINT_URL", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_REGION"] {
        clients = clients.with(name, environment[name].as_str().unwrap());
    }
    clients.run_within("terraform.py", DEADLINE).await;
    drop(proxy);
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn documents_read_back_unchanged_and_other_services_fail_at_once() {
    super::run("read_back.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tuning_settings_are_stored_and_the_check_agrees_with_the_api() {
    let Some(python) = require_aws_clients() else { return };
    let fleet = Fleet::builder().controllers(1).agents(0).test_driver().start().await;
    let berth = binary::path("berth").unwrap().display().to_string();
    for program in ["tuning.py", "check_agrees.py"] {
        Clients::new(&python, &fleet)
            .with("BERTH", &berth)
            .with("BERTH_ENDPOINTS", fleet.controller_address(0))
            .with("BERTH_HOME", &fleet.scratch("identity").display().to_string())
            .run(program)
            .await;
    }
    fleet.finish().await;
}
