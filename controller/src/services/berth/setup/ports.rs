//! The load balancers that publish the ports of one service.
//!
//! A port whose target group is still attached to the service is left unchanged, so that `berth apply` preserves canary
//! weights and manually added rules.

use std::collections::BTreeMap;

use berth_process::backup::checksum;
use berth_proto::admin::v1::ExposedPort;
use berth_proto::convention::address;
use berth_proto::ecs::v1 as ecs;
use berth_proto::elb::v2 as elb;

mod families;
mod group;
pub(super) mod name;
mod rule;

use group::Group;
use name::{elb_name, explicit, port_name};
use tonic::Status;

use super::steps::{Steps, given, rejected};

/// The tag that names the cluster and service of a load balancer.
const SERVICE: &str = "berth:service";
/// That tag where the user has chosen the name. Such a load balancer may come to serve others, so it is never deleted.
const CREATED_FOR: &str = "berth:created-for";
/// The maximum number of a service's ports that each get their own load balancer. Further TCP and UDP ports share load
/// balancers, because the number of load balancers per region is limited.
const MAX_DEDICATED_BALANCERS: usize = 5;
/// The maximum number of listeners on a shared load balancer. Source: ELB quotas, "Listeners per Network Load
/// Balancer".
const MAX_LISTENERS: usize = 50;
/// The maximum number of resources in one `DescribeTags` call. Source: ELB API, `DescribeTags`.
const RESOURCES_PER_DESCRIBE_TAGS: usize = 20;

/// The desired published ports of a service, and its existing load balancers.
pub(super) struct Ports<'a> {
    service: &'a str,
    /// The desired ports, each with the name of its load balancer.
    desired: Vec<(String, &'a ExposedPort)>,
    attached: &'a [ecs::LoadBalancer],
    balancers: Vec<Balancer>,
}

struct Balancer {
    message: elb::LoadBalancer,
    listeners: Vec<elb::Listener>,
    groups: Vec<elb::TargetGroup>,
    tags: Vec<elb::Tag>,
}

/// Returns whether a port forwards connections or datagrams, rather than HTTP requests.
pub(super) fn is_plain(port: &ExposedPort) -> bool {
    !matches!(port.protocol.as_str(), "" | "HTTP" | "HTTPS")
}

// === impl Ports ===

impl<'a> Ports<'a> {
    /// Without `includes_obsolete`, the load balancers of the service's other ports are left out, and so left alone.
    pub(super) async fn load(
        steps: &'a Steps,
        exposed: &'a [ExposedPort],
        known: Option<&'a ecs::Service>,
        includes_obsolete: bool,
    ) -> Result<Self, Status> {
        let service = steps.service.as_str();
        let attached = known.map(|known| known.load_balancers.as_slice()).unwrap_or_default();
        let mut ports = Self { service, desired: assign(service, exposed), attached, balancers: Vec::new() };
        let own = format!("{}/{service}", steps.cluster);
        for (message, tags) in with_tags(steps).await? {
            let name = message.load_balancer_name();
            let wanted = ports.desired.iter().find(|(wanted, _)| wanted == name).map(|(_, port)| *port);
            let is_wanted = wanted.is_some();
            if !is_wanted && !includes_obsolete {
                continue;
            }
            let owner = tags
                .iter()
                .find(|tag| tag.key() == SERVICE || (is_wanted && tag.key() == CREATED_FOR))
                .and_then(|tag| tag.value.clone());
            if let Some(other) = owner.as_ref().filter(|owner| **owner != own) {
                if is_wanted {
                    return Err(rejected(format!(
                        "load balancer {name} belongs to service {other}: choose another name or port"
                    )));
                }
                continue;
            }
            // Earlier releases set no tag, and named the load balancer and its target group after the port.
            let is_attached =
                attached.iter().any(|one| one.target_group_arn().contains(&format!(":targetgroup/{name}/")));
            if owner.is_none() && !is_wanted && !is_attached {
                continue;
            }
            let arn = || message.load_balancer_arn.clone();
            let request = elb::DescribeListenersRequest { load_balancer_arn: arn(), ..Default::default() };
            let listeners = steps.call(request).await?.listeners;
            if owner.is_some()
                || is_wanted
                || listeners.iter().any(|one| port_name(service, one.port()) == name)
            {
                let request =
                    elb::DescribeTargetGroupsRequest { load_balancer_arn: arn(), ..Default::default() };
                let groups = steps.call(request).await?.target_groups;
                // Earlier releases left no tag on a load balancer with a chosen name, but gave that name to its target group.
                let is_own = owner.is_some() || groups.iter().any(|it| it.target_group_name() == name);
                if wanted.is_some_and(|port| !(port.name.is_empty() || is_own && fits(port, &message))) {
                    return Err(rejected(format!(
                        "a load balancer named {name} already exists: choose another name"
                    )));
                }
                ports.balancers.push(Balancer { message, listeners, groups, tags });
            }
        }
        Ok(ports)
    }

