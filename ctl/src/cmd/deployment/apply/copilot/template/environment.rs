//! The stack of an environment: its cluster, namespace and security group, and the load balancers that its services share.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::node::{Node, Report};
use super::{Target, assemble, attribute, document, reference, resource};

const ANYWHERE: &str = "0.0.0.0/0";
/// The private address ranges that `http.private.ingress.vpc` allows. Source: RFC 1918.
const PRIVATE_RANGES: [&str; 3] = ["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16"];
const GROUP: &str = "EnvironmentSecurityGroup";

/// Selects one of an environment's two load balancers: public or internal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scheme {
    Public,
    Internal,
}

/// The settings from a Copilot environment's manifest.
#[derive(Debug, Default)]
pub(crate) struct Environment {
    pub(crate) notes: Vec<String>,
    /// An imported VPC. Without one, the default VPC is used.
    pub(crate) vpc: Option<String>,
    pub(super) public_subnets: Vec<String>,
    pub(super) private_subnets: Vec<String>,
    ingress: Vec<Value>,
    egress: Vec<Value>,
    has_insights: bool,
    public: Balancer,
    internal: Balancer,
}

#[derive(Debug, Default)]
struct Balancer {
    subnets: Vec<String>,
    certificates: Vec<String>,
    tls_policy: Option<String>,
    /// The CIDRs that may connect.
    sources: Vec<String>,
}

/// Parses the manifest of an environment. If `text` is `None`, uses Copilot's defaults.
pub(crate) fn environment(text: Option<&str>, target: Target<'_>) -> Result<Environment, Vec<String>> {
    let document = document::load(text.unwrap_or("{}"), target).map_err(|error| vec![error])?;
    let report = Report::default();
    let manifest = Node::root(&document, &report);
    manifest.get("type").one_of(&["Environment"]);
    manifest.get("name").parse(target.environment, |name| (name == target.environment).then_some(()));
    if manifest.get("cdn").is_enabled() {
        manifest.get("cdn").error("is not supported: Berth does not offer CloudFront");
    }
    let vpc = manifest.get("network").get("vpc");
    let id = vpc.get("id").text().map(str::to_owned);
    let subnets = |side: &str| -> Vec<String> {
        let listed = id.iter().flat_map(|_| vpc.get("subnets").get(side).items());
        listed.map(|subnet| subnet.get("id").required_text().to_owned()).collect()
    };
    let (public_subnets, private_subnets) = (subnets("public"), subnets("private"));
    if id.is_some() && public_subnets.is_empty() && private_subnets.is_empty() {
        vpc.get("subnets").error("is missing");
    }
    let or = |own: &[String], other: &[String]| if own.is_empty() { other.to_vec() } else { own.to_vec() };
    let (public_subnets, private_subnets) =
        (or(&public_subnets, &private_subnets), or(&private_subnets, &public_subnets));
    let rules = |direction: &str| vpc.get("security_group").get(direction).items().iter().map(rule).collect();
    let (public, internal) = (manifest.get("http").get("public"), manifest.get("http").get("private"));
    let environment = Environment {
        ingress: rules("ingress"),
        egress: rules("egress"),
        has_insights: manifest.get("observability").get("container_insights").is_true(),
        public: balancer(&public, public_subnets.clone(), public_sources(&public)),
        internal: balancer(
            &internal,
            or(&internal.get("subnets").texts(), &private_subnets),
            internal_sources(&internal),
        ),
        vpc: id,
        public_subnets,
        private_subnets,
        notes: Vec::new(),
    };
    Ok(Environment { notes: report.finish(&document)?, ..environment })
}

// === impl Scheme ===

impl Scheme {
    pub(crate) const ALL: [Self; 2] = [Self::Public, Self::Internal];

    /// Returns the prefix of this load balancer's resource and output names.
    pub(crate) fn prefix(self) -> &'static str {
        match self {
            Self::Public => "Public",
            Self::Internal => "Internal",
        }
    }
}

// === impl Environment ===

