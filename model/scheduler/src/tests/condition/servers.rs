//! Tests that a server's failed start or full disk takes the place of the advice to restart it.

use berth_proto::host::v1::ReportStartFailuresRequest;

use super::site::Site;

/// Reports that `program` cannot start on the second host.
pub(super) fn fail_start(site: &mut Site, program: &str) {
    let causes = [(program.to_owned(), "the key is empty".to_owned())].into();
    let report = ReportStartFailuresRequest { host_name: "m2".to_owned(), causes };
    site.observed.inspections.get_mut("2").unwrap().start_failures.push(report);
}

/// Returns the cause of the condition that explains the one of this kind.
fn explanation(site: &Site, kind: &str) -> String {
    let conditions = site.listed().conditions;
    let effect = conditions.iter().find(|condition| condition.kind == kind).unwrap();
    conditions.iter().find(|condition| condition.id == effect.caused_by).unwrap().cause.clone()
}

#[test]
fn a_failed_start_explains_a_missing_server_until_that_is_back() {
    let mut site = Site::new();
    site.power(2, false);
    fail_start(&mut site, "berth-agent");
    fail_start(&mut site, "berth-controller");
    assert_eq!(explanation(&site, "host-lost"), "berth-agent on m2 cannot start: the key is empty");
    assert_eq!(
        explanation(&site, "controller-down"),
        "berth-controller on m2 cannot start: the key is empty"
    );
    site.power(2, true);
    assert!(site.listed().conditions.iter().all(|condition| condition.kind != "cannot-start"));
}

#[test]
fn a_full_disk_explains_an_unreachable_controller() {
    let mut site = Site::new();
    site.observed.controllers[1].reachable = false;
    site.observed.inspections.get_mut("2").unwrap().full_directory = "/data".to_owned();
    assert!(explanation(&site, "controller-down").contains("m2:7400 is full at /data"));
}
