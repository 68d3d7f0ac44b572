//! Turns the facts about a host into checks, without any I/O. This file judges Docker, the clock and the disks.

use berth_process::start_failure::Failure;
use berth_process::token::LEEWAY;
use serde_json::Value;

use super::facts::{DOCKER_SETTINGS, Disk, Facts};
use super::probe::Ran;
use super::report::{Check, Status};
use crate::terminal::one_line;
use crate::time::span_ms;

pub(super) mod firewall;
mod network;
#[cfg(test)]
mod tests;

/// The oldest major version of Docker that passes. Older engines can deadlock, and prune named volumes too.
const DOCKER_MAJOR_MIN: u32 = 23;

/// A clock that is further off is not being synchronised.
const CLOCK_WARNING_MS: u64 = 5_000;

/// A disk is full, or nearly so, if it has less than both these bytes and this percentage free. Either measure alone
/// would misjudge very large or very small disks.
const DISK_FULL: (u64, u64) = (256 << 20, 10);
const DISK_NEARLY_FULL: (u64, u64) = (2 << 30, 15);

pub(super) fn judge(facts: &Facts) -> Vec<Check> {
    let mut checks = Vec::from_iter(facts.start_failures.iter().map(start_failure));
    checks.push(network::address(facts));
    checks.extend(network::peers(facts));
    checks.extend(firewall::firewall(facts));
    if facts.settings.runs_tasks {
        checks.extend(docker(facts));
        checks.extend(network::ranges(facts));
    }
    checks.extend([clock(facts), disk(facts)]);
    checks.into_iter().map(|check| check.on(&facts.settings.host_name)).collect()
}

fn start_failure(failure: &Failure) -> Check {
    let detail = format!("{} cannot start: {}", failure.server.program(), one_line(failure.cause.trim()));
    Check::new("start", Status::Failed, detail).cure("Correct that. It then starts by itself.")
}

/// Quotes a name from the host for a shell.
fn quoted(word: &str) -> String {
    shlex::try_quote(word).unwrap_or_default().into_owned()
}

fn docker(facts: &Facts) -> Vec<Check> {
    let down = |reason: &str| {
        let check = Check::new("docker", Status::Failed, format!("Docker does not answer: {reason}"));
        if reason.contains("permission denied") {
            return vec![Check { status: Status::Warning, ..check }.cure("Run this as root.")];
        }
        vec![
            check
                .cure("Start Docker. `journalctl -u docker` says why it stopped.")
                .command("systemctl restart docker"),
        ]
    };
    let info: Value = match &facts.docker {
        Ran::Printed(text) => serde_json::from_str(text).unwrap_or_default(),
        Ran::Failed(reason) => return down(reason),
        Ran::TimedOut => {
            let check = Check::new("docker", Status::Warning, "`docker info` did not end in time");
            return vec![check.cure("If this repeats, Docker hangs: restart it.")];
        }
        Ran::Missing => {
            let check =
                Check::new("docker", Status::Failed, "Docker is not installed").cure("Install Docker.");
            return vec![
                check
                    .command("apt-get update && apt-get install -y docker.io")
                    .command("command -v docker || apt-get install -y docker-cli"),
            ];
        }
    };
    let Some(version) = info["ServerVersion"].as_str().filter(|version| !version.is_empty()) else {
        return down(info["ServerErrors"][0].as_str().unwrap_or("it reports no version"));
    };
    let major = version.split('.').next().and_then(|major| major.parse::<u32>().ok());
    let engine = if major.is_some_and(|major| major < DOCKER_MAJOR_MIN) {
        Check::new("docker", Status::Warning, format!("Docker {version} can deadlock, and its `prune --volumes` deletes the volumes of stopped services"))
            .cure(format!("Upgrade to Docker {DOCKER_MAJOR_MIN} or later. To free space, use `berth disk prune`."))
    } else {
        Check::new("docker", Status::Ok, format!("Docker {version}"))
    };
    // The rules and the settings of another engine are not the ones that were read.
    if facts.settings.docker_host.is_some() {
        return vec![engine];
    }
    vec![engine, docker_rules(facts), live_restore(&info, &facts.docker_settings)]
}

fn docker_rules(facts: &Facts) -> Check {
    let (rules, check) = (&facts.rules, |status, detail: &str| Check::new("docker-rules", status, detail));
    if facts.docker_settings["iptables"] == false || facts.docker_settings["bridge"] == "none" {
        return check(Status::Ok, "Docker is configured without rules of its own");
    }
    if rules.objects("table").any(|table| table["name"] == "docker-bridges") {
        return check(Status::Ok, "Docker's nftables rules are in place");
    }
    let (Some(filter), Some(nat)) = (&rules.filter, &rules.nat) else {
        return check(Status::Warning, "cannot read the rules")
            .cure("Run this as root, with iptables installed.");
    };
    if filter.contains("-j DOCKER") && nat.contains("-j DOCKER") {
        return check(Status::Ok, "Docker's iptables rules are in place");
    }
    check(
        Status::Failed,
        "Docker's firewall rules are gone, so tasks cannot publish ports or reach other hosts",
    )
    .cure(
        "Restart Docker, which stops its containers unless live-restore is on. Remove `flush ruleset` from \
             /etc/nftables.conf, or the next reload deletes the rules again.",
    )
    .command("systemctl restart docker")
}