impl Environment {
    /// Returns the environment's CloudFormation template, with the load balancers in `sides`.
    pub(crate) fn template(&self, target: Target<'_>, sides: &BTreeSet<Scheme>) -> Value {
        let insights = if self.has_insights { "enabled" } else { "disabled" };
        let mut stack = Stack { target, resources: Map::new(), outputs: Map::new() };
        stack.add(
            "Cluster",
            "ECS::Cluster",
            json!({
                "ClusterName": target.stack(),
                "CapacityProviders": ["FARGATE", "FARGATE_SPOT"],
                "ClusterSettings": [{"Name": "containerInsights", "Value": insights}],
            }),
        );
        stack.add(
            GROUP,
            "EC2::SecurityGroup",
            json!({
                "GroupDescription": format!("The tasks of {}", target.stack()),
                "VpcId": self.vpc,
                "SecurityGroupIngress": self.ingress,
                "SecurityGroupEgress": self.egress,
            }),
        );
        stack.allow_ingress("IngressFromSelf", GROUP, GROUP);
        let namespace = json!({"Name": target.namespace(), "Vpc": attribute(GROUP, "VpcId")});
        stack.add("Namespace", "ServiceDiscovery::PrivateDnsNamespace", namespace);
        stack.export("ClusterId", reference("Cluster"));
        stack.export("VpcId", attribute(GROUP, "VpcId"));
        stack.export(GROUP, attribute(GROUP, "GroupId"));
        stack.export("ServiceDiscoveryNamespaceID", attribute("Namespace", "Id"));
        for (side, subnets) in self.subnets() {
            stack.export(&format!("{side}Subnets"), subnets.join(",").into());
        }
        for side in sides {
            self.add_balancer(*side, &mut stack);
        }
        // Create the public listener first. Without virtual IPs, both load balancers use the hosts' addresses, and the
        // listener created first gets the port.
        if sides.len() == Scheme::ALL.len() {
            stack.resources["InternalHTTPListener"]["DependsOn"] = "PublicHTTPListener".into();
        }
        assemble(
            &format!("Copilot environment {}", target.stack()),
            Map::new(),
            stack.resources,
            stack.outputs,
        )
    }

    /// Returns the subnets for addons, which expect two of each kind. An unknown subnet means the default VPC.
    pub(crate) fn subnets(&self) -> [(&'static str, Vec<String>); 2] {
        [("Public", &self.public_subnets), ("Private", &self.private_subnets)].map(|(side, own)| {
            (
                side,
                if own.is_empty() {
                    vec!["default-1".to_owned(), "default-2".to_owned()]
                } else {
                    own.clone()
                },
            )
        })
    }

    /// Returns the ARNs of each load balancer's certificates.
    pub(crate) fn certificates_mut(&mut self) -> [&mut Vec<String>; 2] {
        [&mut self.public.certificates, &mut self.internal.certificates]
    }

    pub(super) fn has_https(&self, scheme: Scheme) -> bool {
        !self.balancer(scheme).certificates.is_empty()
    }

    fn balancer(&self, scheme: Scheme) -> &Balancer {
        match scheme {
            Scheme::Public => &self.public,
            Scheme::Internal => &self.internal,
        }
    }

    fn add_balancer(&self, scheme: Scheme, stack: &mut Stack<'_>) {
        let (settings, prefix) = (self.balancer(scheme), scheme.prefix());
        let (id, group) = (format!("{prefix}LoadBalancer"), format!("{prefix}SecurityGroup"));
        let listeners = &[("HTTP", 80), ("HTTPS", 443)][..if self.has_https(scheme) { 2 } else { 1 }];
        let ingress = settings.sources.iter().flat_map(|cidr| {
            listeners.iter().map(move |(_, port)| json!({"CidrIp": cidr, "IpProtocol": "tcp", "FromPort": port, "ToPort": port}))
        });
        stack.add(
            &group,
            "EC2::SecurityGroup",
            json!({
                "GroupDescription": format!("{prefix} load balancer of {}", stack.target.stack()),
                "VpcId": self.vpc,
                "SecurityGroupIngress": ingress.collect::<Vec<_>>(),
            }),
        );
        stack.allow_ingress(&format!("IngressFrom{prefix}"), GROUP, &group);
        stack.add(
            &id,
            "ElasticLoadBalancingV2::LoadBalancer",
            json!({
                "Type": "application",
                "Scheme": if scheme == Scheme::Public { "internet-facing" } else { "internal" },
                "Subnets": settings.subnets,
                "SecurityGroups": [attribute(&group, "GroupId")],
            }),
        );
        let certificates: Vec<Value> =
            settings.certificates.iter().map(|arn| json!({"CertificateArn": arn})).collect();
        for (protocol, port) in listeners {
            let (listener, is_tls) = (format!("{prefix}{protocol}Listener"), *protocol == "HTTPS");
            stack.add(&listener, "ElasticLoadBalancingV2::Listener", json!({
                "LoadBalancerArn": reference(&id),
                "Protocol": protocol,
                "Port": port,
                "Certificates": certificates.get(..1).filter(|_| is_tls),
                "SslPolicy": settings.tls_policy.as_ref().filter(|_| is_tls),
                "DefaultActions": [{"Type": "fixed-response", "FixedResponseConfig": {"StatusCode": "404"}}],
            }));
            stack.export(&format!("{listener}Arn"), reference(&listener));
            if scheme == Scheme::Public {
                stack.export(&format!("{protocol}ListenerArn"), reference(&listener));
            }
        }
        for (index, certificate) in certificates.iter().enumerate().skip(1) {
            let more = json!({"ListenerArn": reference(&format!("{prefix}HTTPSListener")), "Certificates": [certificate]});
            stack.add(
                &format!("{prefix}Certificate{index}"),
                "ElasticLoadBalancingV2::ListenerCertificate",
                more,
            );
        }
        stack.export(&format!("{id}DNS"), attribute(&id, "DNSName"));
        stack.export(&format!("{id}FullName"), attribute(&id, "LoadBalancerFullName"));
        if scheme == Scheme::Internal {
            stack.allow_ingress("InternalIngressFromTasks", &group, GROUP);
            let vpc = json!({"VPCId": attribute(GROUP, "VpcId"), "VPCRegion": reference("AWS::Region")});
            stack.add(
                "InternalZone",
                "Route53::HostedZone",
                json!({"Name": stack.target.internal_zone(), "VPCs": [vpc]}),
            );
            stack.export("InternalWorkloadsHostedZoneID", reference("InternalZone"));
            stack.export("InternalLoadBalancerHostedZone", attribute(&id, "CanonicalHostedZoneID"));
            stack
                .export("InternalLoadBalancerCanonicalHostedZoneID", attribute(&id, "CanonicalHostedZoneID"));
            stack.export("InternalLoadBalancerSecurityGroup", reference(&group));
            stack.export("InternalWorkloadsHostedZoneName", stack.target.internal_zone().into());
        } else {
            stack.export("CanonicalHostedZoneID", attribute(&id, "CanonicalHostedZoneID"));
        }
    }
}

struct Stack<'a> {
    target: Target<'a>,
    resources: Map<String, Value>,
    outputs: Map<String, Value>,
}

