//! Tests of the judgement and the screen of `berth status`.

use berth_proto::acm::v1::CertificateSummary;
use berth_proto::admin::v1::Controller;
use berth_proto::backup::v1::{BackupStatus, RecoveryPoint};
use berth_proto::host::v1::{DiskSpace, HostStatus};
use berth_proto::volume::v1::Volume;
use prost_types::Timestamp;

use super::facts::{Certificate, Facts, Listed, ServiceCounts};
use super::judge::{Level, report};
use super::render;
use crate::output::{ColorChoice, Format, Output};

const NOW_MS: i64 = 1_000 * 86_400_000;

/// A change to healthy facts, the section and level that it causes, whether that is still healthy, and the finding.
type Row = (fn(&mut Facts), &'static str, Level, bool, &'static str);

fn in_days(days: i64) -> Option<Timestamp> {
    Some(Timestamp { seconds: NOW_MS / 1_000 + days * 86_400, nanos: 0 })
}

fn disk(used_percent: f64, available_mib: u64) -> Option<DiskSpace> {
    Some(DiskSpace { used_percent, available_bytes: Some(available_mib << 20) })
}

fn listed<T>(item: T) -> Listed<T> {
    Listed { items: vec![item], errors: Vec::new() }
}

fn healthy() -> Facts {
    let summary = CertificateSummary {
        domain_name: Some("shop.example".into()),
        status: Some("ISSUED".into()),
        in_use: Some(true),
        not_before: in_days(-62),
        not_after: in_days(28),
        ..CertificateSummary::default()
    };
    Facts {
        controllers: listed(Controller {
            address: "a:7400".into(),
            voter: true,
            leader: true,
            reachable: true,
            version: "0.4.0".into(),
            ..Controller::default()
        }),
        hosts: listed(HostStatus {
            container_instance_id: "0123".into(),
            name: "m1".into(),
            status: "ACTIVE".into(),
            agent_connected: true,
            version: "0.4.0".into(),
            docker_disk: disk(95.0, 51_200),
            ..HostStatus::default()
        }),
        services: listed(ServiceCounts {
            name: "default/db".into(),
            desired: 2,
            running: 2,
            ..Default::default()
        }),
        certificates: listed(Certificate { summary, failure_reason: String::new() }),
        ca_expires_at: in_days(900),
        access: Listed::default(),
        backups: listed(BackupStatus {
            cluster: "default".into(),
            volume: "db".into(),
            status: "OK".into(),
            latest: Some(RecoveryPoint { created_at: in_days(-3), ..Default::default() }),
            ..Default::default()
        }),
        volumes: vec![Volume {
            name: "default/db".into(),
            container_instance_arn: "arn:aws:ecs:us-east-1:0:container-instance/default/0123".into(),
            ..Volume::default()
        }],
        ..Facts::default()
    }
}

fn screen(facts: &Facts) -> String {
    render(&report(facts, NOW_MS), &Output::new(Format::Table, ColorChoice::Never, false))
}

fn tasks(facts: &mut Facts, running: i32, pending: i32, lost: i32) {
    let service = &mut facts.services.items[0];
    (service.running, service.pending, service.lost) = (running, pending, lost);
}

fn certificate(facts: &mut Facts, status: &str, reason: &str) {
    facts.certificates.items[0].summary.status = Some(status.to_owned());
    facts.certificates.items[0].failure_reason = reason.to_owned();
}

#[test]
fn a_healthy_installation_takes_a_line_for_each_section_and_backup() {
    let expected = "\
controllers   ok       1 of 1 reachable, leader a:7400
hosts         ok       1 of 1 connected
services      ok       1 of 1 have all their tasks
disks         ok       the fullest is on m1: 95% full, 50.00 GiB left
certificates  ok       1 of 1 in order, and the CA is valid
versions      ok       2 with 0.4.0
backups       ok       the oldest is from 3d ago
  default/db has a backup from 3d ago
";
    let mut facts = healthy();
    // A lost task that has been replaced is no longer a problem of its service.
    tasks(&mut facts, 2, 0, 1);
    assert_eq!(screen(&facts), expected);
    assert!(report(&facts, NOW_MS).healthy);
}