    /// Returns the service's `loadBalancers` entries for its ports, or `None` if a load balancer has to change.
    pub(super) fn attachments(
        &self,
        definition: &ecs::RegisterTaskDefinitionRequest,
    ) -> Option<Vec<ecs::LoadBalancer>> {
        if !self
            .balancers
            .iter()
            .all(|balancer| self.keeps(balancer) && self.new_address_type(balancer).is_none())
        {
            return None;
        }
        let attachment = |(name, port): &(String, &ExposedPort)| {
            let wanted = Group::new(self.service, port, definition).ok()?;
            let found = self.serving_group(name, &wanted).filter(|found| wanted.has_health_path(found))?;
            Some(wanted.attachment(found, self.attached))
        };
        self.desired.iter().map(attachment).collect()
    }

    /// Deletes each obsolete load balancer that has no listeners, or that listens on a port for which `ports` returns
    /// true.
    pub(super) async fn release(&self, steps: &Steps, ports: impl Fn(i32) -> bool) -> Result<(), Status> {
        for balancer in self.obsolete() {
            if balancer.listeners.is_empty() || balancer.listeners.iter().any(|one| ports(one.port())) {
                balancer.delete(steps).await?;
            }
        }
        Ok(())
    }

    /// Creates or updates the load balancers for the desired ports, and returns the service's `loadBalancers` entries
    /// for them. Adds the addresses of new ports to `opened`. Obsolete ports stay open, unless their numbers are needed.
    pub(super) async fn publish(
        &self,
        steps: &Steps,
        definition: &ecs::RegisterTaskDefinitionRequest,
        opened: &mut Vec<String>,
    ) -> Result<Vec<ecs::LoadBalancer>, Status> {
        let groups = self.desired.iter().map(|(_, port)| Group::new(self.service, port, definition));
        let groups = groups.collect::<Result<Vec<_>, _>>()?;
        // Close an old port now only if its number is needed again. The remaining old ports stay open until the new
        // ports are open, because opening a new port fails if it is already taken.
        self.release(steps, |number| self.wants(number)).await?;
        self.set_address_types(steps).await?;
        let mut attachments = Vec::new();
        for ((name, _), wanted) in self.desired.iter().zip(&groups) {
            let (group, before) = match self.serving_group(name, wanted) {
                Some(group) => (group.clone(), self.attached),
                None => {
                    let group = wanted
                        .create(steps, self.balancer(name).map_or(&[], |it| it.groups.as_slice()))
                        .await?;
                    if let Some(rule) = &wanted.port.rule {
                        rule::add(steps, rule, &group).await?;
                        (group, self.attached)
                    } else {
                        opened.push(self.listen(steps, name, wanted, &group).await?);
                        (group, &[][..])
                    }
                }
            };
            wanted.set_health_path(steps, &group).await?;
            attachments.push(wanted.attachment(&group, before));
        }
        Ok(attachments)
    }

    /// Deletes the obsolete load balancers that [`Self::publish`] has left open.
    pub(super) async fn close_obsolete(&self, steps: &Steps) -> Result<(), Status> {
        for balancer in self.obsolete().filter(|balancer| !balancer.listeners.is_empty()) {
            if !balancer.listeners.iter().any(|listener| self.wants(listener.port())) {
                balancer.delete(steps).await?;
            }
        }
        Ok(())
    }

    pub(super) fn open_ports(&self) -> Vec<i32> {
        self.balancers.iter().flat_map(|balancer| &balancer.listeners).map(elb::Listener::port).collect()
    }

    pub(super) fn obsolete_ports(&self) -> Vec<i32> {
        self.obsolete().flat_map(|balancer| &balancer.listeners).map(elb::Listener::port).collect()
    }

    fn obsolete(&self) -> impl Iterator<Item = &Balancer> {
        self.balancers.iter().filter(|balancer| !self.keeps(balancer))
    }

