//! Tests that the keys in `controller.json` are rotated without a failed request, and that an operator-supplied TLS
//! certificate is reloaded.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use berth_process::clock::Clock;
use berth_process::identity::{AccessKey, ClusterIdentity};
use berth_process::net::{Connector, WebConnector};
use berth_process::tls::CertificateAuthority;
use berth_process::token::Signer;
use berth_proto::ecs::v1::NetworkMode;
use berth_proto::sts::v1::GetCallerIdentityRequest;
use berth_proto::sts::v1::security_tokens_client::SecurityTokensClient;
use berth_tests::harness::client::Client;
use berth_tests::harness::command::output;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::wait::until;
use berth_tests::harness::{require_aws_clients, require_hosts};
use tonic::Code;

use crate::{LATER, SOON, deploy};

fn identity(fleet: &Fleet) -> ClusterIdentity {
    ClusterIdentity::load(&fleet.scratch("identity").join("controller.json"))
        .expect("the CLI wrote controller.json")
}

async fn status(fleet: &Fleet) -> String {
    fleet
        .berth(&["rotate", "status", "--output", "name"])
        .await
        .expect("the request succeeds")
        .trim()
        .to_owned()
}

pub(crate) async fn prepare_and_start(fleet: &mut Fleet, keys: &[&str]) {
    fleet.berth(&[&["rotate", "prepare"], keys].concat()).await.expect("the request succeeds");
    let early =
        fleet.berth(&["rotate", "start"]).await.expect_err("the rotation cannot start yet").to_string();
    assert!(early.contains("do not have the new keys"), "{early}");
    fleet.restart_controllers().await;
    assert_eq!(status(fleet).await, "PREPARED");
    until("the rotation starts", SOON, async || fleet.berth(&["rotate", "start"]).await).await;
}

pub(crate) async fn finish(fleet: &mut Fleet) {
    until("nothing needs the old keys", SOON, async || {
        fleet.berth(&["rotate", "finish", "--end-sessions"]).await
    })
    .await;
    fleet.restart_controllers().await;
    assert_eq!(status(fleet).await, "IDLE");
}

/// Returns whether the first controller accepts requests signed with this access key.
async fn accepts(fleet: &Fleet, key: &AccessKey) -> bool {
    let channel = Connector::tcp(Some(identity(fleet).trusted_ca_pem())).channel(fleet.controller_address(0));
    let signer = Signer::new(&key.access_key_id, &key.secret_access_key, Clock::system());
    let mut client = SecurityTokensClient::with_interceptor(channel, signer);
    match client.get_caller_identity(GetCallerIdentityRequest::default()).await {
        Ok(_) => true,
        Err(status) if status.code() == Code::Unauthenticated => false,
        Err(status) => panic!("{status}"),
    }
}

async fn assert_locked_out(fleet: &Fleet, old: &ClusterIdentity) {
    let keys = |keys: &ClusterIdentity| {
        [keys.admin_key.clone(), keys.agent_key.clone(), keys.peer_key.clone(), keys.proxy_key()]
    };
    for (old, new) in keys(old).iter().zip(&keys(&identity(fleet))) {
        assert!(!accepts(fleet, old).await && accepts(fleet, new).await, "{old:?} {new:?}");
    }
}

/// Runs the AWS CLI against the first controller. `credentials` holds an access key id, a secret key and optionally a
/// session token.
fn aws(clients: &Path, fleet: &Fleet, credentials: &[&str], arguments: &str) -> Result<String> {
    let mut aws = Command::new(clients.with_file_name("aws"));
    aws.envs(
        ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"].into_iter().zip(credentials),
    );
    let endpoint = format!("http://{}", fleet.aws_address());
    output(
        aws.args(["--region", "us-east-1", "--output", "text", "--endpoint-url", &endpoint])
            .args(arguments.split(' ')),
    )
}

