//! The console in a browser: what people ask of a cluster, by keyboard alone, while a controller goes.

use std::process::Stdio;

use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::{require_browser, require_shell_image};
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;

const QUESTIONS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/console/questions.py");

/// Says what a page must not take for its own, as often as somebody may look.
const SAYS_SCRIPT: &str =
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
    assert!(registered.expect("it runs").status.success(), "{definition}");
}

async fn serve(fleet: &Fleet, name: &str, count: &str) {
    let create = ["service", "create", name, "-t", name, "-n", count, "--enable-execute-command"];
    fleet.berth(&create).await.expect("a service");
}

#[tokio::test(flavor = "multi_thread")]
async fn ten_questions_are_answered_by_keyboard_while_a_controller_goes() {
    if !require_shell_image() {
        return;
    }
    let Some(axe) = require_browser() else { return };
    let mut fleet = Fleet::builder().controllers(3).agents(1).start().await;
    register(&fleet, "web", &format!("echo 'the first \"version\"'; {SAYS_SCRIPT}"), 64).await;
    register(&fleet, "broken", "echo 'cannot open <app.conf>' >&2; exit 3", 64).await;
    register(&fleet, "huge", "sleep 60", 64_000).await;
    for (name, count) in [("web", "2"), ("broken", "1"), ("huge", "1")] {
        serve(&fleet, name, count).await;
    }
    fleet.berth(&["service", "wait", "web"]).await.expect("it runs");
    register(&fleet, "web", SAYS_SCRIPT, 64).await;
    fleet.berth(&["service", "update", "web", "-t", "web", "--wait"]).await.expect("a second version");

    let told = fleet.berth(&["console", "--no-browser"]).await.expect("a link");
    let addresses = (0..3).map(|one| format!("http://{}/console/#login=", fleet.aws_address_of(one)));
    assert!(addresses.into_iter().any(|address| told.starts_with(&address)), "{told}");

    let port = berth_tests::harness::port::reserve().expect("a port");
    let url = format!("http://127.0.0.1:{port}");
    let link = fleet.berth(&["console", "--no-browser", "--url", &url]).await.expect("a link");
    let mut person = Command::new("python3");
    person.arg(QUESTIONS).arg(link.trim()).arg(axe).args((0..3).map(|one| fleet.aws_address_of(one)));
    let mut person =
        person.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn().expect("python3");
    let mut said = BufReader::new(person.stdout.take().expect("it is piped")).lines();
    let mut told = person.stdin.take().expect("it is piped");
    assert_eq!(said.next_line().await.expect("text").as_deref(), Some("kill"), "see above for what is wrong");
    fleet.allow_disturbance();
    fleet.kill(Member::Controller(0));
    told.write_all(b"killed\n").await.expect("it listens");
    assert_eq!(said.next_line().await.expect("text").as_deref(), Some("all well"));
    fleet.finish().await;
}
