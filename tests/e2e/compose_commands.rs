//! Tests of `berth compose`. Each runs a shell script from the folder of the same name, as a user would type it.

use std::path::Path;
use std::time::Duration;

use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::requirement::require_docker_compose;
use berth_tests::harness::site::{CLIENT, Site, System, require_system};
use berth_tests::harness::software::{NGINX, POSTGRES, SHOP, require_software};
use berth_tests::harness::{require_hosts, require_shell_image};
use tokio::process::Command;

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/compose_commands");
const LIMIT: Duration = Duration::from_secs(600);

pub(super) async fn run_script(fleet: &Fleet, name: &str, arguments: &[&str]) {
    let berth = fleet.berth_command(&[]).expect("berth is built");
    let variables = berth.as_std().get_envs().filter_map(|(name, value)| Some((name, value?)));
    let mut script = Command::new("bash");
    script.arg(Path::new(SCRIPTS).join(name)).args(arguments).kill_on_drop(true);
    script
        .envs(variables)
        .env("BIN", Path::new(berth.as_std().get_program()).parent().expect("it is in a folder"));
    let ended = script.output().await.expect("bash starts");
    assert!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr));
}

#[tokio::test(flavor = "multi_thread")]
async fn services_are_selected_stopped_started_and_removed() {
    let fleet = Fleet::builder().controllers(1).agents(1).simulated().limit(LIMIT).start().await;
    run_script(&fleet, "lifecycle.sh", &[]).await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_run_with_the_settings_of_their_service() {
    if !require_hosts() || !require_shell_image() {
        return;
    }
    let builder = Fleet::builder().controllers(1).agents(1).on_hosts().limit(LIMIT);
    let fleet = builder.agent_flag("--image-pull-behavior default").start().await;
    run_script(&fleet, "containers.sh", &[&fleet.address(Member::Agent(0))]).await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_would_be_rejected_or_never_start_fails_early_with_its_cause() {
    let fleet = Fleet::builder().controllers(1).agents(1).simulated().limit(LIMIT).start().await;
    run_script(&fleet, "dry_run.sh", &[]).await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn paths_redirects_and_timeouts_follow_the_file_and_the_flags() {
    if !require_hosts() || !require_shell_image() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(1).on_hosts().limit(LIMIT).start().await;
    let proxy = fleet.start_proxy_on_host(0).await.unwrap();
    run_script(&fleet, "routing.sh", &[&fleet.address(Member::Agent(0))]).await;
    drop(proxy);
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_site_with_uploads_is_updated_and_taken_back_without_a_failed_request() {
    if !require_hosts() || !require_shell_image() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(1).on_hosts().limit(LIMIT).start().await;
    let proxy = fleet.start_proxy_on_host(0).await.unwrap();
    run_script(&fleet, "uploads.sh", &[&fleet.address(Member::Agent(0))]).await;
    drop(proxy);
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_wait_while_a_single_writer_is_updated_or_restarted() {
    if !require_hosts() || !require_shell_image() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(1).on_hosts().limit(LIMIT).start().await;
    let proxy = fleet.start_proxy_on_host(0).await.unwrap();
    run_script(&fleet, "single_writer.sh", &[&fleet.address(Member::Agent(0))]).await;
    drop(proxy);
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_version_must_serve_each_port_that_the_earlier_one_did() {
    if !require_hosts() || !require_shell_image() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(1).on_hosts().limit(LIMIT).start().await;
    let proxy = fleet.start_proxy_on_host(0).await.unwrap();
    run_script(&fleet, "several_ports.sh", &[&fleet.address(Member::Agent(0))]).await;
    drop(proxy);
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_release_that_only_sets_a_wrong_health_check_path_is_undone() {
    if !require_hosts() || !require_shell_image() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(1).on_hosts().limit(LIMIT).start().await;
    let proxy = fleet.start_proxy_on_host(0).await.unwrap();
    run_script(&fleet, "health_check_path.sh", &[]).await;
    drop(proxy);
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cpu_limits_host_names_and_secret_variables_are_obeyed() {
    if !require_hosts() || !require_shell_image() {
        return;
    }
    let builder =
        Fleet::builder().controllers(1).agents(1).spare_agents(1).spare_agent_flag("--host-name second");
    let mut fleet = builder.on_hosts().limit(LIMIT).start().await;
    fleet.start(Member::Agent(1)).await;
    run_script(&fleet, "ordinary.sh", &[]).await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_teams_deploy_back_up_and_restore_with_their_own_keys() {
    if !require_hosts() || !require_shell_image() {
        return;
    }
    let builder =
        Fleet::builder().controllers(1).agents(1).spare_agents(1).spare_agent_flag("--cluster other");
    let mut fleet = builder.on_hosts().limit(LIMIT).start().await;
    fleet.berth(&["cluster", "create", "other"]).await.unwrap();
    fleet.start(Member::Agent(1)).await;
    let proxy = [fleet.start_proxy_on_host(0).await.unwrap(), fleet.start_proxy_on_host(1).await.unwrap()];
    let store = fleet.scratch("store").display().to_string();
    run_script(&fleet, "team.sh", &[&fleet.address(Member::Agent(0)), &store]).await;
    // An older CLI sends this request for `down --volumes`.
    fleet.berth(&["compose", "-p", "shop", "down"]).await.unwrap();
    let names = fleet.berth(&["volume", "list", "-o", "name"]).await.unwrap();
    let name = names.lines().find(|name| name.starts_with("shop")).unwrap().to_owned();
    let request = berth_proto::volume::v1::DeleteVolumeRequest {
        cluster: "default".to_owned(),
        name,
        data_folder: false,
    };
    let refusal = fleet.library().await.connect().unwrap().client.call(request).await.unwrap_err();
    assert!(refusal.message.contains("is a data folder"), "{refusal}");
    drop(proxy);
    fleet.allow("the dump command");
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_stays_on_its_own_data() {
    if !require_hosts() || !require_shell_image() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(1).on_hosts().limit(LIMIT).start().await;
    run_script(&fleet, "data.sh", &[]).await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_version_must_pass_the_health_check_of_its_image() {
    if !require_hosts() || !require_shell_image() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(1).on_hosts().limit(LIMIT).start().await;
    let proxy = fleet.start_proxy_on_host(0).await.unwrap();
    run_script(&fleet, "image_health.sh", &[fleet.engine(0).address()]).await;
    drop(proxy);
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_container_sees_what_it_sees_under_docker_compose() {
    let Some(compose) = require_docker_compose().filter(|_| require_hosts() && require_shell_image()) else {
        return;
    };
    if !require_software(&[NGINX]) {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(2).on_hosts().limit(LIMIT).start().await;
    fleet.load_images(&[NGINX]).unwrap();
    run_script(&fleet, "surroundings.sh", &[fleet.engine(0).address(), &compose.to_string_lossy()]).await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn scripts_create_wait_and_abort_as_with_docker_compose() {
    if !require_hosts() || !require_shell_image() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(1).on_hosts().limit(LIMIT).start().await;
    run_script(&fleet, "scripts.sh", &[]).await;
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_has_the_same_results_under_docker_compose_and_on_three_machines() {
    let Some((disk, compose)) = require_system(System::Debian13).zip(require_docker_compose()) else {
        return;
    };
    let images = [NGINX, POSTGRES, SHOP];
    if !require_software(&images) {
        return;
    }
    let site = Site::boot(&disk, 4).await.unwrap();
    site.load_images(&images).unwrap();
    std::fs::copy(compose, site.shared().join("docker-compose")).unwrap();
    site.install("m1 m2 m3").unwrap();
    site.run(CLIENT, "bash /mnt/tests/e2e/compose_commands/compare.sh").unwrap();
}
