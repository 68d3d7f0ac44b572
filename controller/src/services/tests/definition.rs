//! Tests that the service definitions agree with the schema and with each other.

use std::collections::BTreeSet;

use berth_proto::DESCRIPTOR_SET;
use prost_reflect::DescriptorPool;

use crate::services;

#[test]
fn every_api_package_has_one_definition() {
    let pool = DescriptorPool::decode(DESCRIPTOR_SET).unwrap();
    let mut expected: BTreeSet<_> =
        pool.services().map(|service| service.package_name().to_owned()).collect();
    expected.retain(|package| {
        package.starts_with("berth.")
            && !["berth.blob.v1", "berth.peer.v1", "berth.traffic.v1"].contains(&package.as_str())
    });
    let mut defined: Vec<_> = services::ALL.iter().map(|service| service.package).collect();
    defined.sort_unstable();
    assert_eq!(defined, Vec::from_iter(expected));
}

#[test]
fn no_two_services_share_an_aws_name() {
    let mut seen = BTreeSet::new();
    for service in services::aws() {
        // Both versions of Elastic Load Balancing share a signing name, and differ in the `Version` of their query
        // requests.
        let is_classic = service.query_version == "2012-06-01";
        let signing_name = if is_classic { "" } else { service.signing_name };
        let names = [signing_name, service.target_prefix, service.query_version];
        for (kind, name) in names.into_iter().enumerate() {
            assert!(name.is_empty() || seen.insert((kind, name)), "{name}");
        }
    }
}
