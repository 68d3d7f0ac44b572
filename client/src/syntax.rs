//! Parsers for flag values: `KEY=VALUE` pairs, ports, volumes, placement rules and capacity providers.
//!
//! This module uses nothing else of the crate: the fuzz target compiles it on its own.

use berth_proto::AwsName as _;
use berth_proto::admin::v1::PathTarget;
use berth_proto::ecs::v1::{
    CapacityProviderStrategyItem, ClusterSetting, ClusterSettingName, KeyValuePair, PlacementConstraint,
    PlacementConstraintType, PlacementStrategy, PlacementStrategyType, PortMapping, Tag, TransportProtocol,
};

/// Parses `KEY=VALUE`, splitting at the first `=`.
pub fn key_value(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err(format!("`{text}` is not KEY=VALUE")),
    }
}

/// Parses `SERVICE`, `PORT` or `SERVICE:PORT`.
pub fn path_target(text: &str) -> Result<PathTarget, String> {
    let (service, port) = match text.split_once(':') {
        Some(both) => both,
        None if text.bytes().all(|byte| byte.is_ascii_digit()) => ("", text),
        None => return Ok(PathTarget { service: text.to_owned(), port: 0 }),
    };
    match port.parse::<u16>() {
        Ok(port @ 1..) => Ok(PathTarget { service: service.to_owned(), port: port.into() }),
        _ => Err(format!("{text:?} is not SERVICE, PORT or SERVICE:PORT")),
    }
}

/// Parses `NAME:PATH[:ro]` into the name, the path and whether the mount is read-only.
pub fn volume(text: &str) -> Result<(&str, &str, bool), String> {
    let (name, path, is_read_only) = match text.split(':').collect::<Vec<_>>()[..] {
        [name, path] | [name, path, "rw"] => (name, path, false),
        [name, path, "ro"] => (name, path, true),
        _ => return Err("expected NAME:PATH or NAME:PATH:ro, such as data:/var/lib/app".to_owned()),
    };
    if name.is_empty() || !name.chars().all(|it| it.is_ascii_alphanumeric() || "_-".contains(it)) {
        return Err("a volume's name has letters, digits, - and _; to mount local files, use a Compose file"
            .to_owned());
    }
    let path = path.trim_end_matches('/');
    if !path.starts_with('/') || path.split('/').any(|part| [".", ".."].contains(&part)) {
        return Err("the path must be an absolute path below /, without . or ..".to_owned());
    }
    Ok((name, path, is_read_only))
}

/// Parses a tag from `KEY=VALUE`.
pub fn tag(text: &str) -> Result<Tag, String> {
    key_value(text).map(|(key, value)| Tag { key: Some(key), value: Some(value) })
}

/// Parses an environment variable from `NAME=VALUE`. A bare `NAME` takes its value from the CLI's own environment.
pub fn environment(text: &str) -> Result<KeyValuePair, String> {
    let (name, value) = match text.split_once('=') {
        Some((name, value)) => (name.to_owned(), value.to_owned()),
        None => {
            let value = std::env::var(text)
                .map_err(|_| format!("`{text}` is not set in the environment: write NAME=VALUE"))?;
            (text.to_owned(), value)
        }
    };
    if name.is_empty() {
        return Err(format!("`{text}` is not NAME=VALUE"));
    }
    Ok(KeyValuePair { name: Some(name), value: Some(value) })
}

/// Parses a cluster setting, such as `containerInsights=enabled`.
pub fn cluster_setting(text: &str) -> Result<ClusterSetting, String> {
    let (name, value) = key_value(text)?;
    let known = ClusterSettingName::from_aws_name(&name).ok_or_else(|| {
        format!("`{name}` is not a cluster setting; use containerInsights or berth.isolation")
    })?;
    Ok(ClusterSetting { name: Some(known.into()), value: Some(value) })
}

