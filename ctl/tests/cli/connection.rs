//! Tests how the CLI chooses a controller and credentials, and which errors it prints when a call fails.

use std::sync::atomic::AtomicUsize;

use berth_proto::ecs::v1::Cluster;
use tonic::Code;

use crate::{CliOutput, Fixture, Script, run_in};

fn clusters() -> Vec<Cluster> {
    ["default", "prod"]
        .map(|name| Cluster {
            cluster_name: Some(name.to_owned()),
            cluster_arn: Some(format!("arn:aws:ecs:us-east-1:000000000000:cluster/{name}")),
            status: Some("ACTIVE".to_owned()),
            registered_container_instances_count: Some(3),
            active_services_count: Some(2),
            running_tasks_count: Some(7),
            pending_tasks_count: Some(0),
            ..Cluster::default()
        })
        .to_vec()
}

#[tokio::test]
async fn init_creates_working_credentials_and_is_idempotent() {
    let stage = Fixture::new(Script { clusters: clusters(), ..Script::default() }).await;
    let before = std::fs::read(stage.home.path().join("admin.json")).expect("init wrote admin.json");
    let again = stage.berth("init").await;
    assert_eq!(again.code, 0);
    assert!(again.stdout.starts_with("Reused the keys of cluster "), "{}", again.stdout);
    assert_eq!(std::fs::read(stage.home.path().join("admin.json")).expect("admin.json still exists"), before);
    let listed = stage.berth("cluster list").await;
    let expected = "\
NAME     STATUS  INSTANCES  SERVICES  RUNNING  PENDING
default  ACTIVE  3          2         7        0
prod     ACTIVE  3          2         7        0
";
    assert_eq!((listed.code, listed.stdout.as_str()), (0, expected), "{}", listed.stderr);
}

#[tokio::test]
async fn an_unreachable_endpoint_exits_with_3_and_prints_a_hint() {
    let home = tempfile::tempdir().expect("a temporary directory is created");
    let ran = run_in(home.path(), "--endpoints 127.0.0.1:1 cluster list").await;
    assert_eq!(ran.code, 3);
    assert!(
        ran.stderr.starts_with("error: cannot reach any controller at 127.0.0.1:1: connection refused\n"),
        "{}",
        ran.stderr
    );
    assert!(ran.stderr.contains("hint: is it running? try `berth dev`"), "{}", ran.stderr);
    let ran = run_in(home.path(), "cluster list").await;
    assert_eq!(ran.code, 2);
    assert!(
        ran.stderr.starts_with("error: no cluster is configured yet\nhint: `berth dev`"),
        "{}",
        ran.stderr
    );
}

#[tokio::test]
async fn the_next_controller_is_tried_when_one_is_unreachable() {
    let stage = Fixture::new(Script { clusters: clusters(), ..Script::default() }).await;
    let ran = stage.berth(&format!("--endpoints 127.0.0.1:1,{} cluster list -o name", stage.address)).await;
    assert_eq!((ran.code, ran.stdout.as_str()), (0, "default\nprod\n"), "{}", ran.stderr);
}

#[tokio::test]
async fn a_read_is_retried_during_an_election() {
    let script = Script { clusters: clusters(), unavailable: AtomicUsize::new(3), ..Script::default() };
    let ran = Fixture::new(script).await.berth("cluster list -o name").await;
    assert_eq!((ran.code, ran.stdout.as_str()), (0, "default\nprod\n"), "{}", ran.stderr);
}

#[tokio::test]
async fn a_write_with_an_unknown_outcome_is_retried_only_if_it_is_idempotent() {
    let stage = Fixture::new(Script { unknown: 2, ..Script::default() }).await;
    let ran = stage.berth("cluster create prod -o name").await;
    assert_eq!((ran.code, ran.stdout.as_str()), (0, "prod\n"), "{}", ran.stderr);

    let stage = Fixture::new(Script { unknown: 1, ..Script::default() }).await;
    let ran = stage.berth("service update web --force-new-deployment").await;
    assert_eq!(ran.code, 4, "{}", ran.stderr);
}

