//! SNS and `berth notify`, with a web server and an SMTP server that the test runs.

use std::time::Duration;

use berth_process::tls;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::wait::until;
use berth_tests::harness::{binary, port, require_aws_clients};

use crate::clients::Clients;

#[tokio::test(flavor = "multi_thread")]
async fn messages_reach_web_servers_mailboxes_and_chats() {
    let Some(python) = require_aws_clients() else { return };
    let authority = tls::CertificateAuthority::generate("mail").unwrap();
    let certificate = authority.issue(&["127.0.0.1".to_owned()]).unwrap();
    let (dir, smtp_port) = (tempfile::tempdir().unwrap(), port::reserve().unwrap().to_string());
    let write = |name: &str, text: &str| {
        let path = dir.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    let flags = format!(
        "--smtp-url smtp://127.0.0.1:{smtp_port} --smtp-from berth@example.com --smtp-hello-name out.example.com \
         --smtp-ca {} --smtp-credentials {}",
        write("ca.pem", &authority.certificate_pem),
        write("login.json", r#"{"username": "berth", "password": "s3cret-smtp"}"#),
    );
    let mut fleet =
        Fleet::builder().controllers(1).agents(2).simulated().controller_flag(&flags).start().await;
    let marker = dir.path().join("kill");
    let clients = Clients::new(&python, &fleet)
        .with("BERTH", &binary::path("berth").unwrap().display().to_string())
        .with("BERTH_ENDPOINTS", fleet.controller_address(0))
        .with("BERTH_HOME", &fleet.scratch("identity").display().to_string())
        .with("SMTP_PORT", &smtp_port)
        .with("SMTP_CERTIFICATE", &write("server.pem", &(certificate.certificate_pem + &certificate.key_pem)))
        .with("KILL", &marker.display().to_string());
    let kill =
        async {
            until("the client wants a host to be lost", Duration::from_secs(300), async || {
                Ok(marker.metadata()?)
            })
            .await;
            fleet.kill(Member::Agent(1));
        };
    tokio::join!(clients.run("notifications.py"), kill);
    assert_eq!(fleet.files_with("s3cret"), Vec::<std::path::PathBuf>::new(), "a secret in the clear");
    fleet.allow_disturbance();
    fleet.finish().await;
}
