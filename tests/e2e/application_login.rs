//! Logins at the load balancer, with a real OpenID Connect provider. The steps are in `console/application_login.py`.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::PathBuf;
use std::time::Duration;

use berth_process::tls::CertificateAuthority;
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::identity_provider::IdentityProvider;
use berth_tests::harness::wait::until;
use berth_tests::harness::{
    port, require_aws_clients, require_browser, require_hosts, require_identity_provider,
};
use serde_json::json;
use tokio::process::Command;

use crate::{SOON, rotation};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/console/application_login.py");

struct Setup {
    python: PathBuf,
    modules: PathBuf,
    provider: IdentityProvider,
    /// The addresses of the proxies.
    proxies: Vec<String>,
    port: u16,
}

#[tokio::test(flavor = "multi_thread")]
async fn the_action_admits_only_users_of_its_provider() {
    let Some((python, modules)) = tools() else { return };
    let provider = IdentityProvider::start(&modules, Ipv4Addr::LOCALHOST).await.unwrap();
    let ca = format!("--webhook-ca {}", provider.ca_file().display());
    let fleet = Fleet::builder().controllers(1).agents(0).simulated().controller_flag(&ca).start().await;
    let proxy = fleet.start_proxy("proxy").await.unwrap();
    let (proxies, port) = (vec!["127.0.0.1".to_owned()], port::reserve().unwrap());
    run(&fleet, &Setup { python, modules, provider, proxies, port }, "action").await;
    drop(proxy);
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn services_require_a_login_on_two_proxies_and_after_a_key_rotation() {
    let (true, Some((python, modules))) = (require_hosts(), tools()) else { return };
    // The provider's address exists only once the hosts do, so the controllers start with another CA.
    let ca = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&ca, CertificateAuthority::generate("Unused").unwrap().certificate_pem.as_str()).unwrap();
    let builder = Fleet::builder().controllers(3).agents(2).on_hosts().limit(Duration::from_secs(900));
    let mut fleet = builder.controller_flag(&format!("--webhook-ca {}", ca.path().display())).start().await;
    fleet.allow_disturbance();
    let proxies = [0, 1].map(|agent| fleet.address(Member::Agent(agent))).to_vec();
    let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
    socket.connect((proxies[0].as_str(), 443)).unwrap();
    let SocketAddr::V4(own) = socket.local_addr().unwrap() else { panic!("hosts use IPv4") };
    let provider = IdentityProvider::start(&modules, *own.ip()).await.unwrap();
    std::fs::copy(provider.ca_file(), &ca).unwrap();
    fleet.restart_controllers().await;
    let running = [fleet.start_proxy_on_host(0).await.unwrap(), fleet.start_proxy_on_host(1).await.unwrap()];
    let setup = Setup { python, modules, provider, proxies, port: 8443 };
    run(&fleet, &setup, "action").await;
    run(&fleet, &setup, "services").await;
    rotation::prepare_and_start(&mut fleet, &["sealing-key"]).await;
    rotation::finish(&mut fleet).await;
    run(&fleet, &setup, "rotated").await;
    drop(running);
    fleet.finish().await;
}

fn tools() -> Option<(PathBuf, PathBuf)> {
    require_browser()?;
    Some((require_aws_clients()?, require_identity_provider()?))
}

async fn run(fleet: &Fleet, setup: &Setup, scenario: &str) {
    until("the feature level is raised", SOON, async || fleet.join_token(&[]).await).await;
    let (berth, key) = (fleet.berth_command(&[]).expect("the CLI is built"), fleet.admin_key());
    let settings = json!({
        "berth": berth.as_std().get_program().to_str(),
        "endpoint": format!("http://{}", fleet.aws_address()),
        "scratch": fleet.scratch("login"),
        "modules": setup.modules,
        "issuer": setup.provider.issuer(),
        "control": setup.provider.control_url(),
        "secret_file": setup.provider.secret_file(),
        "proxies": setup.proxies,
        "port": setup.port,
    });
    let mut command = Command::new(&setup.python);
    command.args([SCRIPT, scenario]).arg(settings.to_string()).kill_on_drop(true);
    command.envs(berth.as_std().get_envs().filter_map(|(name, value)| Some((name, value?))));
    command.env("AWS_ACCESS_KEY_ID", &key.access_key_id).env("AWS_SECRET_ACCESS_KEY", &key.secret_access_key);
    let status = command.env("AWS_EC2_METADATA_DISABLED", "true").status().await.expect("Python starts");
    assert!(status.success(), "{scenario}: see the script's output above");
}