async fn assert_values_are_readable(fleet: &Fleet, key: &AccessKey) {
    assert_eq!(fleet.berth(&["secret", "get", "db"]).await.expect("the request succeeds").trim(), "two");
    assert_eq!(
        fleet
            .berth(&["secret", "get", "db", "--stage", "AWSPREVIOUS"])
            .await
            .expect("the request succeeds")
            .trim(),
        "one"
    );
    assert_eq!(
        fleet
            .berth(&["parameter", "get", "/url", "--region", "eu-west-1"])
            .await
            .expect("the request succeeds")
            .trim(),
        "three"
    );
    assert!(accepts(fleet, key).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn old_keys_stay_locked_out_after_two_rotations_and_a_restore() {
    let Some(clients) = require_aws_clients() else { return };
    let builder = Fleet::builder().controllers(1).agents(1).simulated();
    let mut fleet = builder.controller_flag("--regions eu-west-1").start().await;
    fleet.allow("recovering the cluster from");
    fleet.allow_disturbance();
    for command in
        ["secret create db one", "secret put db two", "parameter put /url three --region eu-west-1"]
    {
        fleet.berth(&command.split(' ').collect::<Vec<_>>()).await.unwrap();
    }
    let created = fleet.berth_json(&["key", "create"]).await.unwrap();
    let key = AccessKey {
        access_key_id: created["accessKey"]["accessKeyId"].as_str().unwrap().to_owned(),
        secret_access_key: created["secretAccessKey"].as_str().unwrap().to_owned(),
    };
    let query = "sts get-session-token --query Credentials.[AccessKeyId,SecretAccessKey,SessionToken]";
    let session = aws(&clients, &fleet, &[&key.access_key_id, &key.secret_access_key], query).unwrap();
    let session: Vec<&str> = session.split_whitespace().collect();
    let (old, backup) = (identity(&fleet), fleet.scratch("backup").display().to_string());
    fleet.berth(&["backup", "save", &backup]).await.unwrap();
    // A key rotation cannot finish until the data key of this S3 object is re-encrypted with the new key.
    let (user, file) = ([&*key.access_key_id, &*key.secret_access_key], fleet.scratch("object"));
    std::fs::write(&file, "four").unwrap();
    aws(&clients, &fleet, &user, "s3 mb s3://files").unwrap();
    aws(&clients, &fleet, &user, &format!("s3 cp {} s3://files/a", file.display())).unwrap();

    prepare_and_start(&mut fleet, &["all"]).await;
    assert!(fleet.berth(&["rotate", "cancel"]).await.is_err());
    aws(&clients, &fleet, &session, "sts get-caller-identity").unwrap();
    until("the rotation waits for the agent and for sessions", SOON, async || {
        let error = fleet.berth(&["rotate", "finish"]).await.unwrap_err().to_string();
        ensure!(
            error.contains("old shared key: agent on") && error.contains("temporary credentials"),
            "{error}"
        );
        Ok(())
    })
    .await;
    fleet.stop(Member::Agent(0)).await;
    fleet.start(Member::Agent(0)).await;
    finish(&mut fleet).await;
    assert!(aws(&clients, &fleet, &session, "sts get-caller-identity").is_err());
    assert_locked_out(&fleet, &old).await;

    prepare_and_start(&mut fleet, &["ca", "sealing-key"]).await;
    finish(&mut fleet).await;
    until("the object is readable", SOON, async || {
        ensure!(aws(&clients, &fleet, &user, "s3 cp s3://files/a -")?.trim() == "four");
        Ok(())
    })
    .await;
    let stored = fleet.data_dir(Member::Agent(0)).join("agent-credential.json");
    until("the agent trusts only the newest CA", SOON, async || {
        let stored: serde_json::Value = serde_json::from_slice(&std::fs::read(&stored)?)?;
        ensure!(stored["ca_pem"] == identity(&fleet).authority.certificate_pem);
        Ok(())
    })
    .await;

    fleet.kill(Member::Controller(0));
    fleet.lose_disk(Member::Controller(0));
    fleet.start_with(Member::Controller(0), &["--restore", &backup]).await;
    until("the backup is re-sealed", SOON, async || {
        let status = fleet.berth_json(&["rotate", "status"]).await?;
        ensure!(status["generation"] == 2 && status["valuesToReseal"].as_u64().unwrap_or(0) == 0, "{status}");
        Ok(())
    })
    .await;
    assert_locked_out(&fleet, &old).await;

    // Remove the retired encryption keys, so that only values that were re-encrypted with the new key can be read.
    let forget = |mut identity: ClusterIdentity| {
        identity.history.retired_sealing_keys.clear();
        Ok::<_, ()>(identity)
    };
    ClusterIdentity::update(&fleet.scratch("identity"), forget).unwrap().unwrap();
    fleet.restart_controllers().await;
    assert_values_are_readable(&fleet, &key).await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn credential_migration_rotation_and_revocation_fail_no_request() {
    if !require_hosts() {
        return;
    }
    let builder = Fleet::builder().agents(2).on_hosts().limit(Duration::from_secs(600));
    let mut fleet = builder.controller_flag("--task-healthy-after 1s --host-key-renewal 10s").start().await;
    fleet.allow_disturbance();
    let client = fleet.build_client("e2e/names/ask.c").unwrap();
    fleet.set_default_namespace("shop").await.unwrap();
    fleet.register_named("vault", NetworkMode::Awsvpc).await.unwrap();
    until("the service is created", SOON, async || fleet.create_encrypted("vault", 2).await).await;
    deploy(&fleet, "client", 1).await;
    until("the service runs", SOON, async || fleet.running("vault", 2).await).await;
    let containers = fleet.all_containers().unwrap();
    let mut proxies = Vec::new();
    for agent in 0..2 {
        fleet.move_to_own_credential(agent).await.unwrap();
        proxies.push(fleet.start_joined_proxy(&format!("host-{agent}"), Some(agent)).await.unwrap());
    }
    fleet
        .join_host(&fleet.join_token(&[]).await.unwrap(), "edge", &["--start", "none", "--no-agent"])
        .await
        .unwrap();
    proxies.push(fleet.start_joined_proxy("edge", None).await.unwrap());
    fleet.berth(&["host", "disable-shared-keys"]).await.unwrap();
    fleet.register("web", "1", &[]).await.unwrap();
    let (at, calls) = fleet.expose_service("web", 2).await.unwrap();
    fleet.berth(&["secret", "create", "db", "s3cret"]).await.unwrap();
    let caller = fleet.running("client", 1).await.unwrap().remove(0);
    let vault_responds = async |fleet: &Fleet| {
        let requested = fleet.resolve_from_task(&caller, &client, "vault", 8)?;
        ensure!(requested.failures == 0, "{requested:?}");
        Ok(())
    };
    until("Service Connect works", SOON, async || vault_responds(&fleet).await).await;

    let mut get_secret = fleet.berth_command(&["secret", "get", "db"]).unwrap().into_std();
    let api = Client::start(move || {
        std::thread::park_timeout(Duration::from_millis(250));
        ensure!(output(&mut get_secret)?.trim() == "s3cret");
        Ok(())
    });
    let (load, asking) = (
        [api, Client::repeat_get(at, "/"), Client::repeat_grpc(&calls)],
        fleet.start_lookup_client(&caller, &client, "vault"),
    );
    let old = identity(&fleet);
    prepare_and_start(&mut fleet, &["all"]).await;
    let leader = Member::Controller(fleet.leader().await);
    fleet.kill(leader);
    fleet.start(leader).await;
    finish(&mut fleet).await;
    assert!(!accepts(&fleet, &old.peer_key).await && !accepts(&fleet, &old.admin_key).await);
    let after = fleet.all_containers().unwrap();
    assert!(containers.iter().all(|container| after.contains(container)), "no container was restarted");

    let survivor = fleet.agent_of(&caller).unwrap();
    fleet.berth(&["host", "revoke", &format!("host-{}", 1 - survivor)]).await.unwrap();
    until("the tasks of the revoked host are replaced", LATER, async || {
        for task in [fleet.running("vault", 2).await?, fleet.running("web", 2).await?].concat() {
            ensure!(fleet.agent_of(&task)? == survivor);
        }
        Ok(())
    })
    .await;
    vault_responds(&fleet).await.unwrap();
    let (requested, errors) = asking.unwrap().finish().unwrap();
    assert!(requested.attempts > 0 && requested.failures == 0, "{requested:?} {errors}");
    for seen in load.map(Client::finish) {
        assert!(seen.successes > 0 && seen.failures.is_empty(), "{seen:?}");
    }
    drop(proxies);
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_operators_certificate_is_served_and_reloaded() {
    let directory = tempfile::tempdir().unwrap();
    let [certificate, key] = ["tls.crt", "tls.key"].map(|name| directory.path().join(name));
    let [first, second] = ["first", "second"].map(|name| CertificateAuthority::generate(name).unwrap());
    let [old, new] = [&first, &second].map(|authority| authority.issue(&["127.0.0.1".to_owned()]).unwrap());
    std::fs::write(&certificate, &old.certificate_pem).unwrap();
    std::fs::write(&key, &old.key_pem).unwrap();
    let flags = format!("--aws-tls-certificate {} --aws-tls-key {}", certificate.display(), key.display());
    let mut fleet = Fleet::builder().controllers(1).agents(0).controller_flag(&flags).start().await;
    let (warning, port) = (
        "cannot reload the TLS certificate",
        fleet.aws_address().rsplit_once(':').unwrap().1.parse().unwrap(),
    );
    fleet.allow(warning);
    let connects = async |authority: &CertificateAuthority| {
        WebConnector::new(Some(&authority.certificate_pem)).unwrap().open_tls("127.0.0.1", port).await.is_ok()
    };
    assert!(connects(&first).await && !connects(&second).await);

    std::fs::write(&certificate, &new.certificate_pem).unwrap();
    until("the mismatch is logged", SOON, async || {
        ensure!(fleet.log(Member::Controller(0)).contains(warning));
        Ok(())
    })
    .await;
    assert!(connects(&first).await);
    std::fs::write(&key, &new.key_pem).unwrap();
    until("the new certificate is served", SOON, async || {
        ensure!(connects(&second).await && !connects(&first).await);
        Ok(())
    })
    .await;
    fleet.finish().await;
}
