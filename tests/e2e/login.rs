//! Single sign-on with a real OpenID Connect provider, Chromium and the AWS CLI.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use anyhow::{Context as _, ensure};
use berth_process::tls::CertificateAuthority;
use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::identity_provider::IdentityProvider;
use berth_tests::harness::requirement::require_dex;
use berth_tests::harness::wait::until;
use berth_tests::harness::{binary, port, require_aws_clients, require_browser, require_identity_provider};
use serde_json::json;
use tokio::process::Command;

use crate::{LATER, SOON, rotation};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/console/login.py");

#[tokio::test(flavor = "multi_thread")]
async fn people_log_in_until_their_provider_refuses_them() {
    let Some(axe) = require_browser() else { return };
    let Some(python) = require_aws_clients() else { return };
    let Some(modules) = require_identity_provider() else { return };
    let provider = IdentityProvider::start(&modules, Ipv4Addr::LOCALHOST).await.unwrap();
    let ca = format!("--webhook-ca {}", provider.ca_file().display());
    let mut fleet = Fleet::builder().controllers(3).agents(0).simulated().controller_flag(&ca).start().await;
    until("the feature level is raised", SOON, async || fleet.join_token(&[]).await).await;
    let settings = json!({
        "berth": binary::path("berth").unwrap(),
        "aws": python.with_file_name("aws"),
        "axe": axe,
        "admin_home": fleet.scratch("identity"),
        "scratch": fleet.scratch("people"),
        "endpoints": [fleet.controller_address(0), fleet.controller_address(1)],
        "consoles": [format!("http://{}", fleet.aws_address_of(0)), format!("http://{}", fleet.aws_address_of(2))],
        "issuer": provider.issuer(),
        "control": provider.control_url(),
        "secret_file": provider.secret_file(),
        "port": port::reserve().unwrap(),
    });
    let status = Command::new(python).arg(SCRIPT).arg(settings.to_string()).kill_on_drop(true).status().await;
    assert!(status.unwrap().success(), "see the script's output above");

    // A restart in the middle of a refresh would lose a rotated refresh token.
    provider.control(json!({ "rotatesRefreshTokens": false })).await.unwrap();
    await_refresh(&fleet).await;
    fleet.allow_disturbance();
    rotation::prepare_and_start(&mut fleet, &["sealing-key"]).await;
    rotation::finish(&mut fleet).await;
    await_refresh(&fleet).await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dex_admits_a_device_and_keeps_several_sessions_of_a_person() {
    let Some(dex) = require_dex() else { return };
    let (dir, authority) = (tempfile::tempdir().unwrap(), CertificateAuthority::generate("Dex").unwrap());
    let issued = authority.issue(&["127.0.0.1".to_owned()]).unwrap();
    for (name, text) in [
        ("ca.pem", authority.certificate_pem.as_str()),
        ("cert.pem", issued.certificate_pem.as_str()),
        ("key.pem", issued.key_pem.as_str()),
    ] {
        std::fs::write(dir.path().join(name), text).unwrap();
    }
    let ca = format!("--webhook-ca {}/ca.pem", dir.path().display());
    let fleet = Fleet::builder().controllers(1).agents(0).simulated().controller_flag(&ca).start().await;
    until("the feature level is raised", SOON, async || fleet.join_token(&[]).await).await;
    let settings = json!({
        "berth": binary::path("berth").unwrap(),
        "dex": dex,
        "admin_home": fleet.scratch("identity"),
        "endpoint": fleet.controller_address(0),
        "ca": fleet.ca_file(),
        "ports": [port::reserve().unwrap(), port::reserve().unwrap()],
    });
    let mut script = Command::new("python3");
    script.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/dex/sessions.py")).arg(settings.to_string());
    assert!(
        script.current_dir(&dir).kill_on_drop(true).status().await.unwrap().success(),
        "see the output above"
    );
    fleet.finish().await;
}

/// Waits for a refresh of the session that the script leaves behind.
async fn await_refresh(fleet: &Fleet) {
    let mut times = BTreeSet::new();
    until("the session is refreshed", LATER, async || {
        let listed = fleet.berth_json(&["sso", "sessions"]).await?;
        times.insert(listed["sessions"][0]["refreshedAt"].as_str().context("no session")?.to_owned());
        ensure!(times.len() > 1, "{listed}");
        Ok(())
    })
    .await;
}