#[test]
fn each_problem_is_named_in_its_section_and_decides_the_exit_code() {
    use Level::{Failed, Unknown, Warning};
    let rows: &[Row] = &[
        (|it| it.controllers.items[0].leader = false, "controllers", Failed, false, "no leader"),
        (|it| it.controllers.items[0].reachable = false, "controllers", Failed, false, "unreachable"),
        (|it| it.controllers.items[0].state_differs = Some(true), "controllers", Failed, false, "differs"),
        (|it| it.controllers.items[0].clock_offset_ms = Some(9_000), "controllers", Warning, true, "clock"),
        (
            |it| it.hosts.items[0].agent_connected = false,
            "hosts",
            Failed,
            false,
            "m1 (0123) is not connected",
        ),
        (|it| it.hosts.items[0].faults.push("a\u{1b}b".into()), "hosts", Failed, false, "impaired: a b"),
        (|it| it.hosts.items[0].status = "DRAINING".into(), "hosts", Warning, true, "is draining"),
        (|it| it.hosts.errors.push("denied".into()), "hosts", Unknown, false, "denied"),
        (|it| it.hosts.errors.push("denied".into()), "disks", Unknown, false, "denied"),
        (|it| tasks(it, 0, 0, 2), "services", Failed, false, "is down: 0 of 2 running, 2 on lost hosts"),
        (
            |it| it.services.items[0].outage = Some("Why.".into()),
            "services",
            Failed,
            false,
            "is down: 2 of 2 running. Why.",
        ),
        (
            |it| (it.services.items[0].can_sleep, it.services.items[0].running) = (true, 0),
            "services",
            Warning,
            true,
            "is waking",
        ),
        (|it| tasks(it, 1, 0, 0), "services", Failed, false, "lacks tasks"),
        (|it| tasks(it, 1, 1, 0), "services", Warning, true, "is starting tasks"),
        (
            |it| it.services.items[0].has_failed_deployment = true,
            "services",
            Warning,
            true,
            "failed deployment",
        ),
        (|it| it.services.errors.push("denied".into()), "services", Unknown, false, "denied"),
        (|it| it.hosts.items[0].docker_disk = disk(90.0, 4_096), "disks", Warning, true, "Docker's disk"),
        (|it| it.hosts.items[0].agent_disk = disk(99.0, 100), "disks", Failed, false, "the agent's disk"),
        (|it| it.hosts.items[0].docker_disk = None, "disks", Unknown, true, "without a recent sample"),
        (
            |it| it.certificates.items[0].summary.not_after = in_days(9),
            "certificates",
            Warning,
            true,
            "in 9d",
        ),
        (|it| certificate(it, "EXPIRED", ""), "certificates", Failed, false, "shop.example has expired"),
        (|it| certificate(it, "PENDING_VALIDATION", ""), "certificates", Warning, true, "not issued yet"),
        (
            |it| certificate(it, "PENDING_VALIDATION", "no DNS"),
            "certificates",
            Failed,
            false,
            "issued: no DNS",
        ),
        (|it| it.backups.items[0].status = "OVERDUE".into(), "backups", Failed, false, "is overdue"),
        (|it| it.backups.items[0].status = "DISABLED".into(), "backups", Warning, true, "default/db has"),
        (|it| it.backups.items[0].awaits_restore = true, "backups", Failed, false, "not restored yet"),
        (|it| it.backups.items[0].recovery_error = "no lease".into(), "backups", Warning, true, "no lease"),
        (|it| it.local_images.push("shop:1".into()), "backups", Warning, true, "holds the image shop:1"),
        (
            |it| it.volumes[0].undeclared_writers = vec!["a".into(), "b".into()],
            "volumes",
            Warning,
            true,
            "by a and b",
        ),
        (
            |it| (it.hosts.items[0].revoked, it.hosts.items[0].agent_connected) = (true, false),
            "hosts",
            Warning,
            true,
            "was removed, and still holds default/db",
        ),
        (|it| it.backups.errors.push("denied".into()), "backups", Unknown, true, "denied"),
        (|it| it.ca_expires_at = in_days(9), "certificates", Warning, true, "CA expires in 9d"),
        (|it| it.hosts.items[0].commit = "af7cb93f".into(), "versions", Warning, true, "mixed"),
        (|it| it.controllers.items[0].version.clear(), "versions", Unknown, true, "older than 0.4.0"),
    ];
    for (change, name, level, is_healthy, text) in rows {
        let mut facts = healthy();
        change(&mut facts);
        let judged = report(&facts, NOW_MS);
        let section = judged.sections.iter().find(|section| section.name == *name).unwrap();
        assert_eq!((section.status, judged.healthy), (*level, *is_healthy), "{text}: {section:?}");
        assert!(section.findings[0].message.contains(*text), "{text}: {section:?}");
    }
}

#[test]
fn an_outage_of_a_thousand_hosts_fits_on_one_screen() {
    let mut facts = healthy();
    let lost = HostStatus { agent_connected: false, ..facts.hosts.items[0].clone() };
    facts.hosts.items = vec![lost; 1_000];
    let text = screen(&facts);
    assert!(text.lines().count() < 24 && text.contains("and 995 more"), "{text}");
}
