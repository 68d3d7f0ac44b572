//! Judges the facts of `berth status`, without I/O. What could not be read is unknown, never healthy.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use berth_process::version::with_commit;
use berth_proto::admin::v1::{AccessMode, Controller};
use berth_proto::host::v1::{DiskSpace, HostStatus};
use berth_proto::volume::v1::Volume;
use serde::Serialize;

use super::facts::{Certificate, Facts, Listed, ServiceCounts};
use crate::cmd::iam::enforce::GRACE_PERIOD;
use crate::names::{short, short_id};
use crate::time::{span_ms, unix_ms};
use crate::view::admin::controller_problems;
use crate::view::backup;
use crate::view::host::{disk_space, one_line};

mod maintenance;

/// A disk is reported once it is this full, and has less than [`LOW_BYTES`] left. The percentage alone would flag large
/// disks that have plenty of room.
const FULL_PERCENT: f64 = 85.0;
const LOW_BYTES: u64 = 20 << 30;
/// With less than this left, one image pull can fill the disk.
const EXHAUSTED_BYTES: u64 = 1 << 30;

/// A certificate is reported this long before it expires, or once a quarter of its lifetime is left if that is later.
/// Berth renews at a third, so a renewal that works causes no warning.
const EXPIRY_WARNING_MS: i64 = 30 * 86_400_000;

/// The number of versions that the summary names.
const VERSIONS_SHOWN: usize = 4;

#[derive(Debug, Serialize)]
pub(super) struct Report {
    /// False if something has failed or could not be read.
    pub(super) healthy: bool,
    pub(super) sections: Vec<Section>,
}

#[derive(Debug, Serialize)]
pub(super) struct Section {
    pub(super) name: &'static str,
    /// The level of the worst finding.
    pub(super) status: Level,
    pub(super) summary: String,
    /// The worst first.
    pub(super) findings: Vec<Finding>,
}

#[derive(Debug, Serialize)]
pub(super) struct Finding {
    pub(super) status: Level,
    pub(super) message: String,
}

/// How bad a finding is, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Level {
    Ok,
    Unknown,
    Warning,
    Failed,
}

pub(super) fn report(facts: &Facts, now_unix_ms: i64) -> Report {
    let mut sections = vec![
        controllers(&facts.controllers),
        hosts(facts),
        services(&facts.services),
        disks(&facts.hosts),
        certificates(facts, now_unix_ms),
        versions(facts),
        backups(facts, now_unix_ms),
    ];
    sections.extend(maintenance::sections(facts));
    sections.extend(volumes(facts));
    sections.extend(access(&facts.access));
    // Figures that are only missing, as they are for some seconds after an election, do not fail the check. Nor do unread
    // backups, because older controllers and policies do not know that call.
    let errors =
        [&facts.controllers.errors, &facts.hosts.errors, &facts.services.errors, &facts.certificates.errors];
    let healthy = errors.iter().all(|errors| errors.is_empty())
        && sections.iter().all(|section| section.status != Level::Failed);
    Report { healthy, sections }
}

/// Returns what is wrong with a certificate, if anything. One that no listener uses causes only a warning.
pub(super) fn certificate_problem(certificate: &Certificate, now_unix_ms: i64) -> Option<Finding> {
    let (summary, reason) = (&certificate.summary, certificate.failure_reason.as_str());
    let worst = if summary.in_use() { Level::Failed } else { Level::Warning };
    let (level, problem) = match summary.status() {
        "ISSUED" => {
            let end_ms = unix_ms(summary.not_after.as_ref()?);
            let lifetime_ms = end_ms.saturating_sub(summary.not_before.as_ref().map_or(0, unix_ms));
            let left_ms = end_ms.saturating_sub(now_unix_ms);
            if left_ms >= EXPIRY_WARNING_MS.min(lifetime_ms / 4) {
                return None;
            }
            (Level::Warning, format!("expires in {}", span_ms(left_ms)))
        }
        "PENDING_VALIDATION" if reason.is_empty() => (Level::Warning, "is not issued yet".to_owned()),
        "EXPIRED" => (worst, "has expired".to_owned()),
        _ => (worst, "could not be issued".to_owned()),
    };
    let colon = if reason.is_empty() { "" } else { ": " };
    Some(finding(level, &format!("{} {problem}{colon}{reason}", summary.domain_name())))
}

