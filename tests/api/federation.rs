//! Outbound identity federation: tokens that PyJWT verifies, and tasks that call a second installation.

use berth_process::tls::CertificateAuthority;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::software::{SHOP, require_software};
use berth_tests::harness::{binary, require_hosts, require_jwt_clients};

use super::clients::Clients;

#[tokio::test(flavor = "multi_thread")]
async fn pyjwt_verifies_tokens_through_the_discovery_document() {
    let Some(python) = require_jwt_clients() else { return };
    let fleet = Fleet::builder().controllers(1).agents(0).start().await;
    Clients::new(&python, &fleet)
        .with("BERTH", &binary::path("berth").unwrap().display().to_string())
        .with("BERTH_HOME", &fleet.ca_file().parent().unwrap().display().to_string())
        .run("federation_tokens.py")
        .await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_without_a_key_calls_a_second_installation_that_trusts_its_role() {
    let Some(python) = require_jwt_clients() else { return };
    if !require_hosts() || !require_software(&[SHOP]) {
        return;
    }
    let (dir, authority) = (tempfile::tempdir().unwrap(), CertificateAuthority::generate("bucket").unwrap());
    let issued = authority.issue(&["127.0.0.1".to_owned()]).unwrap();
    std::fs::write(dir.path().join("ca.pem"), &authority.certificate_pem).unwrap();
    std::fs::write(dir.path().join("bucket.pem"), format!("{}\n{}", issued.certificate_pem, issued.key_pem))
        .unwrap();
    let trust = format!("--webhook-ca {}/ca.pem", dir.path().display());
    let fleet = Fleet::builder().controllers(1).agents(1).on_hosts().controller_flag(&trust).start().await;
    fleet.load_images(&[SHOP]).unwrap();
    // On the controller's host, the script's servers have a loopback and fixed ports to themselves.
    Clients::new(&python, &fleet)
        .with("BERTH", &binary::path("berth").unwrap().display().to_string())
        .with("BERTH_HOME", &fleet.ca_file().parent().unwrap().display().to_string())
        .with("WORK", &dir.path().display().to_string())
        .run_on_host("federation_tasks.py", &fleet, Member::Controller(0));
    fleet.finish().await;
}
