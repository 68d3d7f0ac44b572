//! `berth what-if`, the warnings of a drain and `berth reservations`, with a controller and simulated agents.

use std::time::Duration;

use anyhow::ensure;
use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::wait::until;
use serde_json::{Value, json};

/// Runs `berth`, and returns its exit code, and its output and messages with single spaces.
async fn run(fleet: &Fleet, line: &str) -> (i32, String, String) {
    let output = fleet.berth_output(&Vec::from_iter(line.split(' '))).await.expect("the CLI runs");
    let text = |bytes: &[u8]| Vec::from_iter(String::from_utf8_lossy(bytes).split_whitespace()).join(" ");
    (output.status.code().expect("the CLI exits"), text(&output.stdout), text(&output.stderr))
}

async fn must(fleet: &Fleet, line: &str) -> String {
    let (code, output, messages) = run(fleet, line).await;
    assert_eq!(code, 0, "{line}: {messages}");
    output
}

async fn document(fleet: &Fleet, line: &str) -> Value {
    serde_json::from_str(&must(fleet, &format!("{line} -o json")).await).expect("the output is JSON")
}

/// Creates or updates a service. `command` is `create` or `update`, with flags.
async fn deploy(fleet: &Fleet, command: &str, name: &str, image: &str, memory_mib: u32) {
    let container = json!({ "name": "app", "image": image, "memoryReservation": memory_mib });
    let definition = json!({ "family": name, "containerDefinitions": [container] }).to_string();
    let registered =
        fleet.berth_piped(&["task-definition", "register", "-f", "-"], definition.as_bytes()).await;
    assert!(registered.expect("the CLI runs").status.success());
    must(fleet, &format!("service {command} {name} -t {name} --wait")).await;
}

async fn as_viewer(fleet: &Fleet, command: &str) -> Value {
    let key = document(fleet, "key create --role viewer --cluster default").await;
    let mut command = fleet.berth_command(&[command, "-o", "json"]).expect("the CLI is built");
    command.env("BERTH_ACCESS_KEY_ID", key["accessKey"]["accessKeyId"].as_str().expect("the key has an id"));
    command.env("BERTH_SECRET_ACCESS_KEY", key["secretAccessKey"].as_str().expect("the key has a secret"));
    let output = command.output().await.expect("the CLI runs");
    assert!(output.stderr.is_empty(), "{output:?}");
    serde_json::from_slice(&output.stdout).expect("the output is JSON")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_loss_is_foretold_and_a_drain_warns_of_it() {
    let fleet = Fleet::builder().controllers(1).agents(2).zones(&["a", "b"]).simulated().start().await;
    deploy(&fleet, "create -n 1", "shop", "sim/app", 2_560).await;
    must(&fleet, "what-if --check").await;
    deploy(&fleet, "create -n 1 --expires 2d", "preview", "sim/app", 2_048).await;
    let agent = fleet.agent_of(&fleet.running("shop", 1).await.unwrap()[0]).unwrap();
    let (host, other) = (&fleet.instance(agent)[..12], fleet.instance(1 - agent));

    let answer = must(&fleet, &format!("what-if {host}")).await;
    for part in ["preview 1 of 1", " priority ", "stop preview", "start shop", "One more host"] {
        assert!(answer.contains(part), "{part}: {answer}");
    }
    assert_eq!(run(&fleet, &format!("what-if {host} --check")).await.0, 1);
    assert_eq!(must(&fleet, "what-if --zone a -o name").await, "preview");
    assert_eq!(document(&fleet, &format!("what-if {other}")).await["cure"]["memoryMib"], 2_048);
    let (code, rows, _) = run(&fleet, "what-if --check").await;
    assert!(code == 1 && rows.contains("zone b no") && rows.contains("preview (priority)"), "{rows}");
    assert_eq!(as_viewer(&fleet, "what-if").await["losses"].as_array().unwrap().len(), 4);
    assert!(run(&fleet, "what-if nowhere").await.2.contains("no container instance nowhere"));

    assert_eq!(must(&fleet, &format!("instance drain {host} --dry-run")).await, answer);
    assert_eq!(must(&fleet, "instance drains -o name").await, "");
    let (code, output, warnings) = run(&fleet, &format!("instance drain {other} -o name")).await;
    assert_eq!((code, output.as_str()), (0, other));
    assert!(warnings.contains("1 task of preview will not fit"), "{warnings}");
    must(&fleet, &format!("instance activate {other}")).await;
    let (code, _, warnings) = run(&fleet, &format!("instance drain {host} --wait --timeout 90s")).await;
    assert!(code == 0 && warnings.contains("preview will be stopped to make room for shop"), "{warnings}");
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peak_outlives_a_change_of_the_reservation() {
    let fleet = Fleet::builder().controllers(1).agents(1).simulated().agent_flag("--sim-full").start().await;
    // A simulated container uses 16 MiB, and is measured only if its image names a CPU load.
    deploy(&fleet, "create -n 2", "busy", "sim/cpu:50", 8).await;
    deploy(&fleet, "create -n 1", "silent", "sim/app", 512).await;
    until("a minute is stored", Duration::from_secs(150), async || {
        let text = must(&fleet, "reservations").await;
        ensure!(text.contains("under 2h"), "{text}");
        Ok(())
    })
    .await;
    let text = must(&fleet, "reservations").await;
    for part in [
        "busy 2 8 MiB 16 MiB too low",
        "silent 1 512 MiB - unknown 0 - unknown never",
        "`memoryReservation: 32`",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }

    deploy(&fleet, "update", "busy", "sim/app", 1_024).await;
    let busy = &as_viewer(&fleet, "reservations").await["services"][0];
    assert_eq!(
        busy["memoryMib"],
        json!({ "reserved": 1_024, "peak": 16, "verdict": "TOO_HIGH", "suggested": 32 })
    );
    assert_eq!(busy["cpuUnits"]["verdict"], "NOT_RESERVED");
    assert!(busy["cpuUnits"]["peak"].as_u64() > Some(128), "{busy}");
    assert_eq!(must(&fleet, "reservations silent -o name").await, "silent");
    assert_eq!(run(&fleet, "reservations nothing").await.0, 1);
    fleet.finish().await;
}