fn finding(status: Level, message: &str) -> Finding {
    Finding { status, message: one_line(message) }
}

fn section<T>(
    name: &'static str,
    listed: &Listed<T>,
    summary: String,
    mut findings: Vec<Finding>,
) -> Section {
    findings.extend(listed.errors.iter().map(|error| finding(Level::Unknown, error)));
    findings.sort_by_key(|finding| Reverse(finding.status));
    let is_unread = listed.items.is_empty() && !listed.errors.is_empty();
    let summary = if is_unread { "could not be read".to_owned() } else { summary };
    Section { name, status: findings.first().map_or(Level::Ok, |worst| worst.status), summary, findings }
}

/// Returns a section only if the operator has something to do.
fn access(listed: &Listed<AccessMode>) -> Option<Section> {
    let mode = listed.items.first()?;
    let warnings = mode.upgrade_warnings.iter().chain(&mode.policy_warnings).map(String::as_str);
    let messages = mode.grace_period.then_some(GRACE_PERIOD).into_iter().chain(warnings);
    let findings: Vec<Finding> = messages.map(|message| finding(Level::Warning, message)).collect();
    let summary = "`berth iam enforce --dry-run` lists what to change".to_owned();
    (!findings.is_empty()).then(|| section("access", listed, summary, findings))
}

/// Returns a section only if a volume has writers that no file or label declares together.
fn volumes(facts: &Facts) -> Option<Section> {
    let shared = facts.volumes.iter().filter(|volume| !volume.undeclared_writers.is_empty());
    let warning = |volume: &Volume| {
        finding(
            Level::Warning,
            &format!("{} is written by {}", volume.name, volume.undeclared_writers.join(" and ")),
        )
    };
    let findings: Vec<Finding> = shared.map(warning).collect();
    let summary = "some have undeclared writers; see docs/storage.md".to_owned();
    (!findings.is_empty()).then(|| section("volumes", &Listed::<()>::default(), summary, findings))
}

fn backups(facts: &Facts, now_unix_ms: i64) -> Section {
    let (listed, mut oldest_ms) = (&facts.backups, None);
    let unsaved = |image| {
        finding(
            Level::Warning,
            &format!("no registry or backup holds the image {image}; run `berth image push`"),
        )
    };
    let mut findings: Vec<Finding> = facts.local_images.iter().map(unsaved).collect();
    for one in &listed.items {
        let (name, status) = (backup::name(one), one.status.as_str());
        let age_ms = one
            .latest
            .as_ref()
            .and_then(|point| point.created_at.as_ref())
            .map(|at| now_unix_ms - unix_ms(at));
        let has = age_ms
            .map_or_else(|| "no backup".to_owned(), |age| format!("a backup from {} ago", span_ms(age)));
        let is_failing = one.awaits_restore || matches!(status, "FAILED" | "UNVERIFIED");
        let level = if is_failing { Level::Failed } else { Level::Warning };
        findings.extend(backup::errors(one).iter().map(|error| finding(level, error)));
        findings.extend(match status {
            _ if one.awaits_restore => Some(finding(level, &format!("{name} is not restored yet"))),
            "OFF" => Some(finding(Level::Ok, &format!("{name} has opted out, and has {has}"))),
            "OVERDUE" => Some(finding(Level::Failed, &format!("{name} has {has}, and the next is overdue"))),
            "NONE" | "DISABLED" | "FAILED" => Some(finding(Level::Warning, &format!("{name} has {has}"))),
            _ => Some(finding(Level::Ok, &format!("{name} has {has}"))),
        });
        oldest_ms = oldest_ms.max(age_ms.filter(|_| status != "OFF"));
    }
    let summary = match oldest_ms {
        _ if facts.is_drill => "this installation is a drill".to_owned(),
        _ if listed.items.iter().any(|one| one.status == "DISABLED") => {
            "not enabled; run `berth backup enable URL`".to_owned()
        }
        Some(age) => format!("the oldest is from {} ago", span_ms(age)),
        None => "none yet".to_owned(),
    };
    section("backups", listed, summary, findings)
}

