//! Plants each fault that `berth doctor` names on a whole machine, runs the printed commands, and sees the fault gone.
//!
//! The machines share a clock and a disk with the tests. So libfaketime shifts the clock of `berth` alone, and a
//! stand-in for `timedatectl` corrects it. The full disk is a small file system that also holds apt's cache.

use std::fs::File;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use berth_tests::harness::site::{CLIENT, Site, System, require_system};
use berth_tests::harness::wait::until;
use serde_json::Value;

const PATIENCE: Duration = Duration::from_secs(120);

/// The host with a controller, and the one beside it.
const FIRST: &str = "m1";
const SECOND: &str = "m2";

/// Makes the commands of the test use what `CLOCK` sets up.
const PRELUDE: &str = "PATH=/opt/clock:$PATH; [ ! -d /opt/clock ] || . /opt/clock/environment";
const CLOCK: &str = r#"mkdir /opt/clock; cd /opt/clock; echo +10m >offset
    echo 'berth() { LD_PRELOAD=/opt/libfaketime.so FAKETIME_TIMESTAMP_FILE=/opt/clock/offset \
        FAKETIME_DONT_FAKE_MONOTONIC=1 command berth "$@"; }' >environment
    printf '%s\n' '#!/bin/sh' '[ "$*" != "set-ntp true" ] || echo +0 >/opt/clock/offset' >timedatectl
    chmod +x timedatectl"#;

/// The host, the check, a part of its detail, the line that plants the fault, and one that tidies up after the cure.
const FAULTS: [[&str; 5]; 18] = [
    [SECOND, "address", "at 127.0.0.1", "set_address 127.0.0.1", ""],
    [SECOND, "address", "10.0.0.99", "set_address 10.0.0.99", ""],
    [
        SECOND,
        "address",
        "reaches the others from",
        "ip address add 192.168.9.1/32 dev eth0; set_address 192.168.9.1",
        "ip address delete 192.168.9.1/32 dev eth0",
    ],
    [SECOND, "agent", "does not answer", "systemctl stop berth-agent", ""],
    [FIRST, "peers", "refuses", "systemctl stop berth-controller", ""],
    [
        FIRST,
        "firewall",
        "nftables blocks",
        "nft 'add table inet own; add chain inet own incoming { type filter hook input priority 0; policy drop; };
            add rule inet own incoming iif lo accept; add rule inet own incoming ct state established accept'",
        "nft delete table inet own",
    ],
    [
        FIRST,
        "firewall",
        "iptables blocks",
        "iptables -A INPUT -p udp --dport 4789 -j DROP",
        "iptables -D INPUT -p udp --dport 4789 -j DROP; iptables -D INPUT -s 10.0.0.0/24 -p udp --dport 4789 -j ACCEPT",
    ],
    [FIRST, "firewall", "ufw blocks", "ufw --force enable", "ufw disable"],
    [FIRST, "firewall", "firewalld blocks", "systemctl start firewalld", "systemctl stop firewalld"],
    [SECOND, "docker", "does not answer", "systemctl stop docker.socket docker", ""],
    [SECOND, "docker", "not installed", "apt-get remove docker.io docker-cli", "systemctl start docker"],
    [SECOND, "docker-rules", "are gone", "nft flush ruleset", ""],
    [
        SECOND,
        "live-restore",
        "stops every task",
        r#"sed -i -E 's/("live-restore": *)true/\1false/' /etc/docker/daemon.json; systemctl reload docker"#,
        "",
    ],
    [SECOND, "ranges", "10.95.255.1", "docker network create --subnet 10.95.255.0/24 clash", ""],
    [
        SECOND,
        "ranges",
        "ts-input",
        "iptables -N ts-input; iptables -A ts-input -s 10.80.0.0/12 ! -i tailscale0 -j DROP
            iptables -I INPUT -j ts-input",
        "iptables -D INPUT -j ts-input",
    ],
    [SECOND, "clock", "ahead of", CLOCK, "rm -r /opt/clock"],
    [
        SECOND,
        "disk",
        "berth-controller has 0 MiB",
        "mkdir -p /var/cache/apt/archives /var/lib/berth-controller
            mount -t tmpfs -o size=8m tmpfs /var/cache/apt/archives
            mount --bind /var/cache/apt/archives /var/lib/berth-controller
            head -c 8100000 /dev/zero >/var/cache/apt/archives/large.deb",
        "umount /var/lib/berth-controller /var/cache/apt/archives",
    ],
    [
        SECOND,
        "disk",
        "inodes",
        "mount -t tmpfs -o size=8m,nr_inodes=200 tmpfs /var/cache/apt/archives
            mount --bind /var/cache/apt/archives /var/lib/berth-controller
            cd /var/cache/apt/archives; mkdir partial; touch lock {1..200}.deb || true",
        "umount /var/lib/berth-controller /var/cache/apt/archives",
    ],
];

/// Defines a shell function for `FAULTS`.
const SET_ADDRESS: &str = r#"set_address() {
    sed -i -E "s/--address[ =][0-9.]+ ?//; s/^BERTH_FLAGS=/&--address $1 /" /etc/berth/agent.env
}"#;

