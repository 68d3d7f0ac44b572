//! Measures how long CloudFormation takes to create stacks of growing size, and a load-balanced Fargate service.

use std::time::Duration;

use anyhow::{Result, ensure};
use berth_proto::cloudformation::v1 as pb;
use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::require_hosts;
use serde_json::{Map, json};
use tokio::time::{Instant, interval};

use super::report;

const POLL: Duration = Duration::from_millis(20);

pub(crate) async fn measure_sizes() {
    let fleet = Fleet::builder().controllers(3).agents(0).start().await;
    for count in [125, 250, 500] {
        // Arrange the resources in ten dependency chains, so that there is both sequential and parallel work.
        let resources = (0..count).map(|number: usize| {
            let before: Vec<_> = number.checked_sub(10).map(|it| format!("R{it}")).into_iter().collect();
            (format!("R{number}"), json!({"Type": "AWS::Logs::LogGroup", "DependsOn": before}))
        });
        let template = json!({"Resources": resources.collect::<Map<_, _>>()}).to_string();
        let time =
            create(&fleet, &format!("size{count}"), template, &[]).await.expect("the stack is created");
        report(&format!("stack of {count} resources"), &format!("{:.2} s", time.as_secs_f64()));
    }
    fleet.finish().await;
}

/// Measures the creation of CDK's load-balanced Fargate pattern and its VPC, with every setting at its default.
pub(crate) async fn measure_pattern() {
    if !require_hosts() {
        return;
    }
    let fleet = Fleet::builder().controllers(3).agents(1).on_hosts().start().await;
    let proxy = fleet.start_proxy_on_host(0).await.expect("start a proxy");
    let template = include_str!("fargate-pattern.yaml").to_owned();
    let time = create(&fleet, "Shop", template, &[]).await.expect("the stack is created");
    report("stack of CDK's load-balanced Fargate pattern", &format!("{:.2} s", time.as_secs_f64()));
    drop(proxy);
    fleet.finish().await;
}

/// Creates a stack, and returns the time from `ExecuteChangeSet` to `CREATE_COMPLETE`.
async fn create(
    fleet: &Fleet,
    name: &str,
    template: String,
    parameters: &[(&str, &str)],
) -> Result<Duration> {
    let mut stacks = fleet.api().stacks;
    let parameters = parameters.iter().map(|(key, value)| pb::Parameter {
        parameter_key: Some((*key).to_owned()),
        parameter_value: Some((*value).to_owned()),
        ..Default::default()
    });
    let request = pb::CreateChangeSetRequest {
        stack_name: Some(name.to_owned()),
        change_set_name: Some("first".to_owned()),
        change_set_type: Some("CREATE".to_owned()),
        template_body: Some(template),
        parameters: parameters.collect(),
        capabilities: vec!["CAPABILITY_IAM".to_owned()],
        ..Default::default()
    };
    let change_set_name = stacks.create_change_set(request).await?.into_inner().id;
    let (began, mut polls) = (Instant::now(), interval(POLL));
    stacks.execute_change_set(pb::ExecuteChangeSetRequest { change_set_name, ..Default::default() }).await?;
    loop {
        let request = pb::DescribeStacksRequest { stack_name: Some(name.to_owned()), next_token: None };
        let stack = stacks.describe_stacks(request).await?.into_inner().stacks.remove(0);
        if stack.stack_status() != "CREATE_IN_PROGRESS" {
            ensure!(stack.stack_status() == "CREATE_COMPLETE", "{}", stack.stack_status_reason());
            return Ok(began.elapsed());
        }
        polls.tick().await;
    }
}
