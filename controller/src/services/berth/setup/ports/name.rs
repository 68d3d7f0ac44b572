//! The names of the load balancers and target groups of exposed ports.

/// The maximum length of a load balancer's name.
const NAME_LENGTH: usize = 32;

/// Converts a service name to a valid load balancer name: letters, digits and hyphens, with no hyphen at either end.
pub(super) fn explicit(service: &str) -> String {
    if service.len() > NAME_LENGTH {
        return unique_name(service);
    }
    plain(service).trim_matches('-').to_owned()
}

fn plain(text: &str) -> String {
    text.chars().map(|letter| if letter.is_ascii_alphanumeric() { letter } else { '-' }).collect()
}

/// Converts any text to a valid load balancer name. A text that is too long or invalid gets a hash suffix, so that
/// different texts get different names.
pub(in crate::services::berth::setup) fn unique_name(text: &str) -> String {
    let plain = plain(text);
    if plain == text && text.len() <= NAME_LENGTH && text.trim_matches('-') == text {
        return plain;
    }
    let sum = berth_process::backup::checksum(text.as_bytes());
    let begin: String = plain.trim_start_matches('-').chars().take(NAME_LENGTH - 9).collect();
    format!("{begin}-{}", &sum[..8]).trim_start_matches('-').to_owned()
}

/// Returns the name of a port's target group. If the port has its own load balancer, that load balancer has the same
/// name.
pub(super) fn port_name(service: &str, at: i32) -> String {
    elb_name(&format!("{service}-{at}"))
}

/// Converts `text` to a valid ELB name, avoiding the prefix `internal-`, which ELB reserves.
pub(super) fn elb_name(text: &str) -> String {
    let name = unique_name(text);
    if name.starts_with("internal-") { unique_name(&format!("lb_{text}")) } else { name }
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

    #[test]
    fn a_load_balancer_is_named_after_its_service() {
        assert_eq!(explicit("web_api"), "web-api");
        let long = |end: &str| explicit(&format!("{}{end}", "a".repeat(40)));
        assert!(long("b").len() <= 32 && long("b") != long("c"), "another service has another");
    }
}
