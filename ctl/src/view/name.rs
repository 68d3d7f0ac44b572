//! Formats the DNS names of services as tables and text.

use berth_proto::admin::v1::ServiceName;
use berth_proto::agent::v1::{Name, NamedInstance};

use crate::details::Details;
use crate::table::{Cell, Table, Tone, Visibility};

/// Returns a table with one row per DNS name.
pub(crate) fn table(names: &[ServiceName]) -> Table {
    let mut table = Table::new(&[
        ("NAME", Visibility::Always),
        ("PORT", Visibility::Always),
        ("HEALTHY", Visibility::Always),
        ("SERVICE", Visibility::IfRoom(2)),
        ("USED BY", Visibility::IfRoom(1)),
    ]);
    for name in names {
        let reported = name.name.clone().unwrap_or_default();
        table.row([
            reported.name.as_str().into(),
            port(name).into(),
            // A load balancer's DNS name covers several ports and is served by the proxy on each host, so there is no
            // instance count to show.
            if name.port == 0 && !reported.endpoint.is_empty() {
                "proxy".into()
            } else {
                healthy_ratio(&reported)
            },
            name.services.join(", ").into(),
            name.clients.join(", ").into(),
        ]);
    }
    table
}

/// Returns the detail view of a service's DNS name, with its registered instances.
pub(crate) fn details(name: &ServiceName) -> Details {
    let reported = name.name.clone().unwrap_or_default();
    let ttls: Vec<String> =
        reported.ttls_s.iter().map(|(kind, seconds)| format!("{kind} for {seconds} s")).collect();
    let endpoint = match reported.endpoint.as_str() {
        "" => String::new(),
        address if name.port == 0 => format!("{address}, on hosts with a proxy"),
        address => format!("{address}:{}, on hosts with a proxy", name.port),
    };
    let mut details = Details::new();
    details
        .field("Name", reported.name.as_str())
        .field("Namespace", name.namespace.as_str())
        .field("Services", name.services.join(", "))
        .field("Used by", name.clients.join(", "))
        .field("Records", ttls.join(", "))
        .field("Endpoint", endpoint)
        .table("Instances", instances(&reported.instances));
    details
}

/// Formats the port that clients connect to. If the name has no single port, lists the distinct ports of its instances.
fn port(name: &ServiceName) -> String {
    let own = name.name.iter().flat_map(|reported| &reported.instances).map(|one| one.port);
    let ports: std::collections::BTreeSet<u32> = own.filter(|port| *port != 0).collect();
    match name.port {
        0 => ports.iter().map(u32::to_string).collect::<Vec<_>>().join(", "),
        port => port.to_string(),
    }
}

/// Formats the number of healthy instances out of all instances, such as `2/3`.
fn healthy_ratio(reported: &Name) -> Cell {
    let (all, well) = (reported.instances.len(), reported.instances.iter().filter(|one| !one.is_ill).count());
    let tone = match well {
        0 => Tone::Bad,
        _ if well == all => Tone::Good,
        _ => Tone::Busy,
    };
    Cell::with_tone(format!("{well}/{all}"), tone)
}

fn instances(instances: &[NamedInstance]) -> Table {
    let mut table = Table::new(&[
        ("ID", Visibility::Always),
        ("ADDRESS", Visibility::Always),
        ("PORT", Visibility::Always),
        ("HEALTH", Visibility::Always),
    ]);
    for one in instances {
        let address = [&one.address, &one.address_v6, &one.alias].into_iter().find(|text| !text.is_empty());
        let port = if one.port == 0 { String::new() } else { one.port.to_string() };
        table.row([
            one.id.as_str().into(),
            address.map(String::as_str).unwrap_or_default().into(),
            port.into(),
            Cell::status(if one.is_ill { "UNHEALTHY" } else { "HEALTHY" }),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::RenderOptions;

    #[test]
    fn a_name_is_shown_with_the_health_of_its_instances() {
        let instance = |id: &str, is_ill| NamedInstance {
            id: id.into(),
            address: "10.0.0.1".into(),
            port: 8_080,
            is_ill,
            ..NamedInstance::default()
        };
        let reported = Name {
            name: "api.prod".into(),
            instances: vec![instance("one", false), instance("two", true)],
            endpoint: "169.254.176.1".into(),
            ..Name::default()
        };
        let name = ServiceName { name: Some(reported), port: 80, ..ServiceName::default() };
        let text = table(std::slice::from_ref(&name)).render(RenderOptions::default());
        assert!(text.contains("api.prod") && text.contains("1/2") && text.contains("80"), "{text}");
        let text = details(&name).render(RenderOptions::default());
        assert!(text.contains("169.254.176.1:80") && text.contains("UNHEALTHY"), "{text}");
    }
}