/// Parses a port mapping: `80` (any host port), `8080:80` or `8053:53/udp`.
pub fn port_mapping(text: &str) -> Result<PortMapping, String> {
    let wrong =
        || format!("`{text}` is not a valid port: write CONTAINER, HOST:CONTAINER or HOST:CONTAINER/udp");
    let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let protocol = TransportProtocol::from_aws_name(protocol).ok_or_else(wrong)?;
    let port = |text: &str| text.parse::<u16>().map(i32::from).map_err(|_| wrong());
    let (host, container) = match ports.split_once(':') {
        Some((host, container)) => (port(host)?, port(container)?),
        None => (0, port(ports)?),
    };
    Ok(PortMapping {
        container_port: Some(container),
        host_port: Some(host),
        protocol: Some(protocol.into()),
        ..PortMapping::default()
    })
}

/// Parses a placement strategy: `spread=zone`, `spread=attribute:rack`, `binpack=memory`, `random`, or the AWS CLI's
/// form `type=spread,field=attribute:rack`.
pub fn placement_strategy(text: &str) -> Result<PlacementStrategy, String> {
    let (kind, field) = split_type(text, "field");
    let known = PlacementStrategyType::from_aws_name(kind).ok_or_else(|| {
        format!("`{kind}` is not a placement strategy; use random, spread=FIELD or binpack=FIELD")
    })?;
    let field = match (known, field) {
        (PlacementStrategyType::Spread, Some("zone")) => Some("attribute:ecs.availability-zone".to_owned()),
        (PlacementStrategyType::Random, None) => None,
        (PlacementStrategyType::Random, Some(_)) => return Err("`random` takes no field".to_owned()),
        (_, Some(field)) if !field.is_empty() => Some(field.to_owned()),
        _ => {
            return Err(format!("`{kind}` requires a field: spread=zone, spread=instanceId, binpack=memory"));
        }
    };
    Ok(PlacementStrategy { r#type: Some(known.into()), field })
}

/// Parses a placement constraint: `distinctInstance`, `memberOf=EXPRESSION`, or `type=memberOf,expression=…`.
pub fn placement_constraint(text: &str) -> Result<PlacementConstraint, String> {
    let (kind, expression) = split_type(text, "expression");
    let known = PlacementConstraintType::from_aws_name(kind).ok_or_else(|| {
        format!("`{kind}` is not a placement constraint; use distinctInstance or memberOf=EXPRESSION")
    })?;
    let expression = match (known, expression) {
        (PlacementConstraintType::MemberOf, Some(expression)) if !expression.is_empty() => {
            Some(expression.to_owned())
        }
        (PlacementConstraintType::MemberOf, _) => {
            return Err("`memberOf` requires an expression: 'memberOf=attribute:rack == r1'".to_owned());
        }
        (_, None) => None,
        (_, Some(_)) => return Err(format!("`{kind}` takes no expression")),
    };
    Ok(PlacementConstraint { r#type: Some(known.into()), expression })
}

/// Parses an item of a capacity provider strategy: `NAME`, `NAME:WEIGHT` or `NAME:WEIGHT:BASE`.
pub fn capacity_provider(text: &str) -> Result<CapacityProviderStrategyItem, String> {
    let wrong = || format!("`{text}` is not NAME, NAME:WEIGHT or NAME:WEIGHT:BASE");
    let mut parts = text.splitn(3, ':');
    let name = parts.next().filter(|name| !name.is_empty()).ok_or_else(wrong)?;
    let mut number = |default| parts.next().map_or(Ok(default), str::parse).map_err(|_| wrong());
    let (weight, base) = (Some(number(1)?), Some(number(0)?));
    Ok(CapacityProviderStrategyItem { capacity_provider: Some(name.to_owned()), weight, base })
}

/// Splits `KIND`, `KIND=REST` or `type=KIND,MEMBER=REST` into `KIND` and `REST`. `REST` may contain any characters.
fn split_type<'a>(text: &'a str, member: &str) -> (&'a str, Option<&'a str>) {
    let Some(aws) = text.strip_prefix("type=") else {
        return match text.split_once('=') {
            Some((kind, rest)) => (kind, Some(rest)),
            None => (text, None),
        };
    };
    match aws.split_once(',') {
        Some((kind, rest)) => (kind, rest.strip_prefix(member).and_then(|rest| rest.strip_prefix('='))),
        None => (aws, None),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn reads_ports() {
        let rows = [
            ("80", Some((0, 80, "tcp"))),
            ("8080:80", Some((8080, 80, "tcp"))),
            ("8053:53/udp", Some((8053, 53, "udp"))),
            ("53/udp", Some((0, 53, "udp"))),
            ("80/sctp", None),
            ("eighty", None),
            ("70000", None),
            ("1:2:3", None),
        ];
        for (text, expected) in rows {
            let read = port_mapping(text).ok();
            let read = read.as_ref().map(|port| {
                (port.host_port.unwrap_or(-1), port.container_port.unwrap_or(-1), port.protocol().aws_name())
            });
            assert_eq!(read, expected, "{text}");
        }
    }

    #[test]
    fn reads_placement_strategies() {
        let rows = [
            ("random", Some(("random", None))),
            ("spread=zone", Some(("spread", Some("attribute:ecs.availability-zone")))),
            ("spread=instanceId", Some(("spread", Some("instanceId")))),
            ("binpack=memory", Some(("binpack", Some("memory")))),
            ("type=spread,field=attribute:rack", Some(("spread", Some("attribute:rack")))),
            ("type=random", Some(("random", None))),
            ("spread", None),
            ("pack=memory", None),
            ("random=1", None),
        ];
        for (text, expected) in rows {
            let read = placement_strategy(text).ok();
            let read =
                read.as_ref().map(|strategy| (strategy.r#type().aws_name(), strategy.field.as_deref()));
            assert_eq!(read, expected, "{text}");
        }
    }

    #[test]
    fn reads_placement_constraints() {
        let expression = "attribute:rack == r1 and attribute:x != y";
        let rows = [
            ("distinctInstance".to_owned(), Some(("distinctInstance", None))),
            (format!("memberOf={expression}"), Some(("memberOf", Some(expression)))),
            (format!("type=memberOf,expression={expression}"), Some(("memberOf", Some(expression)))),
            ("memberOf".to_owned(), None),
            ("distinctInstance=x".to_owned(), None),
            ("nearby".to_owned(), None),
        ];
        for (text, expected) in rows {
            let read = placement_constraint(&text).ok();
            let read = read
                .as_ref()
                .map(|constraint| (constraint.r#type().aws_name(), constraint.expression.as_deref()));
            assert_eq!(read, expected, "{text}");
        }
    }

    #[test]
    fn reads_pairs() {
        assert_eq!(key_value("a=b=c"), Ok(("a".to_owned(), "b=c".to_owned())));
        assert_eq!(key_value("a="), Ok(("a".to_owned(), String::new())));
        assert!(key_value("a").is_err() && key_value("=a").is_err());
        assert!(environment("NAME=value").is_ok() && environment("=value").is_err());
        assert!(
            cluster_setting("containerInsights=enabled").is_ok() && cluster_setting("colour=red").is_err()
        );
    }

    proptest! {
        #[test]
        fn a_path_target_has_a_service_or_a_valid_port(service in "[a-z][a-z0-9-]{0,9}", port in 0..99_999_u32) {
            let read = |text: &str| path_target(text).ok().map(|it| (it.service, it.port.to_string()));
            let expected = |name: &str| (1..=65_535).contains(&port).then(|| (name.to_owned(), port.to_string()));
            prop_assert_eq!(read(&format!("{service}:{port}")), expected(&service));
            prop_assert_eq!(read(&port.to_string()), expected(""));
            prop_assert_eq!(read(&service), Some((service, "0".to_owned())));
        }
    }
}
