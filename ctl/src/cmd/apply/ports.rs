//! The load balancers that publish the ports of one service.
//!
//! A port whose target group is still attached to the service is left unchanged, so that `berth apply` preserves canary
//! weights and manually added rules.

use std::collections::BTreeMap;

use berth_proto::ecs::v1 as ecs;
use berth_proto::elb::v2 as elb;

use super::manifest::{ExposedPort, Families, checksum};
use crate::cmd::load_balancer::{self, dualstack};
use crate::cmd::service::unique_name;
use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::names::short;
use crate::owner;
use crate::view::load_balancer::address;

mod families;
mod group;

use group::Group;

/// The tag that names the cluster and service of a load balancer.
const SERVICE: &str = "berth:service";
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

// === impl Ports ===

impl<'a> Ports<'a> {
    pub(super) async fn load(
        session: &Session,
        service: &'a str,
        exposed: &'a [ExposedPort],
        known: Option<&'a ecs::Service>,
    ) -> Result<Self, Failure> {
        let attached = known.map(|known| known.load_balancers.as_slice()).unwrap_or_default();
        let mut ports = Self { service, desired: assign(service, exposed), attached, balancers: Vec::new() };
        let own = ports.owner(session);
        for (message, tags) in with_tags(session).await? {
            let owner = tags.iter().find(|tag| tag.key() == SERVICE).and_then(|tag| tag.value.clone());
            let name = message.load_balancer_name();
            let is_wanted = ports.desired.iter().any(|(wanted, _)| wanted == name);
            if let Some(other) = owner.as_ref().filter(|owner| **owner != own) {
                if is_wanted {
                    return Err(Failure::rejected(format!(
                        "load balancer {name} belongs to service {other}"
                    ))
                    .hint("choose another project name or port"));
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
            let listeners = session.client.call(request).await?.listeners;
            if owner.is_some()
                || is_wanted
                || listeners.iter().any(|one| port_name(service, one.port()) == name)
            {
                let request =
                    elb::DescribeTargetGroupsRequest { load_balancer_arn: arn(), ..Default::default() };
                let groups = session.client.call(request).await?.target_groups;
                ports.balancers.push(Balancer { message, listeners, groups, tags });
            }
        }
        Ok(ports)
    }

    /// Returns the service's `loadBalancers` entries for its ports, or `None` if a load balancer has to change.
    pub(super) fn attachments(&self, definition: &ecs::TaskDefinition) -> Option<Vec<ecs::LoadBalancer>> {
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
    pub(super) async fn release(
        &self,
        session: &Session,
        ports: impl Fn(i32) -> bool,
    ) -> Result<(), Failure> {
        for balancer in self.balancers.iter().filter(|balancer| !self.keeps(balancer)) {
            if balancer.listeners.is_empty() || balancer.listeners.iter().any(|one| ports(one.port())) {
                load_balancer::delete(&session.client, &balancer.message).await?;
            }
        }
        Ok(())
    }

    /// Creates or updates the load balancers for the desired ports, and returns the service's `loadBalancers` entries
    /// for them.
    pub(super) async fn publish(
        &self,
        context: &Context,
        session: &Session,
        definition: &ecs::TaskDefinition,
    ) -> Result<Vec<ecs::LoadBalancer>, Failure> {
        let groups = self.desired.iter().map(|(_, port)| Group::new(self.service, port, definition));
        let groups = groups.collect::<Result<Vec<_>, _>>()?;
        // Close an old port now only if its number is needed again. The remaining old ports stay open until the new
        // ports are open, because opening a new port fails if it is already taken.
        let is_reused = |at: i32| self.desired.iter().any(|(_, port)| i32::from(port.at) == at);
        self.release(session, is_reused).await?;
        self.set_address_types(session).await?;
        let mut attachments = Vec::new();
        for ((name, _), wanted) in self.desired.iter().zip(&groups) {
            let (group, before) = match self.serving_group(name, wanted) {
                Some(group) => (group.clone(), self.attached),
                None => {
                    let group = wanted.create(session).await?;
                    let url = self.listen(session, name, wanted, &group).await?;
                    context.output.note(&format!("{} is published at {url}", self.service));
                    (group, &[][..])
                }
            };
            wanted.set_health_path(session, &group).await?;
            attachments.push(wanted.attachment(&group, before));
        }
        for balancer in self.balancers.iter().filter(|one| !self.keeps(one) && !one.listeners.is_empty()) {
            if !balancer.listeners.iter().any(|one| is_reused(one.port())) {
                load_balancer::delete(&session.client, &balancer.message).await?;
            }
        }
        Ok(attachments)
    }

    /// Returns the addresses and ports at which the service is published.
    pub(super) fn published(&self) -> Vec<String> {
        let all = self.balancers.iter().flat_map(|one| {
            one.listeners.iter().map(move |listener| format!("{}:{}", address(&one.message), listener.port()))
        });
        all.collect()
    }

    fn owner(&self, session: &Session) -> String {
        format!("{}/{}", short(&session.cluster), self.service)
    }

    fn keeps(&self, Balancer { message, .. }: &Balancer) -> bool {
        self.desired.iter().any(|(name, port)| {
            name == message.load_balancer_name()
                && port.is_plain == (message.r#type() == "network")
                && port.host_addresses == message.host_addresses
        })
    }

    fn balancer(&self, name: &str) -> Option<&Balancer> {
        self.balancers.iter().find(|one| one.message.load_balancer_name() == name && self.keeps(one))
    }

    /// Returns the existing target group that already serves a port, if any.
    fn serving_group(&self, name: &str, wanted: &Group<'_>) -> Option<&elb::TargetGroup> {
        let balancer = self.balancer(name)?;
        balancer.listeners.iter().find(|one| one.port() == i32::from(wanted.port.at))?;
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
        session: &Session,
        name: &str,
        wanted: &Group<'_>,
        group: &elb::TargetGroup,
    ) -> Result<String, Failure> {
        let (client, port, known) = (&session.client, wanted.port, self.balancer(name));
        let tags = vec![elb::Tag { key: Some(SERVICE.to_owned()), value: Some(self.owner(session)) }];
        let balancer = if let Some(known) = known {
            client
                .call(elb::AddTagsRequest {
                    resource_arns: vec![known.message.load_balancer_arn().to_owned()],
                    tags,
                })
                .await?;
            known.message.clone()
        } else {
            let mut request = elb::CreateLoadBalancerRequest {
                name: Some(name.to_owned()),
                r#type: port.is_plain.then(|| "network".to_owned()),
                host_addresses: port.host_addresses.clone(),
                tags: [tags, owner::elb(session)].concat(),
                ..Default::default()
            };
            if port.families == Families::Ipv4 {
                request.tags.push(families::tag(families::IPV4));
                client.call(request).await?.load_balancers.pop().unwrap_or_default()
            } else {
                dualstack::create(session, request).await?
            }
        };
        if balancer.host_addresses.is_empty() != port.host_addresses.is_empty() {
            return Err(Failure::rejected("the controllers do not support host addresses in ports")
                .hint("upgrade them, then apply again"));
        }
        let listener = known.and_then(|it| it.listeners.iter().find(|one| one.port() == i32::from(port.at)));
        let (protocol, default_actions) = (group.protocol.clone(), vec![group::forward(group)]);
        if let Some(listener) = listener {
            let listener_arn = listener.listener_arn.clone();
            let protocol = protocol.filter(|_| listener.certificates.is_empty());
            client
                .call(elb::ModifyListenerRequest {
                    listener_arn,
                    protocol,
                    default_actions,
                    ..Default::default()
                })
                .await?;
        } else {
            let load_balancer_arn = balancer.load_balancer_arn.clone();
            let request = elb::CreateListenerRequest {
                load_balancer_arn,
                protocol,
                port: Some(port.at.into()),
                default_actions,
                tags: owner::elb(session),
                ..Default::default()
            };
            if let Err(failure) = client.call(request).await {
                if known.is_none() {
                    let _ = load_balancer::delete(client, &balancer).await;
                }
                return Err(failure);
            }
        }
        if let Some(known) = known {
            let old: Vec<_> = known
                .groups
                .iter()
                .filter(|one| wanted.is_named(one) && one.target_group_arn != group.target_group_arn)
                .collect();
            group::replace(session, &known.listeners, &old, group).await?;
        }
        // Describe the load balancer again: it may have received an address with its first listener.
        let request =
            elb::DescribeLoadBalancersRequest { names: vec![name.to_owned()], ..Default::default() };
        let balancer = client.call(request).await?.load_balancers.pop().unwrap_or_default();
        let place = format!("{}:{}", address(&balancer), port.at);
        Ok(if port.is_plain { place } else { format!("http://{place}/") })
    }
}

async fn with_tags(session: &Session) -> Result<Vec<(elb::LoadBalancer, Vec<elb::Tag>)>, Failure> {
    let all = session.client.call(elb::DescribeLoadBalancersRequest::default()).await?.load_balancers;
    let mut tags = BTreeMap::new();
    for some in all.chunks(RESOURCES_PER_DESCRIBE_TAGS) {
        let resource_arns = some.iter().map(|one| one.load_balancer_arn().to_owned()).collect();
        for found in session.client.call(elb::DescribeTagsRequest { resource_arns }).await?.tag_descriptions {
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

/// Returns the name of a port's target group. If the port has its own load balancer, that load balancer has the same
/// name.
fn port_name(service: &str, at: i32) -> String {
    elb_name(&format!("{service}-{at}"))
}

/// Converts `text` to a valid ELB name, avoiding the prefix `internal-`, which ELB reserves.
fn elb_name(text: &str) -> String {
    let name = unique_name(text);
    if name.starts_with("internal-") { unique_name(&format!("lb_{text}")) } else { name }
}

/// Assigns each port to a load balancer. The name of a shared load balancer is derived from its set of ports, so a
/// changed set gets a new load balancer and no unused listener remains.
fn assign<'a>(service: &str, exposed: &'a [ExposedPort]) -> Vec<(String, &'a ExposedPort)> {
    let (mut assigned, mut shared) = (Vec::new(), BTreeMap::<_, Vec<&ExposedPort>>::new());
    for (index, port) in exposed.iter().enumerate() {
        if index < MAX_DEDICATED_BALANCERS || !port.is_plain {
            assigned.push((port_name(service, port.at.into()), port));
        } else {
            shared.entry((&port.host_addresses, port.families)).or_default().push(port);
        }
    }
    for ports in shared.values().flat_map(|ports| ports.chunks(MAX_LISTENERS)) {
        let numbers: Vec<String> = ports.iter().map(|port| port.at.to_string()).collect();
        let name = elb_name(&format!("{service}-{}", &checksum(&numbers.join(" "))[..8]));
        assigned.extend(ports.iter().map(|port| (name.clone(), *port)));
    }
    assigned
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn load_balancer_names_are_unique_across_services() {
        assert_eq!(port_name("shop-web", 8000), "shop-web-8000");
        let long = "a".repeat(40);
        let others = ["my_app", "my-app", "my.app", &long, &format!("{long}b"), "-x", "internal-x"];
        let names: BTreeSet<String> = others.iter().map(|service| port_name(service, 80)).collect();
        assert_eq!(names.len(), others.len(), "{names:?}");
        for name in names {
            let is_known = |letter: char| letter.is_ascii_alphanumeric() || letter == '-';
            assert!(name.len() <= 32 && name.chars().all(is_known), "{name}");
            assert!(
                !name.starts_with('-') && !name.ends_with('-') && !name.starts_with("internal-"),
                "{name}"
            );
        }
    }
}
