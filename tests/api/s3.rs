//! S3, with the AWS CLI, boto3 and OpenTofu.

use std::path::PathBuf;

use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::{require_aws_clients, require_docker, require_tofu};

use crate::clients::Clients;

#[tokio::test(flavor = "multi_thread")]
async fn the_aws_cli_and_boto3_store_objects_that_are_encrypted_on_disk() {
    let Some(python) = require_aws_clients() else { return };
    let fleet = Fleet::builder().controllers(1).agents(0).start().await;
    for program in ["s3_cli.py", "s3_api.py", "s3_access.py"] {
        Clients::new(&python, &fleet).run(program).await;
    }
    assert_eq!(fleet.files_with("confidential"), Vec::<PathBuf>::new(), "an object in plain text");
    fleet.finish().await;
}

/// Over TLS, clients send aws-chunked bodies with checksum trailers.
#[tokio::test(flavor = "multi_thread")]
async fn over_tls_the_aws_cli_copies_and_opentofu_stores_and_locks_its_state() {
    let (Some(python), Some(tofu)) = (require_aws_clients(), require_tofu()) else { return };
    let fleet = Fleet::builder().controllers(1).agents(0).controller_flag("--aws-tls").start().await;
    let clients = Clients::over_tls(&python, &fleet).with("TOFU", &tofu.display().to_string());
    tokio::join!(clients.run("s3_cli.py"), clients.run("s3_tofu.py"));
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tasks_read_environment_files_and_log_router_files_under_their_execution_role() {
    let Some(python) = require_aws_clients() else { return };
    if !require_docker() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(1).start().await;
    Clients::new(&python, &fleet).run("s3_tasks.py").await;
    fleet.finish().await;
}
