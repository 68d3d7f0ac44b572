//! The console in a browser: diagnosis by keyboard while a controller fails, the first deployment, stacks, schedules
//! and projects.

use std::process::Stdio;
use std::time::Duration;

use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::wait::until;
use berth_tests::harness::{require_browser, require_hosts, require_shell_image};
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;

use crate::SOON;

const QUESTIONS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/console/questions.py");
const DEPLOYMENT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/console/deployment.py");
const APPLICATIONS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/console/applications.py");
const CONDITIONS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/console/conditions.py");
const FINDINGS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/console/findings.py");
const FLEET: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/console/fleet.py");
const PAGES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/console/pages.py");
const PROJECT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/console/project.py");
const STACKS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/console/stacks.py");

/// A container script that logs a `<script>` tag every second, to check that the console escapes log output.
const LOGS_SCRIPT_TAG: &str =
    "trap exit TERM; while true; do echo \"<script>document.title='taken'</script>\"; sleep 1 & wait; done";

async fn register(fleet: &Fleet, family: &str, script: &str, cpu_units: u32) {
    let container = json!({
        "name": "app", "image": "berth-shell:1", "cpu": cpu_units, "memory": 32, "command": ["sh", "-c", script],
        "logConfiguration": { "logDriver": "awslogs", "options": {
            "awslogs-group": format!("/{family}"), "awslogs-region": "us-east-1", "awslogs-stream-prefix": "ecs",
            "awslogs-create-group": "true",
        } },
    });
    let definition = json!({ "family": family, "containerDefinitions": [container] }).to_string();
    let registered =
        fleet.berth_piped(&["task-definition", "register", "-f", "-"], definition.as_bytes()).await;
    assert!(registered.expect("the CLI runs").status.success(), "{definition}");
}

async fn serve(fleet: &Fleet, name: &str, count: &str) {
    let create = ["service", "create", name, "-t", name, "-n", count, "--enable-execute-command"];
    fleet.berth(&create).await.expect("create a service");
}

