//! Tests that requests to external servers go through an HTTP proxy, which the test runs.

use berth_process::tls;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::{binary, port, require_aws_clients};

use crate::clients::Clients;

#[tokio::test(flavor = "multi_thread")]
async fn requests_use_the_proxy_obey_retry_after_and_show_their_errors() {
    let Some(python) = require_aws_clients() else { return };
    let authority = tls::CertificateAuthority::generate("outside").unwrap();
    let certificate = authority.issue(&["outside.invalid".to_owned()]).unwrap();
    let (dir, port) = (tempfile::tempdir().unwrap(), port::reserve().unwrap().to_string());
    let (ca, server) = (dir.path().join("ca.pem"), dir.path().join("server.pem"));
    std::fs::write(&ca, &authority.certificate_pem).unwrap();
    std::fs::write(&server, certificate.certificate_pem + &certificate.key_pem).unwrap();
    let flag = format!("--webhook-ca {}", ca.display());
    let mut fleet =
        Fleet::builder().controllers(1).agents(1).simulated().controller_flag(&flag).start().await;
    let controller = Member::Controller(0);
    fleet.stop(controller).await;
    for name in ["HTTPS_PROXY", "HTTP_PROXY"] {
        fleet.daemon_mut(controller).set_variable(name, &format!("http://127.0.0.1:{port}"));
    }
    fleet.daemon_mut(controller).set_variable("NO_PROXY", "elsewhere.invalid");
    fleet.start(controller).await;
    fleet.leader().await;
    Clients::new(&python, &fleet)
        .with("BERTH", &binary::path("berth").unwrap().display().to_string())
        .with("BERTH_ENDPOINTS", fleet.controller_address(0))
        .with("BERTH_HOME", &fleet.scratch("identity").display().to_string())
        .with("PROXY_PORT", &port)
        .with("CERTIFICATE", &server.display().to_string())
        .run("outbound.py")
        .await;
    fleet.allow_disturbance();
    fleet.finish().await;
}