fn live_restore(info: &Value, settings: &Value) -> Check {
    if info["LiveRestoreEnabled"] == true {
        return Check::new("live-restore", Status::Ok, "containers keep running while Docker restarts");
    }
    // The file is edited in place, because its other settings can hold passwords that must not be printed.
    let edit = match settings.as_object().filter(|settings| !settings.is_empty()) {
        Some(settings) if settings.contains_key("live-restore") => {
            format!(r#"sed -i -E 's/("live-restore"\s*:\s*)false/\1true/' {DOCKER_SETTINGS}"#)
        }
        Some(_) => format!(r#"sed -i '0,/{{/s//{{"live-restore": true,/' {DOCKER_SETTINGS}"#),
        None => format!(
            r#"mkdir -p /etc/docker && {{ grep -qs : {DOCKER_SETTINGS} || echo '{{"live-restore": true}}' >{DOCKER_SETTINGS}; }}"#
        ),
    };
    Check::new("live-restore", Status::Warning, "a restart of Docker stops every task of this host")
        .cure("Turn on Docker's live-restore. This restarts no container.")
        .command(edit)
        .command("systemctl reload docker")
}

fn clock(facts: &Facts) -> Check {
    // A host that agrees with one controller elsewhere is not to blame for another's clock.
    let offsets = facts.controllers.iter().filter_map(|one| Some((one.is_local, one.offset_ms?)));
    let offset_ms = offsets.min_by_key(|(is_local, ms)| (*is_local, ms.unsigned_abs())).map(|(_, ms)| ms);
    let says =
        |line: &str| facts.time_service.as_ref().is_some_and(|text| text.lines().any(|one| one == line));
    let (status, detail) = match offset_ms {
        Some(ms) if ms.unsigned_abs() > CLOCK_WARNING_MS => {
            let is_rejected = u128::from(ms.unsigned_abs()) >= LEEWAY.as_millis();
            let (span, side) = (span_ms(ms.saturating_abs()), if ms > 0 { "ahead of" } else { "behind" });
            let status = if is_rejected { Status::Failed } else { Status::Warning };
            (status, format!("the clock is {span} {side} the controllers'"))
        }
        _ if says("NTPSynchronized=no") => (Status::Warning, "the clock is not synchronised".to_owned()),
        Some(_) => return Check::new("clock", Status::Ok, "the clock agrees with the controllers'"),
        None if says("NTPSynchronized=yes") => return Check::new("clock", Status::Ok, "synchronised by NTP"),
        None => {
            return Check::new("clock", Status::Warning, "the clock could not be compared with another")
                .cure("Pass --controllers and --ca-pin, with a controller that runs.");
        }
    };
    let mut check = Check::new("clock", status, detail).cure(
        "Synchronise the clock with NTP, which needs outgoing 123/udp. Controllers reject a host whose clock is a minute off.",
    );
    if says("CanNTP=no") {
        check = check.command("apt-get update && apt-get install -y systemd-timesyncd");
    }
    check.command("timedatectl set-ntp false && timedatectl set-ntp true")
}

fn disk(facts: &Facts) -> Check {
    let below = |(bytes, percent): (u64, u64)| {
        let is_low = |disk: &&Disk| disk.free_bytes < bytes.min(disk.total_bytes / 100 * percent);
        facts.disks.iter().find(is_low)
    };
    let free = |disk: &Disk| format!("{} has {} MiB free", disk.path, disk.free_bytes >> 20);
    let (status, detail) = if let Some(disk) = below(DISK_FULL) {
        (Status::Failed, free(disk))
    } else if let Some(disk) = facts.disks.iter().find(|disk| disk.lacks_inodes) {
        (Status::Failed, format!("{} has run out of inodes", disk.path))
    } else if let Some(disk) = below(DISK_NEARLY_FULL) {
        (Status::Warning, free(disk))
    } else if facts.disks.is_empty() {
        return Check::new("disk", Status::Warning, "cannot measure /var/lib").cure("Check it with `df`.");
    } else {
        return Check::new("disk", Status::Ok, facts.disks.iter().map(free).collect::<Vec<_>>().join(", "));
    };
    let check = Check::new("disk", status, detail)
        .cure("Free space, or enlarge the disk. These commands delete caches and old journals, but no images or volumes.")
        .command("! command -v apt-get >/dev/null || apt-get clean")
        .command("journalctl --vacuum-size=200M");
    if matches!(facts.docker, Ran::Printed(_)) {
        check.command("docker builder prune --force")
    } else {
        check
    }
}