#[tokio::test(flavor = "multi_thread")]
async fn each_fault_is_named_and_its_commands_cure_it() {
    let Some(disk) = require_system(System::Debian13) else { return };
    let site = Site::boot(&disk, 2).await.unwrap();
    site.install_all().unwrap();
    until("the new fleet passes", PATIENCE, async || site.berth("doctor")).await;

    let library = format!("/usr/lib/{}-linux-gnu/faketime/libfaketime.so.1", std::env::consts::ARCH);
    let library = File::open(library).expect("libfaketime is installed");
    assert!(site.command(SECOND, "cat >/opt/libfaketime.so").stdin(library).status().unwrap().success());

    for [host, name, detail, plant, tidy] in FAULTS {
        site.run(host, &format!("{SET_ADDRESS}\n{plant}")).unwrap();
        cure(&site, host, name, detail).await;
        site.run(host, tidy).unwrap();
    }
    a_narrow_path_is_cured(&site).await;
    join_checks_the_host(&site);
    the_bundle_has_no_secrets(&site);

    site.power_off(&[SECOND]).unwrap();
    let ended = site.try_run(CLIENT, "berth doctor").unwrap();
    let text = String::from_utf8_lossy(&ended.stdout);
    assert!(ended.status.code() == Some(1) && text.contains("m2: ssh: the host was not checked"), "{text}");
}

/// Waits until the fault is named, runs its commands, and waits until it is gone.
async fn cure(site: &Site, host: &str, name: &str, detail: &str) {
    let check = until(&format!("{name} says {detail:?}"), PATIENCE, async || {
        let findings = findings(site, host)?;
        let check = findings.iter().find(|check| is_about(check, name, detail));
        check.cloned().with_context(|| format!("{findings:#?}"))
    })
    .await;
    for (index, command) in check["commands"].as_array().unwrap().iter().enumerate() {
        if index == 1 && detail.starts_with("firewalld") {
            // The agent does this at some time after firewalld has started.
            site.run(host, "firewall-cmd --reload").unwrap();
        }
        let quoted = command.as_str().unwrap().replace('\'', r"'\''");
        site.run(host, &format!("{PRELUDE}; sh -c '{quoted}'")).unwrap();
    }
    until(&format!("{name} no longer says {detail:?}"), PATIENCE, async || {
        let findings = findings(site, host)?;
        ensure!(!findings.iter().any(|check| is_about(check, name, detail)), "{findings:#?}");
        Ok(())
    })
    .await;
}

fn is_about(check: &Value, name: &str, detail: &str) -> bool {
    check["name"] == name && check["detail"].as_str().is_some_and(|text| text.contains(detail))
}

/// Returns the warnings and failures of a host.
fn findings(site: &Site, host: &str) -> Result<Vec<Value>> {
    let peer = site.address(if host == FIRST { SECOND } else { FIRST });
    let ended =
        site.try_run(host, &format!("{PRELUDE}; berth doctor --local --peers {peer} --output json"))?;
    let report: Value = serde_json::from_slice(&ended.stdout).with_context(|| format!("{ended:?}"))?;
    let checks = report["checks"].as_array().context("the report has no checks")?;
    let has_failed = checks.iter().any(|check| check["status"] == "failed");
    ensure!(ended.status.code() == Some(i32::from(has_failed)), "{ended:?}");
    Ok(checks.iter().filter(|check| check["status"] != "ok").cloned().collect())
}

/// The links say 1400, and larger packets than 1300 vanish on the way.
async fn a_narrow_path_is_cured(site: &Site) {
    let plant =
        "nft 'add table ip path; add chain ip path narrow { type filter hook prerouting priority -400; };
        add rule ip path narrow iifname eth0 ip length 1301-1400 drop'";
    site.run(FIRST, plant).unwrap();
    cure(site, SECOND, "peers", "those of 1280 bytes arrive").await;
    site.run(FIRST, "nft delete table ip path").unwrap();
    site.run(SECOND, "ip link set dev eth0 mtu 1400").unwrap();
}

fn join_checks_the_host(site: &Site) {
    let (controller, pin) = (site.address(FIRST), "0".repeat(64));
    let join = |flags: &str| {
        let line = format!(
            "berth join --controllers {controller} --ca-pin sha256:{pin} --token none --config-dir /tmp/join --start none {flags}"
        );
        let ended = site.try_run(SECOND, &line).unwrap();
        (ended.status.code(), String::from_utf8_lossy(&ended.stderr).into_owned())
    };
    let (code, stderr) = join("--address 127.0.0.1");
    assert!(code == Some(2) && stderr.contains("cannot reach this one at 127.0.0.1"), "{stderr}");
    // A finding does not stop the join, which then fails for its wrong pin.
    let (code, stderr) = join("--address 10.0.0.99");
    assert!(code == Some(3) && stderr.contains("warning: m2: address:"), "{stderr}");
    let (code, stderr) = join("--address 127.0.0.1 --skip-checks");
    assert!(code == Some(3) && !stderr.contains("warning:"), "{stderr}");
}

fn the_bundle_has_no_secrets(site: &Site) {
    site.run(SECOND, "echo HTTPS_PROXY=http://me:PLANTED@proxy >>/etc/berth/agent.env").unwrap();
    site.try_run(CLIENT, "berth doctor --bundle bundle.tar.gz").unwrap();
    assert_eq!(site.run(CLIENT, "stat -c %a bundle.tar.gz").unwrap().trim(), "600");
    let all = site.run(CLIENT, "tar -xzOf bundle.tar.gz").unwrap();
    for kept in ["HTTPS_PROXY=", "--controllers", "berth-agent[", "Server Version", "\"checks\""] {
        assert!(all.contains(kept), "the bundle lacks {kept}");
    }
    assert!(!all.contains("PLANTED") && !all.contains("PRIVATE KEY"));
}