#[tokio::test(flavor = "multi_thread")]
async fn ten_questions_are_answered_by_keyboard_while_a_controller_goes() {
    if !require_shell_image() {
        return;
    }
    let Some(axe) = require_browser() else { return };
    let mut fleet = Fleet::builder().controllers(3).agents(1).start().await;
    register(&fleet, "web", &format!("echo 'the first \"version\"'; {LOGS_SCRIPT_TAG}"), 64).await;
    register(&fleet, "broken", "echo 'cannot open <app.conf>' >&2; exit 3", 64).await;
    register(&fleet, "huge", "sleep 60", 64_000).await;
    for (name, count) in [("web", "2"), ("broken", "1"), ("huge", "1")] {
        serve(&fleet, name, count).await;
    }
    fleet.berth(&["service", "wait", "web"]).await.expect("the service becomes stable");
    register(&fleet, "web", LOGS_SCRIPT_TAG, 64).await;
    fleet
        .berth(&["service", "update", "web", "-t", "web", "--wait"])
        .await
        .expect("deploy the second revision");

    let reported = fleet.berth(&["console", "--no-browser"]).await.expect("the CLI prints a login link");
    let addresses = (0..3).map(|one| format!("http://{}/console/#login=", fleet.aws_address_of(one)));
    assert!(addresses.into_iter().any(|address| reported.starts_with(&address)), "{reported}");

    let port = berth_tests::harness::port::reserve().expect("a port is free");
    let url = format!("http://127.0.0.1:{port}");
    let link =
        fleet.berth(&["console", "--no-browser", "--url", &url]).await.expect("the CLI prints a login link");
    let mut person = Command::new("python3");
    person.arg(QUESTIONS).arg(link.trim()).arg(axe).args((0..3).map(|one| fleet.aws_address_of(one)));
    let mut person = person
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .expect("python3 starts");
    let mut said = BufReader::new(person.stdout.take().expect("stdout is piped")).lines();
    let mut reported = person.stdin.take().expect("stdin is piped");
    assert_eq!(
        said.next_line().await.expect("the output is text").as_deref(),
        Some("kill"),
        "see above for what is wrong"
    );
    fleet.allow_disturbance();
    fleet.kill(Member::Controller(0));
    reported.write_all(b"killed\n").await.expect("the script reads its input");
    assert_eq!(said.next_line().await.expect("the output is text").as_deref(), Some("all well"));
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_deployment_leads_from_no_cluster_to_a_response_and_a_shell() {
    if !require_shell_image() {
        return;
    }
    let Some(axe) = require_browser() else { return };
    let mut fleet = Fleet::builder().controllers(1).agents(0).spare_agents(1).start().await;
    until("tokens can be created", SOON, async || fleet.join_token(&[]).await).await;
    let port = berth_tests::harness::port::reserve().expect("a port is free");
    let link = fleet.berth(&["console", "--no-browser"]).await.expect("the CLI prints a login link");
    let mut browser = Command::new("python3");
    browser.arg(DEPLOYMENT).arg(link.trim()).arg(axe).arg(port.to_string());
    let mut browser = browser.stdout(Stdio::piped()).kill_on_drop(true).spawn().expect("python3 starts");
    let mut lines = BufReader::new(browser.stdout.take().expect("stdout is piped")).lines();

    let shown = lines
        .next_line()
        .await
        .expect("the output is text")
        .expect("the script prints the join command (see its errors above)");
    let command: Vec<String> = shown.split_whitespace().skip(1).map(str::to_owned).collect();
    fleet.join_host(&command, "a", &["--start", "none"]).await.expect("the join command succeeds");
    fleet.start_joined_agent("a", "edge").await.expect("the agent starts");
    let _proxy = fleet.start_joined_proxy("a", None).await.expect("the proxy starts");
    let last = lines.next_line().await.expect("the output is text");
    assert_eq!(last.as_deref(), Some("all well"), "see above for what is wrong");
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stack_is_created_updated_and_deleted_and_a_schedule_runs() {
    let Some(axe) = require_browser() else { return };
    let fleet = Fleet::builder().controllers(1).agents(1).simulated().start().await;
    let link = fleet.berth(&["console", "--no-browser"]).await.expect("the CLI prints a login link");
    let status =
        Command::new("python3").arg(STACKS).arg(link.trim()).arg(axe).kill_on_drop(true).status().await;
    assert!(status.expect("python3 starts").success(), "see above for what is wrong");
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_project_is_shown_and_its_variables_secrets_and_domains_are_edited() {
    Box::pin(browse_with_commands(APPLICATIONS, &[])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_of_a_project_explains_a_good_day_a_stuck_release_and_a_rollback() {
    Box::pin(browse_with_commands(PROJECT, &["--stopped-task-retention=90s"])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn traffic_backups_and_sleep_are_shown_and_every_page_fits_a_phone() {
    Box::pin(browse_with_commands(PAGES, &[])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn findings_are_shown_as_text_and_archived() {
    if berth_tests::harness::monitoring::require_sensor() {
        Box::pin(browse_with_commands(FINDINGS, &[])).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_fleet_is_drawn_to_scale_and_shows_where_tasks_would_go() {
    let Some(axe) = require_browser() else { return };
    let fleet = Fleet::builder().controllers(1).agents(2).zones(&["a", "a"]).simulated().start().await;
    let link = fleet.berth(&["console", "--no-browser"]).await.expect("the CLI prints a login link");
    let mut browser = Command::new("python3");
    browser.arg(FLEET).arg(link.trim()).arg(axe);
    obey(browser, async |words| fleet.berth(&words[1..]).await).await;
    fleet.finish().await;
}

/// Runs a browser script against one host with a proxy, and runs the commands that the script prints: `berth` as the
/// administrator, and any other on the host.
async fn browse_with_commands(script: &str, controller_flags: &[&str]) {
    if !require_hosts() {
        return;
    }
    let Some(axe) = require_browser() else { return };
    let builder = Fleet::builder().controllers(1).agents(1).on_hosts().agent_flag("--host-name=alder");
    let builder = controller_flags.iter().fold(builder, |builder, flag| builder.controller_flag(flag));
    let fleet = builder.limit(Duration::from_secs(900)).start().await;
    let proxy = fleet.start_proxy_on_host(0).await.expect("the proxy starts");
    let link = fleet.berth(&["console", "--no-browser"]).await.expect("the CLI prints a login link");
    let mut browser = Command::new("python3");
    browser.arg(script).arg(link.trim()).arg(axe);
    obey(browser, async |words| match words {
        ["berth", arguments @ ..] => fleet.berth(arguments).await,
        command => fleet.on_host(Member::Agent(0), command),
    })
    .await;
    drop(proxy);
    fleet.finish().await;
}

/// Runs a script, and sends it the result of each command that it prints.
async fn obey(mut browser: Command, mut run: impl AsyncFnMut(&[&str]) -> anyhow::Result<String>) {
    browser.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut browser = browser.kill_on_drop(true).spawn().expect("python3 starts");
    let mut commands = BufReader::new(browser.stdout.take().expect("stdout is piped")).lines();
    let mut results = browser.stdin.take().expect("stdin is piped");
    while let Some(line) = commands.next_line().await.expect("the output is text") {
        let words: Vec<String> = serde_json::from_str(&line).expect("the line is a command");
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let result = run(&words).await;
        let result = json!(result.map_err(|error| format!("{error:#}")));
        results.write_all(format!("{result}\n").as_bytes()).await.expect("the script reads its input");
    }
    assert!(browser.wait().await.expect("python3 ends").success(), "see above for what is wrong");
}

#[tokio::test(flavor = "multi_thread")]
async fn conditions_are_seen_in_all_five_places_until_they_are_cured() {
    let Some(axe) = require_browser() else { return };
    let (authority, ca_file) = (
        berth_process::tls::CertificateAuthority::generate("chat").unwrap(),
        tempfile::NamedTempFile::new().unwrap(),
    );
    std::fs::write(&ca_file, authority.certificate_pem).unwrap();
    let flags = format!("--state-budget-mib 2 --webhook-ca {}", ca_file.path().display());
    let builder = Fleet::builder().controllers(3).agents(2).simulated().controller_flag(&flags);
    let mut fleet = builder.limit(Duration::from_secs(1_200)).start().await;
    fleet.allow_disturbance();
    fleet.allow("a backup job failed");
    let url = format!("http://{}", fleet.aws_address_of(0));
    let link = fleet.berth(&["console", "--no-browser", "--url", &url]).await.unwrap();
    let mut browser = Command::new("python3");
    browser
        .arg(CONDITIONS)
        .arg(link.trim())
        .arg(axe)
        .arg(ca_file.path())
        .arg(fleet.data_dir(Member::Controller(1)));
    obey(browser, async |words| {
        let member = |name: &str| name.parse().map_or(Member::Agent(1), Member::Controller);
        match words {
            ["berth", "status", ..] => {
                return Ok(String::from_utf8(fleet.berth_output(&words[1..]).await?.stdout)?);
            }
            ["berth", arguments @ ..] => return fleet.berth(arguments).await,
            ["kill", name] => fleet.kill(member(name)),
            ["start", name] => fleet.start(member(name)).await,
            _ => return fleet.metrics(Member::Controller(0)).await,
        }
        Ok(String::new())
    })
    .await;
    fleet.finish().await;
}
