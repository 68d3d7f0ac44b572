//! Checks that every ECS operation has golden files for a successful response and for an error.

use std::collections::BTreeSet;
use std::path::Path;

use prost_reflect::DescriptorPool;

/// Operations that cannot succeed yet, and so have no golden response. Their handlers explain why.
const NEVER_SUCCEED: [&str; 2] = ["SubmitAttachmentStateChanges", "UpdateContainerAgent"];

fn golden(suffix: &str) -> BTreeSet<String> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("api/golden");
    let files = std::fs::read_dir(dir).expect("the directory of golden files exists");
    let names = files.map(|file| {
        file.expect("the directory entry is readable").file_name().to_string_lossy().into_owned()
    });
    names.filter_map(|name| name.strip_suffix(suffix).map(str::to_owned)).collect()
}

pub(crate) fn operations() -> BTreeSet<String> {
    let pool = DescriptorPool::decode(berth_proto::DESCRIPTOR_SET)
        .expect("the descriptor set is encoded at build time");
    let services = pool.services().filter(|service| service.package_name() == "berth.ecs.v1");
    let methods =
        services.flat_map(|service| service.methods().map(|it| it.name().to_owned()).collect::<Vec<_>>());
    methods.collect()
}

#[test]
fn every_operation_has_a_golden_response_and_a_golden_error() {
    let operations = operations();
    assert!(operations.len() > 80, "the schema was not read: {operations:?}");
    let (replies, refusals) = (golden(".json"), golden(".refused.json"));
    for operation in &operations {
        let answered = replies.contains(operation) || NEVER_SUCCEED.contains(&operation.as_str());
        assert!(answered, "{operation} has no golden reply: add it to operations.py");
        let refused = refusals.contains(operation);
        assert!(refused, "{operation} has no golden refusal: add it to operations.py");
    }
}