fn controllers(listed: &Listed<Controller>) -> Section {
    let (all, mut findings) = (&listed.items, Vec::new());
    let leader = all.iter().find(|one| one.leader);
    if leader.is_none() && !all.is_empty() {
        findings.push(finding(Level::Failed, "there is no leader, so nothing can be changed"));
    }
    for one in all {
        if !one.reachable {
            findings.push(finding(Level::Failed, &format!("{} is unreachable", one.address)));
        } else if !one.voter {
            findings.push(finding(Level::Warning, &format!("{} does not vote yet", one.address)));
        }
        let level = if one.state_differs() { Level::Failed } else { Level::Warning };
        findings
            .extend(controller_problems(std::slice::from_ref(one)).lines().map(|line| finding(level, line)));
    }
    let reachable = all.iter().filter(|one| one.reachable).count();
    let leader = leader.map(|one| format!(", leader {}", one_line(&one.address))).unwrap_or_default();
    section("controllers", listed, format!("{reachable} of {} reachable{leader}", all.len()), findings)
}

fn host_name(host: &HostStatus) -> String {
    format!("{} ({})", host.name, short_id(&host.container_instance_id))
}

fn hosts(facts: &Facts) -> Section {
    let (listed, mut findings) = (&facts.hosts, Vec::new());
    let (removed, members): (Vec<_>, Vec<_>) =
        listed.items.iter().partition(|it| it.revoked && !it.agent_connected);
    for host in removed {
        let held =
            facts.volumes.iter().filter(|it| short(&it.container_instance_arn) == host.container_instance_id);
        let held = Vec::from_iter(held.map(|volume| volume.name.as_str())).join(", ");
        let advice = if held.is_empty() {
            format!("; run `berth instance deregister {} --force`", short_id(&host.container_instance_id))
        } else {
            format!(", and still holds {held}. Restore each elsewhere, or release and delete it")
        };
        findings.push(finding(Level::Warning, &format!("{} was removed{advice}", host_name(host))));
    }
    for host in &members {
        // Hosts are drained for maintenance, during which they may be off.
        let is_draining = host.status == "DRAINING";
        let level = if is_draining || maintenance::is_rebooting(facts, host) {
            Level::Warning
        } else {
            Level::Failed
        };
        let problem = match (host.agent_connected, host.faults.is_empty(), is_draining) {
            (false, _, false) => "is not connected".to_owned(),
            (false, _, true) => "is draining and not connected".to_owned(),
            (true, false, _) => format!("is impaired: {}", host.faults.join("; ")),
            (true, true, true) => "is draining".to_owned(),
            (true, true, false) => continue,
        };
        findings.push(finding(level, &format!("{} {problem}", host_name(host))));
    }
    if listed.items.is_empty() && listed.errors.is_empty() {
        findings.push(finding(Level::Warning, "no host has joined, so no task can run"));
    }
    let connected = listed.items.iter().filter(|host| host.agent_connected).count();
    section("hosts", listed, format!("{connected} of {} connected", members.len()), findings)
}

fn services(listed: &Listed<ServiceCounts>) -> Section {
    let mut all: Vec<&ServiceCounts> = listed.items.iter().collect();
    // Services that are down come before those that only lack some tasks.
    all.sort_by_key(|service| service.running > 0 && service.outage.is_none());
    let findings = all.into_iter().filter_map(service_problem).collect();
    let complete = listed
        .items
        .iter()
        .filter(|service| service.running >= service.desired && service.outage.is_none())
        .count();
    section(
        "services",
        listed,
        format!("{complete} of {} have all their tasks", listed.items.len()),
        findings,
    )
}

fn service_problem(service: &ServiceCounts) -> Option<Finding> {
    let ServiceCounts { desired, running, pending, lost, .. } = *service;
    let (level, problem) = if service.outage.is_some() {
        (Level::Failed, "is down")
    } else if running >= desired {
        service.has_failed_deployment.then_some((Level::Warning, "has a failed deployment"))?
    } else if running == 0 && service.can_sleep && lost == 0 {
        (Level::Warning, "is waking")
    } else if running == 0 {
        (Level::Failed, "is down")
    } else if running.saturating_add(pending) >= desired {
        (Level::Warning, "is starting tasks")
    } else {
        (Level::Failed, "lacks tasks")
    };
    let lost = if lost > 0 { format!(", {lost} on lost hosts") } else { String::new() };
    let reason = service.outage.as_ref().map(|reason| format!(". {reason}")).unwrap_or_default();
    Some(finding(level, &format!("{} {problem}: {running} of {desired} running{lost}{reason}", service.name)))
}