#[tokio::test]
async fn an_outcome_that_stays_unknown_exits_with_4() {
    let stage = Fixture::new(Script { unknown: usize::MAX, ..Script::default() }).await;
    let ran = stage.berth("cluster create prod").await;
    assert_eq!(ran.code, 4, "{}", ran.stderr);
    assert!(ran.stderr.contains("hint: the request may have taken effect"), "{}", ran.stderr);
}

#[tokio::test]
async fn a_wrong_key_exits_with_3() {
    let stage = Fixture::new(Script::default()).await;
    let ran = crate::berth(stage.home.path())
        .args(["cluster", "list"])
        .env("BERTH_ACCESS_KEY_ID", "BKA")
        .env("BERTH_SECRET_ACCESS_KEY", "wrong")
        .output()
        .await
        .expect("the binary runs");
    let ran = CliOutput::from(ran);
    assert_eq!(ran.code, 3, "{}", ran.stderr);
    assert!(ran.stderr.contains("(UnrecognizedClientException)\nhint: "), "{}", ran.stderr);
}

#[tokio::test]
async fn a_certificate_from_another_ca_exits_with_3() {
    let stage = Fixture::new(Script::default()).await;
    let other = tempfile::tempdir().expect("a temporary directory is created");
    let made = run_in(other.path(), &format!("init --endpoint {}", stage.address)).await;
    assert_eq!(made.code, 0, "{}", made.stderr);
    let ran = run_in(other.path(), "cluster list").await;
    assert_eq!(ran.code, 3, "{}", ran.stderr);
    assert!(ran.stderr.contains("not signed by this profile's CA"), "{}", ran.stderr);
}

#[tokio::test]
async fn a_rejected_request_exits_with_1_and_prints_the_exception_and_a_hint() {
    let rejection = Some((Code::NotFound, "ClusterNotFoundException", "Cluster not found."));
    let ran = Fixture::new(Script { rejection, ..Script::default() }).await.berth("service delete web").await;
    assert_eq!(ran.code, 1);
    assert!(
        ran.stderr
            .starts_with("Using profile default, cluster default.\nerror: Cluster not found. (ClusterNotFoundException)\nhint: `berth cluster list`")
    );
    assert_eq!(ran.stdout, "");
}

#[tokio::test]
async fn describe_prints_existing_clusters_and_exits_with_1_for_missing_ones() {
    let stage = Fixture::new(Script { clusters: clusters(), ..Script::default() }).await;
    let ran = stage.berth("cluster describe prod staging -o name").await;
    assert_eq!((ran.code, ran.stdout.as_str()), (1, "prod\n"));
    assert_eq!(
        ran.stderr,
        "error: there is no cluster `staging`\nhint: `berth cluster list` shows all clusters\n"
    );
}

#[tokio::test]
async fn profiles_can_be_created_selected_and_removed() {
    let stage = Fixture::new(Script { clusters: clusters(), ..Script::default() }).await;
    let made = stage.berth("profile set far --endpoint 127.0.0.1:1 --use").await;
    assert_eq!(made.code, 0, "{}", made.stderr);
    assert_eq!(stage.berth("cluster list").await.code, 3);
    assert_eq!(stage.berth("--profile default cluster list").await.code, 0);
    assert_eq!(stage.berth("profile use default").await.code, 0);
    assert_eq!(stage.berth("cluster list").await.code, 0);
    assert_eq!(stage.berth("profile rm far").await.code, 0);
    let listed = stage.berth("profile list -o name").await;
    assert_eq!(listed.stdout, "default\n");
    let unknown = stage.berth("profile use far").await;
    assert_eq!((unknown.code, unknown.stdout.as_str()), (2, ""));
}
