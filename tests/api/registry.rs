//! The built-in registry, with boto3, the AWS CLI, Docker, skopeo and the OCI conformance suite.

use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::registry::Registry;
use berth_tests::harness::{
    require_aws_clients, require_docker, require_go_program, require_registry, require_skopeo,
};

use crate::clients::Clients;

async fn fleet() -> Fleet {
    Fleet::builder().controllers(1).agents(0).start().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_api_manages_repositories_and_follows_iam() {
    let Some(python) = require_aws_clients() else { return };
    let fleet = fleet().await;
    Clients::new(&python, &fleet).run("registry_api.py").await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_platforms_of_a_pushed_image_decide_where_it_runs() {
    let Some(python) = require_aws_clients() else { return };
    let fleet = Fleet::builder().controllers(1).agents(1).simulated().start().await;
    Clients::new(&python, &fleet).run("registry_platforms.py").await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_oci_conformance_suite_passes() {
    let Some((python, suite)) = require_aws_clients().zip(require_go_program("oci-conformance")) else {
        return;
    };
    let fleet = fleet().await;
    Clients::new(&python, &fleet).with("SUITE", suite.to_str().unwrap()).run("registry_conformance.py").await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn docker_and_skopeo_push_and_pull_over_tls() {
    let Some(python) = require_aws_clients().filter(|_| require_docker() && require_skopeo()) else { return };
    let fleet = Fleet::builder().controllers(1).agents(0).controller_flag("--aws-tls").start().await;
    Clients::over_tls(&python, &fleet).run("registry_tools.py").await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn garbage_collection_races_pushes_and_removes_only_garbage() {
    let Some(python) = require_aws_clients() else { return };
    let flags = "--blob-grace 2s --blob-sweep-every 1s";
    let fleet = Fleet::builder().controllers(1).agents(0).controller_flag(flags).start().await;
    let data = fleet.data_dir(berth_tests::harness::fleet::Member::Controller(0));
    Clients::new(&python, &fleet)
        .with("DATA_DIR", data.to_str().unwrap())
        .run("registry_collection.py")
        .await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_pull_through_cache_outlives_its_upstream_registry() {
    let Some((python, program)) = require_aws_clients().zip(require_registry()) else { return };
    let upstream = Registry::start_private(&program).await.unwrap();
    let (fleet, (user, password)) = (fleet().await, Registry::login());
    let clients =
        Clients::new(&python, &fleet).with("UPSTREAM", upstream.reference("").trim_end_matches('/'));
    clients.with("UPSTREAM_USER", user).with("UPSTREAM_PASSWORD", password).run("registry_cache.py").await;
    fleet.finish().await;
}
