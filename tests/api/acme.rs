//! Tests with ACME servers that do not respond, limit requests, require external account binding or request an early
//! renewal.

use berth_process::tls;
use berth_tests::harness::daemon::Namespaces;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::{require_aws_clients, require_go_program};
use serde_json::json;

use crate::clients::Clients;
use crate::free_port;

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_order_blocks_no_other_and_retry_after_survives_a_restart() {
    let Some(python) = require_aws_clients() else { return };
    let port = free_port();
    let flag = format!("--acme-directory http://127.0.0.1:{port}/directory");
    let mut fleet = Fleet::builder().controllers(1).agents(0).controller_flag(&flag).start().await;
    fleet.allow("cannot issue a certificate");
    let clients =
        |fleet: &Fleet, step| Clients::new(&python, fleet).with("ACME_PORT", &port).with("STEP", step);
    clients(&fleet, "first").run("acme_failures.py").await;
    restart(&mut fleet).await;
    clients(&fleet, "restarted").run("acme_failures.py").await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bound_account_gets_a_certificate_and_renews_it_when_the_server_asks() {
    let (Some(python), Some(pebble)) = (require_aws_clients(), require_go_program("pebble")) else { return };
    let (directory, management) = (free_port(), free_port());
    let authority = tls::CertificateAuthority::generate("acme").unwrap();
    let certificate = authority.issue(&["127.0.0.1".to_owned()]).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| {
        let path = dir.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    let key = "t-_t".repeat(16);
    let settings = json!({ "pebble": {
        "listenAddress": format!("127.0.0.1:{directory}"),
        "managementListenAddress": format!("127.0.0.1:{management}"),
        "certificate": write("certificate", &certificate.certificate_pem),
        "privateKey": write("key", &certificate.key_pem),
        "externalAccountBindingRequired": true,
        "externalAccountMACKeys": { "shop": key },
    }});
    let log = dir.path().join("log");
    let mut server = Namespaces::Current.command();
    server.arg(pebble).args(["-config", &write("settings", &settings.to_string())]);
    server.envs([
        ("PEBBLE_VA_NOSLEEP", "1"),
        ("PEBBLE_VA_ALWAYS_VALID", "1"),
        ("PEBBLE_WFE_NONCEREJECT", "0"),
    ]);
    let mut server = server.stdout(std::fs::File::create(&log).unwrap()).spawn().unwrap();
    berth_tests::harness::wait::until("Pebble listens", std::time::Duration::from_secs(60), async || {
        Ok(std::net::TcpStream::connect(format!("127.0.0.1:{directory}")).map(drop)?)
    })
    .await;
    let ca = write("ca", &authority.certificate_pem);
    let binding = write("binding", &json!({ "keyId": "shop", "hmacKey": key }).to_string());
    let flags = format!(
        "--acme-directory https://127.0.0.1:{directory}/dir --webhook-ca {ca} --acme-eab-file {binding}"
    );
    let mut fleet = Fleet::builder().controllers(1).agents(0).controller_flag(&flags).start().await;
    let proxy = fleet.start_proxy("proxy").await.unwrap();
    let clients = |fleet: &Fleet, step| {
        Clients::new(&python, fleet).with("MANAGEMENT_PORT", &management).with("CA", &ca).with("STEP", step)
    };
    clients(&fleet, "first").run("acme_renewal.py").await;
    // Restart, because a new leader immediately fetches certificate renewal information from the ACME server.
    restart(&mut fleet).await;
    clients(&fleet, "restarted").run("acme_renewal.py").await;
    server.kill().and_then(|()| server.wait()).unwrap();
    let log = std::fs::read_to_string(log).unwrap();
    assert_eq!(log.matches("accounts in memory").count(), 1, "one account is registered: {log}");
    assert!(log.contains("is a replacement of"), "the order names the certificate that it replaces: {log}");
    drop(proxy);
    fleet.finish().await;
}

async fn restart(fleet: &mut Fleet) {
    fleet.stop(Member::Controller(0)).await;
    fleet.start(Member::Controller(0)).await;
    fleet.leader().await;
}