fn disks(listed: &Listed<HostStatus>) -> Section {
    let (mut findings, mut unmeasured) = (Vec::new(), 0_usize);
    let mut fullest: Option<(&HostStatus, DiskSpace)> = None;
    for host in listed.items.iter().filter(|host| host.agent_connected) {
        unmeasured += usize::from(host.docker_disk.is_none());
        let mut reported = Level::Ok;
        for (owner, disk) in [("Docker's", host.docker_disk), ("the agent's", host.agent_disk)] {
            let Some(disk) = disk else { continue };
            if fullest.is_none_or(|(_, other)| other.used_percent < disk.used_percent) {
                fullest = Some((host, disk));
            }
            // Both are usually the same file system, so the second is named only if it is worse.
            let level = disk_level(disk);
            if level > reported {
                reported = level;
                findings.push(finding(
                    level,
                    &format!("{}: {owner} disk is {}", host_name(host), disk_space(disk)),
                ));
            }
        }
    }
    if unmeasured > 0 {
        findings
            .push(finding(Level::Unknown, &format!("connected hosts without a recent sample: {unmeasured}")));
    }
    let summary = match fullest {
        Some((host, disk)) => one_line(&format!("the fullest is on {}: {}", host.name, disk_space(disk))),
        None => "none measured".to_owned(),
    };
    let mut disks = section("disks", listed, summary, findings);
    if fullest.is_none() {
        disks.status = Level::Unknown;
    }
    disks
}

fn disk_level(disk: DiskSpace) -> Level {
    match disk.available_bytes {
        _ if disk.used_percent < FULL_PERCENT => Level::Ok,
        Some(bytes) if bytes < EXHAUSTED_BYTES => Level::Failed,
        Some(bytes) if bytes >= LOW_BYTES => Level::Ok,
        _ => Level::Warning,
    }
}

fn certificates(facts: &Facts, now_unix_ms: i64) -> Section {
    let all = &facts.certificates.items;
    let mut findings: Vec<Finding> =
        all.iter().filter_map(|one| certificate_problem(one, now_unix_ms)).collect();
    let mut summary = format!("{} of {} in order", all.len() - findings.len(), all.len());
    match facts.ca_expires_at.as_ref().map(|end| unix_ms(end).saturating_sub(now_unix_ms)) {
        None => findings.push(finding(Level::Unknown, "the expiry of the installation's CA is unknown")),
        Some(left_ms) if left_ms <= 0 => {
            findings.push(finding(Level::Failed, "the installation's CA has expired"))
        }
        Some(left_ms) if left_ms < EXPIRY_WARNING_MS => {
            let message =
                format!("the installation's CA expires in {}; `berth rotate` replaces it", span_ms(left_ms));
            findings.push(finding(Level::Warning, &message));
        }
        Some(_) => summary += ", and the CA is valid",
    }
    section("certificates", &facts.certificates, summary, findings)
}

fn versions(facts: &Facts) -> Section {
    let controllers = facts.controllers.items.iter().map(|one| (&one.version, &one.commit));
    let agents = facts.hosts.items.iter().map(|one| (&one.version, &one.commit));
    let (mut counts, mut unknown) = (BTreeMap::<String, usize>::new(), 0_usize);
    for (version, commit) in controllers.chain(agents) {
        if version.is_empty() {
            unknown += 1;
        } else {
            *counts.entry(one_line(&with_commit(version, commit))).or_default() += 1;
        }
    }
    let mut findings = Vec::new();
    if counts.len() > 1 {
        findings.push(finding(Level::Warning, "versions are mixed; `berth upgrade` brings all hosts to one"));
    }
    if unknown > 0 {
        let message = format!("without a version, because just started or older than 0.4.0: {unknown}");
        findings.push(finding(Level::Unknown, &message));
    }
    if !facts.controllers.errors.is_empty() || !facts.hosts.errors.is_empty() {
        findings.push(finding(Level::Unknown, "not all controllers and hosts could be read"));
    }
    let shown: Vec<String> = counts
        .iter()
        .take(VERSIONS_SHOWN)
        .map(|(version, count)| format!("{count} with {version}"))
        .collect();
    let summary = if shown.is_empty() { "none reported".to_owned() } else { shown.join(", ") };
    Section {
        name: "versions",
        status: findings.first().map_or(Level::Ok, |worst| worst.status),
        summary,
        findings,
    }
}