    fn wants(&self, number: i32) -> bool {
        self.desired.iter().any(|(_, port)| port.port == number)
    }

    /// Returns the addresses and ports at which the service is published.
    pub(super) fn published(&self) -> Vec<String> {
        let all = self.balancers.iter().flat_map(|one| {
            one.listeners.iter().map(move |listener| format!("{}:{}", address(&one.message), listener.port()))
        });
        all.collect()
    }

    /// Returns whether an entry of the service belongs to a target group that `publish` has replaced or deleted.
    pub(super) fn supersedes(
        &self,
        entry: &ecs::LoadBalancer,
        definition: &ecs::RegisterTaskDefinitionRequest,
    ) -> bool {
        let mut groups = self.balancers.iter().flat_map(|it| &it.groups);
        groups.find(|it| it.target_group_arn == entry.target_group_arn).is_some_and(|group| {
            self.desired.iter().any(|(_, port)| {
                Group::new(self.service, port, definition).is_ok_and(|it| it.is_named(group))
            })
        })
    }

    fn keeps(&self, Balancer { message, .. }: &Balancer) -> bool {
        self.desired.iter().any(|(name, port)| name == message.load_balancer_name() && fits(port, message))
    }

    fn balancer(&self, name: &str) -> Option<&Balancer> {
        self.balancers.iter().find(|one| one.message.load_balancer_name() == name && self.keeps(one))
    }

    /// Returns the existing target group that already serves a port, if any.
    fn serving_group(&self, name: &str, wanted: &Group<'_>) -> Option<&elb::TargetGroup> {
        let balancer = self.balancer(name)?;
        balancer.listeners.iter().find(|one| one.port() == wanted.port.port).filter(|listener| {
            let arn = &wanted.port.certificate_arn;
            arn.is_empty() || listener.certificates.iter().any(|it| it.certificate_arn() == arn)
        })?;
        let is_attached = |group: &&elb::TargetGroup| {
            self.attached.iter().any(|one| one.target_group_arn == group.target_group_arn)
        };
        balancer
            .groups
            .iter()
            .filter(|group| wanted.is_named(group) && wanted.is_compatible(group))
            .find(is_attached)
    }

    /// Makes a listener forward a port to a target group. Returns the address that clients connect to.
    async fn listen(
        &self,
        steps: &Steps,
        name: &str,
        wanted: &Group<'_>,
        group: &elb::TargetGroup,
    ) -> Result<String, Status> {
        let (port, known) = (wanted.port, self.balancer(name));
        let tags = vec![service_tag(steps, port)];
        let balancer = if let Some(known) = known {
            let has_groups = port.security_groups.iter().all(|it| known.message.security_groups.contains(it));
            if !has_groups || !["", known.message.scheme()].contains(&port.scheme.as_str()) {
                return Err(rejected(format!(
                    "load balancer {name} exists with another scheme or other security groups"
                )));
            }
            steps
                .call(elb::AddTagsRequest {
                    resource_arns: vec![known.message.load_balancer_arn().to_owned()],
                    tags,
                })
                .await?;
            known.message.clone()
        } else {
            let mut request = elb::CreateLoadBalancerRequest {
                name: Some(name.to_owned()),
                r#type: is_plain(port).then(|| "network".to_owned()),
                host_addresses: port.host_addresses.clone(),
                scheme: given(&port.scheme),
                subnets: port.subnets.clone(),
                security_groups: port.security_groups.clone(),
                tags: [tags, steps.cluster_tag()].concat(),
                ..Default::default()
            };
            if port.ip_address_type == families::IPV4 {
                request.tags.push(families::tag(families::IPV4));
                steps.call(request).await?.load_balancers.pop().unwrap_or_default()
            } else {
                families::create(steps, request).await?
            }
        };
        let listener = known.and_then(|it| it.listeners.iter().find(|one| one.port() == port.port));
        let (protocol, default_actions) =
            (given(&port.protocol).or_else(|| group.protocol.clone()), vec![group::forward(group)]);
        let certificates = Vec::from_iter(
            given(&port.certificate_arn)
                .map(|arn| elb::Certificate { certificate_arn: Some(arn), is_default: None }),
        );
        if let Some(listener) = listener {
            let listener_arn = listener.listener_arn.clone();
            let protocol = protocol.filter(|_| listener.certificates.is_empty());
            steps
                .call(elb::ModifyListenerRequest {
                    listener_arn,
                    protocol,
                    default_actions,
                    certificates,
                    ..Default::default()
                })
                .await?;
        } else {
            let load_balancer_arn = balancer.load_balancer_arn.clone();
            let request = elb::CreateListenerRequest {
                load_balancer_arn,
                protocol,
                port: Some(port.port),
                default_actions,
                certificates,
                tags: steps.cluster_tag(),
                ..Default::default()
            };
            steps.call(request).await?;
        }
        if let Some(known) = known {
            let old: Vec<_> = known
                .groups
                .iter()
                .filter(|one| wanted.is_named(one) && one.target_group_arn != group.target_group_arn)
                .collect();
            group::replace(steps, &known.listeners, &old, group).await?;
        }
        // Describe the load balancer again: it may have received an address with its first listener.
        let request =
            elb::DescribeLoadBalancersRequest { names: vec![name.to_owned()], ..Default::default() };
        let balancer = steps.call(request).await?.load_balancers.pop().unwrap_or_default();
        let place = format!("{}:{}", address(&balancer), port.port);
        let scheme = if port.protocol == "HTTPS" { "https" } else { "http" };
        Ok(if is_plain(port) { place } else { format!("{scheme}://{place}/") })
    }
}

