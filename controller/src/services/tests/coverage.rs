//! Checks that every operation in the schema has a test case that succeeds and a test case that is rejected.

use std::collections::BTreeSet;

use berth_proto::DESCRIPTOR_SET;
use prost::Message;
use prost_types::FileDescriptorSet;

/// Whether a call succeeded or was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Succeeded,
    Rejected,
}

/// Operations that need no successful test case in this suite.
const NO_SUCCESS_CASE: [&str; 14] = [
    "ecs.AssociateGatewayWithCluster",
    "ecs.CreateExpressGatewayService",
    "ecs.CreateGateway",
    "ecs.DeleteExpressGatewayService",
    "ecs.DeleteGateway",
    "ecs.DescribeExpressGatewayService",
    "ecs.DescribeGateway",
    "ecs.DescribeGatewayResources",
    "ecs.DescribeGatewayRoute",
    "ecs.DisassociateGatewayFromCluster",
    "ecs.SubmitAttachmentStateChanges",
    "ecs.UpdateContainerAgent",
    "ecs.UpdateExpressGatewayService",
    "ecs.UpdateGateway",
];

/// The proto packages whose coverage is checked, with their short names. Agent sessions and peer calls are not part of
/// the API.
const PACKAGES: [(&str, &str); 4] = [
    ("berth.ecs.v1", "ecs"),
    ("berth.sts.v1", "sts"),
    ("berth.scheduler.v1", "scheduler"),
    ("berth.admin.v1", "admin"),
];

/// Operations that need no test of a rejected request, because they have no input to reject.
const NO_REJECTION_CASE: &[&str] = &[
    "admin.DescribeFederation",
    "admin.DescribeQuarantine",
    "admin.DescribeIngress",
    "admin.ListConditions",
    "admin.DescribeNotificationSettings",
    "admin.DescribeReboots",
    "admin.CancelReboots",
    "admin.DescribeAcmeSettings",
    "admin.ListLostContent",
    "admin.ListControllers",
    "admin.ResetClusterTime",
    "admin.ListReconcilers",
    "admin.ListAccessKeys",
    "admin.DescribeLoginProvider",
    "admin.ListLoginSessions",
    "admin.Logout",
    "admin.SaveBackup",
    "admin.WhoAmI",
];

#[test]
fn every_operation_has_a_success_and_a_rejection_case() {
    let covered: BTreeSet<(&str, Kind)> = [
        super::cluster::COVERED,
        super::dry_run::COVERED,
        super::automation::COVERED,
        super::projects::COVERED,
        super::task_definition::COVERED,
        super::task::COVERED,
        super::task::LISTING,
        super::service::COVERED,
        super::service_deployment::COVERED,
        super::service_deployment::back::COVERED,
        super::task_set::COVERED,
        super::container_instance::COVERED,
        super::container_instance::ATTRIBUTES,
        super::scheduler::COVERED,
        super::admin::COVERED,
        super::admin::EVENTS,
        super::admin::KEYS,
        super::admin::NAMES,
        super::admin::SECURITY_GROUPS,
        super::account::TAGS,
        super::account::SETTINGS,
        super::capacity_provider::COVERED,
        super::permissions::COVERED,
        super::protection::COVERED,
        super::agents::COVERED,
        super::sts::COVERED,
        super::federation::COVERED,
        super::federation::tokens::COVERED,
        super::daemon::COVERED,
        super::login::COVERED,
        super::domain::COVERED,
        super::quarantine::COVERED,
        super::maintenance::COVERED,
        super::conditions::COVERED,
        super::missing_gateways::COVERED,
    ]
    .into_iter()
    .flatten()
    .copied()
    .collect();
    let operations = operations();
    assert!(operations.len() > 80, "the schema was not read: {operations:?}");
    for operation in &operations {
        let answered = covered.contains(&(operation.as_str(), Kind::Succeeded));
        assert!(answered || NO_SUCCESS_CASE.contains(&operation.as_str()), "{operation} is never answered");
        let refused = covered.contains(&(operation.as_str(), Kind::Rejected));
        assert!(refused || NO_REJECTION_CASE.contains(&operation.as_str()), "{operation} is never refused");
    }
    for (operation, _) in covered {
        assert!(operations.contains(operation), "{operation} is not in the schema");
    }
}

fn operations() -> BTreeSet<String> {
    let set =
        FileDescriptorSet::decode(DESCRIPTOR_SET).expect("the build script writes a valid descriptor set");
    let short = |package: &str| PACKAGES.iter().find(|(name, _)| *name == package).map(|(_, short)| *short);
    let mut operations = BTreeSet::new();
    for file in &set.file {
        let Some(package) = short(file.package()) else { continue };
        let methods = file.service.iter().flat_map(|service| &service.method);
        operations.extend(methods.map(|method| format!("{package}.{}", method.name())));
    }
    operations
}
