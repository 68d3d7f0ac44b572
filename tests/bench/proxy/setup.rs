//! The setup that all benchmarked proxies share (targets and certificate), and Berth's load balancers for it.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use berth_process::tls::{Certificate, CertificateAuthority};
use berth_proto::acm::v1::ImportCertificateRequest;
use berth_proto::elb::v2 as elb;
use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::port;
use berth_tests::harness::wait::try_until;

use super::{Ports, TARGETS};

/// The host name in the benchmark's TLS certificate.
pub(super) const HOST: &str = "bench.example";

/// The directory, target port and certificate that all benchmarked proxies share.
pub(super) struct Testbed {
    pub(super) dir: PathBuf,
    pub(super) target_port: u16,
    pub(super) ca_pem: String,
    certificate: Certificate,
}

/// Returns `count` loopback addresses for the targets of a group.
pub(super) fn addresses(count: usize) -> impl Iterator<Item = Ipv4Addr> {
    (1..=u8::MAX).flat_map(|high| (1..=250).map(move |low| Ipv4Addr::new(127, 0, high, low))).take(count)
}

// === impl Testbed ===

impl Testbed {
    pub(super) fn new(dir: PathBuf) -> Result<Self> {
        let authority = CertificateAuthority::generate("bench")?;
        let certificate = authority.issue(&[HOST.to_owned()])?;
        std::fs::write(dir.join("site.pem"), [&*certificate.certificate_pem, &certificate.key_pem].concat())?;
        Ok(Self { dir, target_port: port::reserve()?, ca_pem: authority.certificate_pem, certificate })
    }

    /// Creates a small and a large target group, each with a load balancer, and waits until all targets are healthy.
    /// Returns the listener ports and the small group's ARN.
    pub(super) async fn create_balancers(&self, fleet: &Fleet) -> Result<(Ports, String)> {
        let request = ImportCertificateRequest {
            certificate: Some(fleet.base64(&self.certificate.certificate_pem)?),
            private_key: Some(fleet.base64(&self.certificate.key_pem)?),
            ..Default::default()
        };
        let arn = fleet.api().certificates.import_certificate(request).await?.into_inner().certificate_arn;
        let (small, group) = Box::pin(self.balancer(fleet, TARGETS[0], arn.clone())).await?;
        let (large, _) = Box::pin(self.balancer(fleet, TARGETS[1], arn)).await?;
        Ok(([small, large], group))
    }

    async fn balancer(
        &self,
        fleet: &Fleet,
        count: usize,
        certificate_arn: Option<String>,
    ) -> Result<([u16; 2], String)> {
        let name = format!("bench-{count}");
        let (plain, group) = Box::pin(fleet.create_balancer_for(&name, "ip")).await?;
        let mut api = fleet.api();
        let request = elb::DescribeLoadBalancersRequest { names: vec![name], ..Default::default() };
        let found = api.load_balancers.describe_load_balancers(request).await?.into_inner();
        let secure = port::reserve()?;
        let target_group_arn = Some(group.clone());
        let forward = elb::Action {
            r#type: Some("forward".to_owned()),
            target_group_arn: target_group_arn.clone(),
            ..Default::default()
        };
        let request = elb::CreateListenerRequest {
            load_balancer_arn: found.load_balancers.first().context("it exists")?.load_balancer_arn.clone(),
            protocol: Some("HTTPS".to_owned()),
            port: Some(secure.into()),
            ssl_policy: Some("ELBSecurityPolicy-TLS13-1-2-2021-06".to_owned()),
            certificates: vec![elb::Certificate { certificate_arn, ..Default::default() }],
            default_actions: vec![forward],
            ..Default::default()
        };
        api.listeners.create_listener(request).await?;
        let target = |address: Ipv4Addr| elb::TargetDescription {
            id: Some(address.to_string()),
            port: Some(self.target_port.into()),
            ..Default::default()
        };
        let targets = addresses(count).map(target).collect();
        api.target_groups.register_targets(elb::RegisterTargetsRequest { target_group_arn, targets }).await?;
        try_until(Duration::from_secs(60), async || {
            let healthy =
                fleet.target_states(&group).await?.iter().filter(|state| *state == "healthy").count();
            ensure!(healthy == count, "{healthy} of {count} targets are healthy");
            Ok(())
        })
        .await?;
        Ok(([plain, secure], group))
    }
}
