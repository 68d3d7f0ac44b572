//! Tests of the mTLS tunnel, for targets that are reachable only through the proxy on their host.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::time::Duration;

use berth_process::tls::{Certificate, CertificateAuthority, PROXY_NAME};
use berth_proto::traffic::v1 as wire;

use super::{GET, Server, ok, send_all, start_with, table};
use crate::tls::tunnel::Tunnel;

pub(super) fn tunnel_settings(
    port: u16,
    certificate_authority: &CertificateAuthority,
    own: Certificate,
) -> wire::Passage {
    wire::Passage {
        port: port.into(),
        name: PROXY_NAME.to_owned(),
        authority_pem: certificate_authority.certificate_pem.clone(),
        chain_pem: own.certificate_pem,
        private_key_pem: own.key_pem,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tunnel_admits_only_proxies_and_reaches_only_targets() {
    let (server, other) = (Server::start(|_| ok("mine")), Server::start(|_| ok("not yours")));
    let authority = CertificateAuthority::generate("a cluster").expect("the CA is generated");
    let free = || {
        TcpListener::bind("127.0.0.1:0")
            .and_then(|free| free.local_addr())
            .expect("a loopback port is free")
            .port()
    };
    let (entrance, passed_on) = (free(), free());
    let own = tunnel_settings(
        entrance,
        &authority,
        authority.issue_for_proxy().expect("the CA issues a certificate"),
    );
    let made = |port| {
        let mut table = table(port, &[&server]);
        let listener =
            wire::Listener { port: entrance.into(), is_passage: true, ..wire::Listener::default() };
        let stream = wire::Listener {
            port: passed_on.into(),
            stream_idle_timeout_s: 60,
            ..table.listeners[0].clone()
        };
        table.listeners.extend([listener, stream]);
        table.passage = Some(own.clone());
        table.target_groups[0].health_check = None;
        table.target_groups[0].hosts = [(server.address.to_string(), "127.0.0.1".to_owned())].into();
        table
    };
    let (_traffic, port, _shutdown) = start_with(made).await;
    for port in [port, passed_on] {
        assert!(send_all(port, &[GET]).await[0].ends_with("mine"));
    }

    let enter = async |proof: &wire::Passage, target: SocketAddr| {
        let tunnel = Tunnel::default();
        tunnel.set(Some(proof));
        tunnel.connect(Ipv4Addr::LOCALHOST, target, Duration::from_secs(1)).await.map(drop)
    };
    enter(&own, server.address).await.expect("a proxy is admitted");
    enter(&own, other.address).await.expect_err("an address that is not a target is rejected");
    let controller =
        tunnel_settings(entrance, &authority, authority.issue(&[]).expect("the CA issues a certificate"));
    enter(&controller, server.address).await.expect_err("a controller's certificate is rejected");
    let foreign = CertificateAuthority::generate("another cluster").expect("the CA is generated");
    let stranger = wire::Passage {
        authority_pem: authority.certificate_pem.clone(),
        ..tunnel_settings(entrance, &foreign, foreign.issue_for_proxy().expect("the CA issues a certificate"))
    };
    enter(&stranger, server.address).await.expect_err("a certificate from another CA is rejected");
    assert_eq!(other.count(), 0);
}
