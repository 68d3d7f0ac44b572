//! Tests of input limits: the generated table of limits, their enforcement in every protocol, and data that an earlier
//! Berth version stored without limits.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use berth_proto::ecs::v1 as ecs;
use berth_tests::harness::command::output;
use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::require_aws_clients;
use berth_tests::harness::wait::until;
use prost_reflect::{DescriptorPool, MessageDescriptor};

use crate::clients::Clients;

/// Packages of the schema that do not follow an AWS model. S3's requests are translated by `protocol::s3`.
const NON_AWS_PACKAGES: [&str; 13] = [
    "admin",
    "agent",
    "audit",
    "backup",
    "blob",
    "capacity",
    "host",
    "jobs",
    "peer",
    "s3",
    "scheduler",
    "traffic",
    "volume",
];

/// Returns the AWS operations of the schema, as `PACKAGE.OPERATION`, with their request types.
fn served() -> Vec<(String, MessageDescriptor)> {
    let pool = DescriptorPool::decode(berth_proto::DESCRIPTOR_SET)
        .expect("the descriptor set is encoded at build time");
    let mut served = Vec::new();
    for service in pool.services() {
        let name = service.package_name().strip_prefix("berth.").and_then(|name| name.split('.').next());
        if let Some(package) = name.filter(|package| !NON_AWS_PACKAGES.contains(package)) {
            served.extend(
                service.methods().map(|method| (format!("{package}.{}", method.name()), method.input())),
            );
        }
    }
    served
}

#[tokio::test(flavor = "multi_thread")]
async fn every_request_member_of_botocore_is_used_rejected_or_listed_as_irrelevant() {
    let Some(python) = require_aws_clients() else { return };
    let fields = |request: MessageDescriptor| -> BTreeMap<String, String> {
        request.fields().map(|field| (field.json_name().to_owned(), field.name().to_owned())).collect()
    };
    let schema: BTreeMap<_, _> =
        served().into_iter().map(|(name, request)| (name, fields(request))).collect();
    let fleet = Fleet::builder().controllers(1).agents(0).start().await;
    let file = fleet.scratch("schema.json");
    std::fs::write(&file, serde_json::to_string(&schema).unwrap()).unwrap();
    Clients::new(&python, &fleet).with("SCHEMA", file.to_str().unwrap()).run("members.py").await;
    fleet.finish().await;
}

#[test]
fn the_table_of_lengths_matches_botocore() {
    let Some(python) = require_aws_clients() else { return };
    let served: Vec<_> = served().into_iter().map(|(name, _)| name).collect();
    let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("api/clients/length_table.py");
    output(Command::new(python).arg(program).env("SERVED", served.join(","))).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_requests_are_rejected_in_every_protocol() {
    let Some(python) = require_aws_clients() else { return };
    let fleet = Fleet::builder().controllers(1).agents(0).start().await;
    Clients::new(&python, &fleet).run("limits.py").await;
    let tags = vec![ecs::Tag { key: Some("x".repeat(129)), value: None }];
    let request = ecs::CreateClusterRequest { tags, ..Default::default() };
    let status = fleet.api().clusters.create_cluster(request).await.unwrap_err();
    assert_eq!(status.code(), tonic::Code::InvalidArgument);
    assert!(status.message().contains("'tags.1.member.key'"), "{status}");
    fleet.finish().await;
}

/// The fixture is a data directory written by Berth at commit f66c109. That build crashed on the stored alarm `sum`,
/// whose expression adds 10,000 terms.
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_stores_an_oversized_alarm_starts_and_can_delete_it() {
    let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/oversized-alarm.tar.gz");
    let fleet = Fleet::builder().controllers(1).agents(0).stored_in(&stored).start().await;
    until("the alarm says why it is not evaluated", Duration::from_secs(60), async || {
        let alarms = fleet.berth_json(&["alarm", "list"]).await?.to_string();
        anyhow::ensure!(alarms.contains("19999 characters, and the limit is 2048"), "no reason yet");
        Ok(())
    })
    .await;
    fleet.berth(&["alarm", "delete", "sum"]).await.unwrap();
    assert!(!fleet.berth_json(&["alarm", "list"]).await.unwrap().to_string().contains("sum"));
    fleet.finish().await;
}
