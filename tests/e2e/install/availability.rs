//! Ingress, reboots, a small disk, a full fleet, half-alive hosts and the Patroni example. The steps are in the scripts of `availability/`.
#![expect(clippy::print_stderr, reason = "the scripts report the figures of docs/reference/performance.md")]

use std::path::Path;
use std::process::Command;

use berth_tests::harness::command::output;
use berth_tests::harness::requirement::{require_named, require_registry, require_seaweed};
use berth_tests::harness::site::{Site, System, require_system};
use berth_tests::harness::software::{PATRONI, SHOP, require_software};
use berth_tests::harness::{binary, require_shell_image};

use super::restore::SEAWEED;
use super::{healthy, step};

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/install/availability");

#[test]
fn the_ingress_programs_work_with_bind9_and_mocks_of_providers() {
    let Some(named) = require_named() else { return };
    let script = format!("{SCRIPTS}/programs.py");
    output(Command::new("python3").arg(script).arg(binary::path("berth").unwrap()).arg(named)).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn reboots_of_all_hosts_fail_no_request() {
    on_three_hosts("reboots").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn power_cuts_of_each_host_lose_no_row() {
    on_three_hosts("power_cuts").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn patroni_is_deployed_repaired_and_restored() {
    on_three_hosts("deployment replacement backup").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_host_serves_behind_haproxy_and_shuts_down_cleanly() {
    let Some(site) = boot(2).await else { return };
    step("install", async || site.install("m1")).await;
    play(&site, "one_host.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_disk_outlasts_endless_logs_and_200_builds() {
    // The bounds are those of the classic builder. BuildKit also keeps a cache, which Berth does not prune.
    let Some(disk) = require_system(System::Debian12).filter(|_| require_shell_image()) else { return };
    let site = step("boot", async || Site::boot(&disk, 1).await).await;
    step("load the image", async || site.load_images(&["berth-shell:1"])).await;
    play(&site, "small_disk.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_on_a_full_fleet_outlasts_bad_deployments_and_power_cuts() {
    let Some(registry) = require_registry() else { return };
    let Some(site) = super::boot(System::Debian13, &[]).await else { return };
    step("install", async || {
        std::fs::copy(registry, site.shared().join("docker-registry"))?;
        site.install("m1 m2 m3 --zone m1,m2,m3")?;
        healthy(&site).await
    })
    .await;
    play(&site, "full_fleet.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn previews_make_room_for_production_after_a_power_cut() {
    let Some(disk) = require_system(System::Debian13).filter(|_| require_software(&[SHOP])) else { return };
    let site = step("boot", async || Site::boot(&disk, 3).await).await;
    step("load the image", async || site.load_images(&[SHOP])).await;
    step("install", async || {
        site.install("m1 m2 m3")?;
        healthy(&site).await
    })
    .await;
    play(&site, "previews.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reboot_waits_for_locks_with_systemd_252() {
    with_shell_image(System::Debian12, 1, "locks.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reboot_waits_for_locks_with_systemd_257() {
    with_shell_image(System::Debian13, 1, "locks.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cures_work_on_the_machines_that_they_name() {
    with_shell_image(System::Debian13, 3, "cures.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn traffic_goes_around_two_databases_and_past_a_side_port() {
    with_blank_hosts(3, "detours.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_addresses_of_one_host_are_healed() {
    with_blank_hosts(1, "addresses.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_addresses_of_two_hosts_are_healed() {
    with_blank_hosts(2, "addresses.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_addresses_of_three_hosts_are_healed() {
    with_blank_hosts(3, "addresses.py").await;
}

async fn with_shell_image(system: System, hosts: usize, script: &str) {
    let Some(site) = boot_with_shell_image(system, hosts).await else { return };
    step("install", async || site.install_all()).await;
    play(&site, script).await;
}

async fn with_blank_hosts(hosts: usize, script: &str) {
    let Some(site) = boot_with_shell_image(System::Debian13, hosts).await else { return };
    play(&site, script).await;
}

async fn boot_with_shell_image(system: System, hosts: usize) -> Option<Site> {
    let disk = require_system(system).filter(|_| require_shell_image())?;
    let site = step("boot", async || Site::boot(&disk, hosts).await).await;
    step("load the image", async || site.load_images(&["berth-shell:1"])).await;
    Some(site)
}

#[tokio::test(flavor = "multi_thread")]
async fn traffic_goes_around_a_fault_of_the_network() {
    with_half_alive_hosts("network").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_hangs_or_turns_read_only_is_named() {
    with_half_alive_hosts("disks other_disks").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn saturated_cores_and_packet_loss_withdraw_no_host() {
    with_half_alive_hosts("no_false_alarm").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_stays_itself_through_power_cuts_and_new_addresses() {
    with_changing_host("same_machine").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_and_rollbacks_of_a_host_are_recognised() {
    with_changing_host("snapshots").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_is_resized_by_its_snapshot_without_losing_a_write() {
    with_changing_host("resize").await;
}

/// `steps` names a function of `identity.py`.
async fn with_changing_host(steps: &str) {
    let Some(weed) = require_seaweed() else { return };
    let Some(site) = super::boot(System::Debian13, &[]).await else { return };
    step("install", async || {
        std::fs::copy(weed, site.shared().join("weed"))?;
        std::fs::write(site.shared().join("store.sh"), SEAWEED)?;
        std::fs::write(site.shared().join("steps"), steps)?;
        site.install("m1 admin@m2 m3 --zone m1,m2,m3")?;
        healthy(&site).await
    })
    .await;
    play(&site, "identity.py").await;
}

/// `steps` names functions of `half_alive.py`.
async fn with_half_alive_hosts(steps: &str) {
    let Some(site) = super::boot(System::Debian13, &[]).await else { return };
    step("choose the steps", async || Ok(std::fs::write(site.shared().join("steps"), steps)?)).await;
    play(&site, "half_alive.py").await;
}

/// `steps` names functions of `three_hosts.py`.
async fn on_three_hosts(steps: &str) {
    let (Some(named), Some(weed)) = (require_named(), require_seaweed()) else { return };
    let Some(site) = boot(3).await else { return };
    step("install", async || {
        std::fs::copy(named, site.shared().join("named"))?;
        std::fs::copy(weed, site.shared().join("weed"))?;
        std::fs::write(site.shared().join("store.sh"), SEAWEED)?;
        std::fs::write(site.shared().join("steps"), steps)?;
        site.add_public_links()?;
        site.install("m1 m2 m3 --private-network 10.0.0.0/24")?;
        healthy(&site).await
    })
    .await;
    play(&site, "three_hosts.py").await;
}

async fn boot(hosts: usize) -> Option<Site> {
    let disk = require_system(System::Debian13).filter(|_| require_software(&[SHOP, PATRONI]))?;
    let site = step("boot", async || Site::boot(&disk, hosts).await).await;
    step("load the images", async || site.load_images(&[SHOP, PATRONI])).await;
    Some(site)
}

async fn play(site: &Site, script: &str) {
    let path = format!("{SCRIPTS}/{script}");
    eprintln!("{}", step(script, async || site.run_beside_client(Path::new("python3"), &path)).await);
}
