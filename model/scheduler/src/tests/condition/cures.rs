//! Tests that cures are complete. The CLI's own tests parse their commands.

use berth_state::command::Command;
use berth_types::condition::Condition;
use berth_types::core::id::InstanceId;
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};

use super::site::Site;

/// What only the operator knows, and abbreviations.
const CAPITALS: [&str; 13] =
    ["URL", "DESTINATION", "ACM", "CA", "CPU", "DNS", "ID", "IP", "MTU", "NAT", "TCP", "UDP", "VM"];

/// Every test on a [`Site`], and so the walk of all kinds, calls this for each condition.
pub(super) fn assert_is_filled_in(condition: &Condition) {
    let cure = &condition.cure;
    let is_placeholder = |word: &str| {
        word.len() > 1 && word.bytes().all(|it| it.is_ascii_uppercase()) && !CAPITALS.contains(&word)
    };
    assert!(
        !cure.split(|it: char| !it.is_alphanumeric()).any(is_placeholder),
        "a placeholder is left: {cure}"
    );
    let parts: Vec<&str> = cure.split('`').collect();
    for pair in parts[1..].chunks(2) {
        let is_for_a_host =
            pair[0].contains(' ') && !pair[0].starts_with("berth ") && !pair[0].contains(": ");
        let names_one = pair[1].starts_with(" on ") && !pair[1].starts_with(" on the host");
        assert!(names_one || !is_for_a_host, "it does not say where to run `{}`: {cure}", pair[0]);
    }
}

fn cure(site: &Site, kind: &str) -> String {
    site.listed().conditions.into_iter().find(|it| it.kind == kind).map(|it| it.cure).unwrap_or_default()
}

#[test]
fn a_command_names_its_cluster_and_region_once_there_are_several() {
    let mut site = Site::new();
    let host = ContainerInstance::clone(site.state.instance(InstanceId::new(1)).unwrap());
    site.state.put_instance(ContainerInstance { status: InstanceStatus::Draining, ..host });
    assert!(!cure(&site, "host-draining").contains("--"));

    let cluster = site.state.clusters().next().unwrap().clone();
    site.state.clusters.insert("staging".into(), cluster);
    assert!(cure(&site, "host-draining").contains(" --cluster default`"));

    let region = "eu-west-1".into();
    let empty = site.state.in_region(Some(&region));
    site.state.regions.insert(region, empty);
    assert!(cure(&site, "host-draining").contains(" --cluster default --region us-east-1`"));
}

#[test]
fn a_controller_is_offered_for_removal_only_if_its_machine_may_be_gone() {
    let mut site = Site::new();
    site.observed.controllers[1].reachable = false;
    assert_eq!(cure(&site, "controller-down"), "run `systemctl restart berth-controller` on m2");
    site.commit(Command::SetInstanceConnected { id: InstanceId::new(2), connected: false });
    assert!(cure(&site, "controller-down").ends_with("`berth controller remove 2`"));
}
