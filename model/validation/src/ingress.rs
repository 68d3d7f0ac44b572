//! Validates and describes the settings of ingress.

use core::net::{IpAddr, Ipv4Addr};

use berth_proto::admin::v1 as pb;
use berth_state::ecs::view::name;
use berth_state::ingress::view;
use berth_state::state::State;
use berth_types::core::cidr;
use berth_types::core::error::ApiError;
use berth_types::core::wire::Wire;
use berth_types::ec2::network::is_unicast;
use berth_types::ingress::limits::{
    INGRESS_DRAIN_SECONDS, INGRESS_LIST_ITEMS, INGRESS_TEXT_BYTES, TRUSTED_RANGES,
};
use berth_types::ingress::{Action, Settings};
use ipnet::IpNet;

use crate::Accepted;
use crate::acm::settings::{is_plain_name, require};

/// Validates UpdateIngress. `seal` encrypts a token.
pub fn update(
    request: &pb::UpdateIngressRequest,
    seal: &dyn Fn(&str) -> Vec<u8>,
    view: &State,
) -> Accepted<()> {
    let mut settings = Settings::clone(&view.ingress.settings);
    if let Some(given) = &request.program {
        // One provider must not be sent the token of another.
        if settings.program.as_ref().is_none_or(|known| known.name != given.name) {
            settings.sealed_token.clear();
        }
        settings.program = if given.name.is_empty() { None } else { Some(Wire::new(program(given, view)?)) };
    }
    if let Some(token) = &request.token {
        require(settings.program.is_some(), "A token needs an ingress program.")?;
        check_text("token", token)?;
        settings.sealed_token = if token.is_empty() { Vec::new() } else { seal(token) };
    }
    if let Some(given) = &request.trusted {
        check_drain(given.drain_seconds)?;
        settings.trusted = Wire::new(pb::TrustedProxies {
            forwarded_from: ranges(&given.forwarded_from)?,
            proxy_protocol_from: ranges(&given.proxy_protocol_from)?,
            drain_seconds: given.drain_seconds,
        });
    }
    Ok(((), view::command(view, Action::Configure(settings))))
}

/// Serves DescribeIngress.
pub fn describe(view: &State, is_drill: bool) -> pb::IngressStatus {
    let ingress = &view.ingress;
    let has_hosts =
        ingress.chosen.iter().filter_map(|id| view.instance(*id)).any(|it| view::is_candidate(view, it));
    let (status, reason) = match &ingress.settings.program {
        None => ("", ""),
        Some(_) if is_drill => ("PAUSED", "a drill does not move its original's addresses"),
        Some(_) if !has_hosts => ("PENDING", "no host with a proxy is ready"),
        Some(_) if ingress.attempted != ingress.generation => ("PENDING", "the program is running"),
        Some(_) if ingress.failures > 0 => ("FAILED", ingress.error.as_str()),
        Some(_) => ("PUBLISHED", ""),
    };
    let hosts = ingress.published.iter().filter_map(|id| view.instance(*id)).map(|host| pb::IngressHost {
        name: host.host_name().to_owned(),
        public_addresses: view::public_addresses(view, host).iter().map(IpAddr::to_string).collect(),
    });
    pb::IngressStatus {
        program: ingress.settings.program.as_deref().cloned(),
        trusted: Some(pb::TrustedProxies::clone(&ingress.settings.trusted)),
        status: status.to_owned(),
        reason: reason.to_owned(),
        hosts: hosts.collect(),
        published_at: (!ingress.published.is_empty()).then(|| ingress.published_at.to_message()),
    }
}

fn program(given: &pb::IngressProgram, view: &State) -> Result<pb::IngressProgram, ApiError> {
    // Only a plain file name, so that a caller can run nothing but what the operator has put there.
    check_text("program's name", &given.name)?;
    require(is_plain_name(&given.name), "The ingress program must be a name, not a path.")?;
    check_drain(given.drain_seconds)?;
    let addresses = given.hosts.iter().map(|host| host.public_addresses.len());
    let mut lengths = addresses.chain([given.options.len(), given.hosts.len(), given.local_addresses.len()]);
    require(
        lengths.all(|length| length <= INGRESS_LIST_ITEMS),
        &format!(
            "An ingress program can have at most {INGRESS_LIST_ITEMS} options, hosts and addresses each."
        ),
    )?;
    given
        .options
        .iter()
        .flat_map(|(key, value)| [key, value])
        .try_for_each(|text| check_text("option", text))?;
    let cluster = &name::active_cluster(Some(&given.cluster), view)?.name;
    for pb::IngressHost { name, public_addresses } in &given.hosts {
        let exists = view.instances_in(cluster).any(|host| host.host_name() == name);
        require(exists, &format!("Cluster {cluster} has no host {name:.100}."))?;
        let are_valid = public_addresses.iter().all(|text| text.parse::<IpAddr>().is_ok());
        require(are_valid, &format!("The public addresses of {name} must be IP addresses."))?;
    }
    // Hosts that all accepted the address of one of them could no longer reach that one.
    let is_free = |address: Ipv4Addr| {
        is_unicast(address)
            && !address.is_loopback()
            && view.instances().all(|host| {
                host.address != Some(address) && !view::public_addresses(view, host).contains(&address.into())
            })
    };
    let are_free = given.local_addresses.iter().all(|text| text.parse().is_ok_and(is_free));
    require(are_free, "A floating IP must be an IPv4 address, and not a host's own.")?;
    Ok(pb::IngressProgram { cluster: cluster.to_string(), ..given.clone() })
}

fn ranges(given: &[String]) -> Result<Vec<String>, ApiError> {
    require(given.len() <= TRUSTED_RANGES, &format!("At most {TRUSTED_RANGES} ranges can be trusted."))?;
    let range = |text: &String| {
        let range = cidr::parse(text).or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from));
        let range = range
            .ok_or_else(|| ApiError::invalid(format!("{text:.100} is not an address or a CIDR block.")))?;
        require(
            range.prefix_len() > 0,
            &format!("Trusting {text} would let every client choose its address."),
        )?;
        Ok(range.trunc().to_string())
    };
    given.iter().map(range).collect()
}

fn check_text(what: &str, text: &str) -> Result<(), ApiError> {
    require(
        text.len() <= INGRESS_TEXT_BYTES,
        &format!("The {what} must have at most {INGRESS_TEXT_BYTES} bytes."),
    )
}

fn check_drain(seconds: u32) -> Result<(), ApiError> {
    require(
        seconds <= INGRESS_DRAIN_SECONDS,
        &format!("The drain time must be at most {INGRESS_DRAIN_SECONDS} s."),
    )
}

#[cfg(test)]
mod tests;
