//! Tests that the guides show what their commands print. `guides/transcript.py` does the work, and describes the markers.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::site::{CLIENT, Site, System, require_system};
use berth_tests::harness::slot::{Slot, acquire_permit};
use berth_tests::harness::{binary, require_docker, require_hosts, require_shell_image};

const TESTS: &str = env!("CARGO_MANIFEST_DIR");
const LIMIT: Duration = Duration::from_secs(900);

macro_rules! guides {
    ($($name:ident: $page:literal,)*) => {$(
        #[tokio::test(flavor = "multi_thread")]
        async fn $name() {
            Box::pin(follow_on_a_fleet($page)).await;
        }
    )*};
}

guides! {
    the_readme_shows_real_output: "README.md",
    compose_shows_real_output: "docs/deploy/compose.md",
    releases_shows_real_output: "docs/deploy/releases.md",
    bad_versions_shows_real_output: "docs/deploy/bad-versions.md",
    images_shows_real_output: "docs/deploy/images.md",
    services_shows_real_output: "docs/deploy/services.md",
    configuration_shows_real_output: "docs/deploy/configuration.md",
    tasks_shows_real_output: "docs/deploy/tasks.md",
    storage_shows_real_output: "docs/deploy/storage.md",
    domains_shows_real_output: "docs/network/domains.md",
    status_shows_real_output: "docs/operate/status.md",
    backups_shows_real_output: "docs/operate/backups.md",
    monitoring_shows_real_output: "docs/operate/monitoring.md",
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tutorial_shows_real_output() {
    if !require_docker() || !require_shell_image() {
        return;
    }
    let _network = super::demo::lock_task_network();
    let _turn = acquire_permit().await;
    let slot = Slot::take_for(LIMIT).unwrap();
    run(transcript("docs/start/tutorial.md").env("BERTH_HOME", slot.dir().join("home")));
}

#[tokio::test(flavor = "multi_thread")]
async fn installation_and_upgrade_show_real_output() {
    let Some(disk) = require_system(System::Debian13) else { return };
    let site = Site::boot(&disk, 3).await.unwrap();
    let shell = site.command(CLIENT, "{}");
    for page in ["docs/start/install.md", "docs/operate/upgrade.md"] {
        run(transcript(page).arg(shell.get_program()).args(shell.get_args()));
    }
}

/// Starts the kind of cluster that the page's markers name.
async fn follow_on_a_fleet(page: &str) {
    let text = std::fs::read_to_string(Path::new(TESTS).join("..").join(page)).expect("the page exists");
    let builder = Fleet::builder().controllers(1).agents(1).agent_flag("--host-name m1").limit(LIMIT);
    if text.contains("<!-- recorded: simulated -->") {
        let fleet = builder.simulated().start().await;
        run(&mut connected(page, &fleet));
        fleet.finish().await;
    } else if require_hosts() && require_shell_image() {
        let fleet = builder.on_hosts().start().await;
        let proxy = fleet.start_proxy_on_host(0).await.expect("the proxy starts");
        run(connected(page, &fleet).env("PROXY_ADDRESS", fleet.address(Member::Agent(0))));
        drop(proxy);
        fleet.finish().await;
    }
}

fn connected(page: &str, fleet: &Fleet) -> Command {
    let berth = fleet.berth_command(&[]).expect("the CLI is built");
    let mut script = transcript(page);
    script.envs(berth.as_std().get_envs().filter_map(|(name, value)| Some((name, value?))));
    script
}

fn transcript(page: &str) -> Command {
    let berth = binary::path("berth").expect("the CLI is built");
    let mut script = Command::new("python3");
    script.arg(Path::new(TESTS).join("e2e/guides/transcript.py")).arg(page);
    script.env("BERTH_BIN_DIR", berth.parent().expect("a program is in a folder"));
    script
}

fn run(script: &mut Command) {
    let ended = script.output().expect("Python starts");
    assert!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr));
}
