//! Tests what `berth install` and `berth upgrade` notice before they change a host.

use anyhow::{Result, ensure};
use berth_tests::harness::site::{CLIENT, PROGRAMS, SSH_CONFIG, Site, System, require_system};

use super::{on_each_host, step};

/// The rules of Oracle Cloud's images.
const CLOSED: &str = "iptables -A INPUT -m state --state RELATED,ESTABLISHED -j ACCEPT; iptables -A INPUT -p icmp -j ACCEPT
    iptables -A INPUT -i lo -j ACCEPT; iptables -A INPUT -p tcp --dport 22 -j ACCEPT; iptables -A INPUT -j REJECT";
/// Holds the lock of `apt-get update` until `berth install` has run into it.
const BUSY_APT: &str = r#"systemctl stop docker.socket; apt-get purge docker.io docker-cli; rm -rf /var/lib/apt/lists/*
    systemd-run --unit busy python3 -c 'import fcntl, time; fcntl.lockf(lock := open("/var/lib/apt/lists/lock", "w"), 2); time.sleep(1e6)'
    until lslocks | grep lists/lock; do sleep 0.1; done
    systemd-run sh -c 'until pgrep -fx "sleep 3"; do sleep 0.5; done; systemctl stop busy'"#;
/// Makes the folder `newer`, with the binaries under test and a .deb for a later distribution.
const NEWER_DEB: &str = r"mkdir -p newer deb/DEBIAN; ln -s /opt/berth/* newer
    printf 'Package: berth\nVersion: %s\nArchitecture: all\nMaintainer: -\nDepends: libc6 (>= 2.99)\nDescription: -\n' \
        $(berth --version | cut -d ' ' -f 2) >deb/DEBIAN/control
    dpkg-deb --build deb newer/berth.deb";
/// Makes the folder `older`, with programs of this version at feature level 19.
const OLDER_LEVEL: &str = r#"mkdir older; ln -s /opt/berth/berth{,-agent,-proxy} older
    printf '#!/bin/sh\n[ $1 = feature-level ] && echo 19 || echo "%s"\n' "$(berth --version)" >older/berth-controller"#;

#[tokio::test(flavor = "multi_thread")]
async fn the_plan_sees_firewalls_a_busy_apt_and_packages_that_do_not_fit() {
    let Some(disk) = require_system(System::Debian13) else { return };
    let site = Site::boot(&disk, 2).await.unwrap();
    step("ssh over IPv6", async || ssh_over_ipv6(&site)).await;
    site.run(CLIENT, NEWER_DEB).unwrap();
    let install = format!("install m1 m2 --ssh-config {SSH_CONFIG} --package newer");
    fails_with(&site, &format!("{install}/berth.deb"), "needs glibc 2.99").unwrap();

    site.run("m1", CLOSED).unwrap();
    let error = fails_with(&site, &install, "m1: its firewall blocks").unwrap();
    on_each_host(&site, "test ! -e /etc/berth").unwrap();
    for cure in error.lines().filter(|line| line.trim().starts_with("iptables")) {
        site.run("m1", cure).unwrap();
    }
    site.run("m2", BUSY_APT).unwrap();
    let printed = step("install", async || site.berth(&format!("{install} 2>&1"))).await;
    assert!(
        printed.contains("m2: python3 is updating packages") && printed.contains("m1 gets Berth"),
        "{printed}"
    );
    on_each_host(&site, "apt-get check").unwrap();
    step("upgrade", async || upgrades_do_not_surprise(&site)).await;
}

fn ssh_over_ipv6(site: &Site) -> Result<()> {
    site.add_dualstack_links()?;
    site.run("m2", "ufw allow 22/tcp; ufw --force enable")?;
    let plan = site.install("2001:db8::12 --private-network 10.0.0.0/24 --dry-run 2>&1")?;
    ensure!(plan.contains("IPv4 address in ufw"), "{plan}");
    site.add_name_on_client("both", &["2001:db8::12", "192.168.6.12"])?;
    site.run(CLIENT, &format!("ssh -F {SSH_CONFIG} both printenv SSH_CONNECTION | grep ^2001"))?;
    let plan = site.install("both --dry-run")?;
    ensure!(plan.contains("192.168.6.100 to 7400/tcp"), "{plan}");
    Ok(())
}

fn upgrades_do_not_surprise(site: &Site) -> Result<()> {
    let invocation = || on_each_host(site, "systemctl show --property InvocationID berth-agent");
    let before = invocation()?;
    fails_with(site, "upgrade --force", "there is no package")?;
    site.run(CLIENT, OLDER_LEVEL)?;
    fails_with(site, "upgrade --package older", "level 19 would be a downgrade")?;
    let (again, backups) =
        (format!("upgrade m2 --force --package {PROGRAMS}"), ".config/berth/installations/default/upgrades");
    site.run(CLIENT, &format!("touch {backups}"))?;
    fails_with(site, &again, "no backup could be saved")?;
    ensure!(invocation()? == before, "an agent has restarted");
    let printed =
        site.run(CLIENT, &format!("rm {backups}; berth {again} 2>&1; berth backup inspect {backups}/*"))?;
    ensure!(printed.contains(&format!("from {PROGRAMS}.")), "the programs are not named: {printed}");
    Ok(())
}

fn fails_with(site: &Site, arguments: &str, cause: &str) -> Result<String> {
    let error = site.run(CLIENT, &format!("! berth {arguments} 2>&1"))?;
    ensure!(error.contains(cause), "{error}");
    Ok(error)
}