// === impl Stack ===

impl Stack<'_> {
    fn add(&mut self, id: &str, kind: &str, properties: Value) {
        self.resources.insert(id.to_owned(), resource(kind, properties));
    }

    fn export(&mut self, name: &str, value: Value) {
        let export = json!({"Name": format!("{}-{name}", self.target.stack())});
        self.outputs.insert(name.to_owned(), json!({"Value": value, "Export": export}));
    }

    fn allow_ingress(&mut self, id: &str, group: &str, source: &str) {
        self.add(
            id,
            "EC2::SecurityGroupIngress",
            json!({
                "GroupId": attribute(group, "GroupId"),
                "IpProtocol": "-1",
                "SourceSecurityGroupId": attribute(source, "GroupId"),
            }),
        );
    }
}

fn balancer(given: &Node<'_>, subnets: Vec<String>, sources: Vec<String>) -> Balancer {
    let certificates = given.get("certificates").texts();
    let tls_policy = certificates.first().and_then(|_| given.get("ssl_policy").text()).map(str::to_owned);
    Balancer { subnets, certificates, tls_policy, sources }
}

fn public_sources(public: &Node<'_>) -> Vec<String> {
    let deprecated = public.get("security_groups").get("ingress").get("restrict_to").get("cdn");
    for cdn in [public.get("ingress").get("cdn"), deprecated].iter().filter(|cdn| cdn.is_true()) {
        cdn.error("is not supported: Berth does not offer CloudFront");
    }
    let sources = public.get("ingress").get("source_ips").texts();
    if sources.is_empty() { vec![ANYWHERE.to_owned()] } else { sources }
}

fn internal_sources(internal: &Node<'_>) -> Vec<String> {
    let deprecated = internal.get("security_groups").get("ingress").get("from_vpc");
    let is_open = [internal.get("ingress").get("vpc"), deprecated].iter().any(Node::is_true);
    PRIVATE_RANGES.iter().filter(|_| is_open).map(|range| (*range).to_owned()).collect()
}

fn rule(given: &Node<'_>) -> Value {
    let ports = given.get("ports");
    ports.required_text();
    let range = ports.parse("a port or a range such as 8000-8010", |text| {
        let (from, to) = text.split_once('-').unwrap_or((text, text));
        Some((from.parse::<u16>().ok()?, to.parse::<u16>().ok()?))
    });
    let (from, to) = range.unwrap_or_default();
    let (cidr, protocol) = (given.get("cidr").required_text(), given.get("ip_protocol").required_text());
    json!({"CidrIp": cidr, "IpProtocol": protocol, "FromPort": from, "ToPort": to})
}
