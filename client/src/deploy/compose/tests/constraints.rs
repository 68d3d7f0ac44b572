//! Tests the placement constraints of Compose services.

use berth_proto::ecs::v1 as ecs;
use berth_proto::volume::v1::Volume;

use super::{Target, read_for};

fn expressions_and_notes(rule: &str, target: &Target) -> (Vec<String>, String) {
    let yaml = format!("services: {{db: {{image: a, deploy: {{placement: {{constraints: ['{rule}']}}}}}}}}");
    let manifest = read_for(&yaml, target).unwrap();
    let constraints = &manifest.services[0].request.placement_constraints;
    (
        constraints.iter().map(|constraint| constraint.expression().to_owned()).collect(),
        manifest.notes.concat(),
    )
}

#[test]
fn a_constraint_is_obeyed_or_said_to_have_no_effect() {
    for (rule, expected) in [
        ("node.hostname == web-1.example.com", Some("ec2InstanceId == web-1.example.com")),
        ("node.hostname!=web1", Some("ec2InstanceId != web1")),
        ("node.labels.disk == ssd", Some("attribute:disk == ssd")),
        ("node.platform.arch == aarch64", Some("attribute:ecs.cpu-architecture == arm64")),
        ("node.hostname == a or agentConnected == true", None),
        ("node.role == manager", None),
    ] {
        let (expressions, notes) = expressions_and_notes(rule, &Target::new("shop"));
        assert_eq!(expressions.first().map(String::as_str), expected, "{rule}");
        assert_eq!(notes.contains("has no effect"), expected.is_none(), "{rule}");
    }
}

#[test]
fn a_deployed_service_gets_no_constraint_that_would_leave_it_without_a_host() {
    let mut target = Target::new("shop");
    target.unmatched_filters = ["ec2InstanceId == gone", "ec2InstanceId != only"].map(str::to_owned).into();
    let (expressions, notes) = expressions_and_notes("node.hostname == gone", &target);
    assert!(expressions.len() == 1 && notes.contains("no host of the cluster meets"), "{notes}");

    target.deployed.insert("shop-db".to_owned(), ecs::Service::default());
    let services = vec!["shop-db".to_owned()];
    let volume =
        Volume { name: "rows".to_owned(), host_name: "m1".to_owned(), services, ..Volume::default() };
    target.storage.volumes.insert(volume.name.clone(), volume);
    for (rule, is_applied, note) in [
        ("node.hostname == gone", false, "no host of the cluster meets"),
        ("node.hostname != only", false, "no host of the cluster meets"),
        ("node.hostname == m2", false, "berth volume move rows --to m2"),
        ("node.hostname != m1", false, "its volume is on m1"),
        ("node.hostname == m1", true, "applies to new tasks"),
    ] {
        let (expressions, notes) = expressions_and_notes(rule, &target);
        assert_eq!(!expressions.is_empty(), is_applied, "{rule}");
        assert!(notes.contains(note), "{rule}: {notes}");
    }
}
