//! Support for testing gRPC services behind a load balancer's HTTPS listener.

use std::net::SocketAddr;
use std::process::Command;

use anyhow::{Context as _, Result};
use berth_process::tls::CertificateAuthority;
use berth_proto::acm::v1::ImportCertificateRequest;
use berth_proto::elb::v2 as elb;

use super::Fleet;
use crate::harness::client::localhost;
use crate::harness::command::output;

/// The host name in the gRPC listener's certificate.
pub const HOST: &str = "calls.example";

/// A load balancer's HTTPS listener for gRPC calls.
#[derive(Clone, Debug)]
pub struct GrpcListener {
    /// The listener's address.
    pub address: SocketAddr,
    /// The certificate of the CA that issued the listener's certificate.
    pub ca_pem: String,
    /// The ARN of the target group that the listener forwards to.
    pub group: String,
}

// === impl Fleet ===

impl Fleet {
    /// Adds an HTTPS listener to a load balancer, which forwards to a new gRPC target group.
    pub async fn add_grpc_listener(&self, balancer: &str) -> Result<GrpcListener> {
        let api = self.api();
        let authority = CertificateAuthority::generate("people")?;
        let certificate = authority.issue(&[HOST.to_owned()])?;
        let request = ImportCertificateRequest {
            certificate: Some(self.base64(&certificate.certificate_pem)?),
            private_key: Some(self.base64(&certificate.key_pem)?),
            ..Default::default()
        };
        let imported = api.certificates.clone().import_certificate(request).await.context("import")?;
        let request = elb::CreateTargetGroupRequest {
            name: Some(format!("{balancer}-calls")),
            protocol: Some("HTTP".to_owned()),
            protocol_version: Some("GRPC".to_owned()),
            port: Some(80),
            target_type: Some("instance".to_owned()),
            health_check_interval_seconds: Some(5),
            health_check_timeout_seconds: Some(2),
            healthy_threshold_count: Some(2),
            matcher: Some(elb::Matcher { grpc_code: Some("0".to_owned()), ..Default::default() }),
            ..Default::default()
        };
        let made = api.target_groups.clone().create_target_group(request).await.context("a group")?;
        let group = made.into_inner().target_groups.first().context("made")?.target_group_arn().to_owned();
        let request =
            elb::DescribeLoadBalancersRequest { names: vec![balancer.to_owned()], ..Default::default() };
        let found = api.load_balancers.clone().describe_load_balancers(request).await?.into_inner();
        let port = crate::harness::port::reserve()?;
        let forward = elb::Action {
            r#type: Some("forward".to_owned()),
            target_group_arn: Some(group.clone()),
            ..Default::default()
        };
        let certificate_arn = imported.into_inner().certificate_arn;
        let request = elb::CreateListenerRequest {
            load_balancer_arn: found.load_balancers.first().context("it is there")?.load_balancer_arn.clone(),
            protocol: Some("HTTPS".to_owned()),
            port: Some(port.into()),
            certificates: vec![elb::Certificate { certificate_arn, ..Default::default() }],
            default_actions: vec![forward],
            ..Default::default()
        };
        api.listeners.clone().create_listener(request).await.context("a port")?;
        Ok(GrpcListener { address: localhost(port), ca_pem: authority.certificate_pem, group })
    }

    /// Encodes `text` as Base64, as AWS encodes binary fields. Runs the `base64` binary.
    pub fn base64(&self, text: &str) -> Result<String> {
        let file = self.scratch("encoded");
        std::fs::write(&file, text)?;
        output(Command::new("base64").arg("--wrap=0").arg(file))
    }
}