// === impl Balancer ===

impl Balancer {
    /// Deletes the load balancer, and those of its target groups that no other one uses.
    async fn delete(&self, steps: &Steps) -> Result<(), Status> {
        steps
            .call(elb::DeleteLoadBalancerRequest {
                load_balancer_arn: self.message.load_balancer_arn.clone(),
            })
            .await?;
        for unused in self.groups.iter().filter(|it| it.load_balancer_arns.len() == 1) {
            match group::delete(steps, unused).await {
                // A port that has moved to another load balancer keeps its target group.
                Err(failure) if super::steps::is(&failure, "ResourceInUse") => {}
                result => result?,
            }
        }
        Ok(())
    }
}

fn service_tag(steps: &Steps, port: &ExposedPort) -> elb::Tag {
    let key = if port.name.is_empty() { SERVICE } else { CREATED_FOR };
    elb::Tag { key: Some(key.to_owned()), value: Some(format!("{}/{}", steps.cluster, steps.service)) }
}

fn fits(port: &ExposedPort, balancer: &elb::LoadBalancer) -> bool {
    is_plain(port) == (balancer.r#type() == "network") && port.host_addresses == balancer.host_addresses
}

async fn with_tags(steps: &Steps) -> Result<Vec<(elb::LoadBalancer, Vec<elb::Tag>)>, Status> {
    let all = steps.call(elb::DescribeLoadBalancersRequest::default()).await?.load_balancers;
    let mut tags = BTreeMap::new();
    for some in all.chunks(RESOURCES_PER_DESCRIBE_TAGS) {
        let resource_arns = some.iter().map(|one| one.load_balancer_arn().to_owned()).collect();
        for found in steps.call(elb::DescribeTagsRequest { resource_arns }).await?.tag_descriptions {
            tags.insert(found.resource_arn, found.tags);
        }
    }
    Ok(all
        .into_iter()
        .map(|one| {
            let own = tags.remove(&one.load_balancer_arn).unwrap_or_default();
            (one, own)
        })
        .collect())
}

/// Assigns each port to a load balancer. The name of a shared load balancer is derived from its set of ports, so a
/// changed set gets a new load balancer and no unused listener remains.
fn assign<'a>(service: &str, exposed: &'a [ExposedPort]) -> Vec<(String, &'a ExposedPort)> {
    let (mut assigned, mut shared) = (Vec::new(), BTreeMap::<_, Vec<&ExposedPort>>::new());
    for (index, port) in exposed.iter().enumerate() {
        if port.rule.is_some() {
            assigned.push((String::new(), port));
        } else if !port.name.is_empty() {
            assigned.push((explicit(&port.name), port));
        } else if index < MAX_DEDICATED_BALANCERS || !is_plain(port) {
            assigned.push((port_name(service, port.port), port));
        } else {
            shared.entry((&port.host_addresses, &port.ip_address_type)).or_default().push(port);
        }
    }
    for ports in shared.values().flat_map(|ports| ports.chunks(MAX_LISTENERS)) {
        let numbers: Vec<String> = ports.iter().map(|port| port.port.to_string()).collect();
        let name = elb_name(&format!("{service}-{}", &checksum(numbers.join(" ").as_bytes())[..8]));
        assigned.extend(ports.iter().map(|port| (name.clone(), *port)));
    }
    assigned
}
