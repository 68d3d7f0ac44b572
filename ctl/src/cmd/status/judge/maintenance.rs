//! The sections of `berth status` for ingress, reboots and service groups. Each is shown only if it has something to say.

use berth_proto::host::v1::HostStatus;

use super::super::facts::{Facts, Listed};
use super::{Finding, Level, Section, finding, section};
use crate::cmd::reboot;

pub(super) fn sections(facts: &Facts) -> Vec<Section> {
    let groups =
        facts.reboots.group_warnings.iter().map(|warning| finding(Level::Warning, warning)).collect();
    let all = [
        ("ingress", "`berth ingress describe` has the settings", ingress(facts)),
        ("reboots", "`berth reboot status` has the details", reboots(facts)),
        ("groups", "some would lose several members with one host", groups),
    ];
    let shown = all.into_iter().filter(|(.., findings)| !findings.is_empty());
    shown
        .map(|(name, summary, findings)| {
            section(name, &Listed::<()>::default(), summary.to_owned(), findings)
        })
        .collect()
}

pub(super) fn is_rebooting(facts: &Facts, host: &HostStatus) -> bool {
    facts
        .reboots
        .hosts
        .iter()
        .any(|it| it.container_instance_id == host.container_instance_id && it.status == "REBOOTING")
}

fn ingress(facts: &Facts) -> Vec<Finding> {
    let findings = facts.ingress.iter().map(|(prefix, status)| {
        let hosts = Vec::from_iter(status.hosts.iter().map(|host| host.name.as_str())).join(", ");
        match status.status.as_str() {
            "PUBLISHED" => finding(Level::Ok, &format!("{prefix}clients are sent to {hosts}")),
            "FAILED" => finding(Level::Failed, &format!("{prefix}{}", status.reason)),
            _ => finding(Level::Warning, &format!("{prefix}{}", status.reason)),
        }
    });
    findings.collect()
}

fn reboots(facts: &Facts) -> Vec<Finding> {
    let findings = facts.reboots.hosts.iter().map(|host| match host.status.as_str() {
        "FAILED" => {
            finding(Level::Failed, &format!("{}. `berth reboot cancel` dismisses this", reboot::line(host)))
        }
        "REQUIRED" if host.reason.is_empty() => {
            finding(Level::Ok, &format!("{} reboots in the next window", host.name))
        }
        _ => finding(Level::Warning, &reboot::line(host)),
    });
    findings.collect()
}
