//! Tests of machine drivers in isolation: the contract check, the example driver, and the `local` driver's cleanup.

use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use berth_driver::{CLUSTER_TAG, Code, Create, Drivers, State};
use berth_tests::harness::command::{output, run};
use berth_tests::harness::fleet::Fleet;
use berth_tests::harness::machines::{self, Kind};
use berth_tests::harness::slot::{Slot, acquire_permit};
use berth_tests::harness::wait::until;
use berth_tests::harness::{binary, client, port, require_hosts, timing};
use serde_json::Value;

use super::demo::lock_task_network;
use super::{LATER, SOON};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

pub(super) fn berth(slot: &Slot, line: &str) -> Command {
    let mut command = Command::new(binary::path("berth").expect("the CLI is built"));
    command.args(line.split_whitespace()).current_dir(ROOT).env("BERTH_HOME", slot.dir().join("home"));
    command.envs([timing::ELECTION_TIMEOUT]).env("MACHINES", slot.dir().join("example"));
    command.env("PATH", machines::search_path());
    command
}

fn printed(result: std::io::Result<Output>) -> (Option<i32>, String) {
    let Output { status, stdout, stderr } = result.expect("the program runs");
    (status.code(), String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned())
}

/// Fails if the kernel or `directory` still has any trace of the machine `token` or of its network.
fn ensure_cleaned_up(directory: &Path, network: &str, token: &str) -> Result<()> {
    let mut left = Vec::new();
    let mut search = |text: String, needle: &str| {
        left.extend(text.lines().filter(|line| line.contains(needle)).map(str::to_owned));
    };
    for line in ["ip -o link", "ls /run /run/netns", "nft list tables", "iptables -w -S FORWARD"] {
        search(run(line)?, network);
    }
    for line in ["ps -eww -o args", "cat /proc/self/mounts"] {
        search(run(line)?, &directory.display().to_string());
    }
    // Other tests remove their cgroups meanwhile, which `find` reports as an error.
    let (_, cgroups) = printed(Command::new("find").args(["/sys/fs/cgroup", "-maxdepth", "2"]).output());
    search(cgroups, &format!("{network}-{token}"));
    let files: Vec<_> = std::fs::read_dir(directory).into_iter().flatten().collect();
    ensure!(left.is_empty() && files.is_empty(), "{left:#?} {files:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_check_passes_the_example_and_cleans_up_after_a_broken_driver() {
    let _turn = acquire_permit().await;
    let slot = Slot::take().unwrap();
    let example = "deploy/examples/driver/simulated.py";
    let (code, text) = printed(berth(&slot, &format!("driver check {example}")).output());
    assert!(code == Some(0) && text.matches("PASS").count() == 14, "{text}");

    let broken =
        format!(r#"[ "$0" != get ] || {{ echo '404 Not Found' >&2; exit 1; }}; exec {example} "$0""#);
    let (code, text) = printed(berth(&slot, "driver check -- sh -c").arg(broken).output());
    let expected = ["FAIL  get reports running", "get failed (exit status: 1): 404", "PASS  nothing is left"];
    assert!(code == Some(5) && expected.iter().all(|part| text.contains(part)), "{text}");
    assert_eq!(run(&format!("ls {}/example", slot.dir().display())).unwrap(), "");
    Drivers::load(&Path::new(ROOT).join("deploy/examples/driver/drivers.toml")).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_joins_with_attributes_that_an_environment_file_cannot_hold() {
    let fleet = Fleet::builder().controllers(1).agents(0).start().await;
    let command =
        until("tokens can be created", SOON, async || fleet.join_token(&["--no-proxy"]).await).await;
    let attributes = [("ecs.instance-type", "t3.micro"), ("team", r"a b\c")];
    let [first, second] = attributes.map(|(name, value)| format!("--attribute={name}={value}"));
    let flags = [&first, &second, "--", "--runtime=sim", "--ops-listen=127.0.0.1:0", "--attribute=rack=7"];
    fleet.join_host(&command, "a", &flags).await.unwrap();
    let instances = fleet.api().instances().await.unwrap();
    let all: Vec<_> = instances[0].attributes.iter().map(|one| (one.name(), one.value())).collect();
    assert!(attributes.iter().chain(&[("rack", "7")]).all(|pair| all.contains(pair)), "{all:?}");
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_local_machine_survives_interrupted_calls_and_leaves_nothing() {
    if !require_hosts() {
        return;
    }
    let _turn = acquire_permit().await;
    let slot = Slot::take().unwrap();
    let file = machines::configure(&slot, Kind::Local, &["max_machines = 1".to_owned()]).unwrap();
    let drivers = Drivers::load(&file).unwrap();
    let driver = drivers.get("local").unwrap();
    let (directory, network) = (slot.dir().join("machines"), format!("berth-0afc{:02x}", slot.number()));
    let request = |token: &str| Create {
        token: token.to_owned(),
        shape: "micro".to_owned(),
        tags: [(CLUSTER_TAG.to_owned(), "test".to_owned())].into(),
        ..Create::default()
    };

    // Cancel the `create` call a little later in each attempt, until one attempt completes. The assertions below must
    // hold no matter where the calls were interrupted.
    let one = request("one");
    let mut limit = Duration::from_millis(10);
    until("a create completes", LATER, async || {
        limit = SOON.min(limit.mul_f64(1.5));
        Ok(tokio::time::timeout(limit, driver.create(&one)).await??)
    })
    .await;
    assert_eq!(driver.get("one").await.unwrap().state, State::Running);
    let (first, second) = tokio::join!(driver.create(&one), driver.create(&one));
    assert_eq!(driver.list("test").await.unwrap(), [first.unwrap()]);
    assert_eq!(driver.get("one").await.unwrap(), second.unwrap());
    assert_eq!(driver.create(&request("two")).await.unwrap_err().code, Code::Quota);
    until("its engine has the images", LATER, async || {
        let console = driver.console(None, "one").await?;
        ensure!(console.contains("Docker is ready"), "{console}");
        Ok(())
    })
    .await;
    let engine = machines::local_machines(slot.dir()).remove(0).engine;
    engine.docker(&["run", "--detach", "--name", "paused", "berth-app:1"]).unwrap();
    engine.docker(&["pause", "paused"]).unwrap();
    assert!(ensure_cleaned_up(&directory, &network, "one").is_err());

    let _ = tokio::time::timeout(Duration::from_millis(30), driver.delete(None, "one")).await;
    until("the machine is gone", SOON, async || {
        ensure!(driver.delete(None, "one").await? == State::Gone);
        ensure_cleaned_up(&directory, &network, "one")
    })
    .await;
    assert_eq!(driver.get("one").await.unwrap().state, State::Gone);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dev_cluster_adds_a_machine_and_removes_it_with_the_rest() {
    if !require_hosts() {
        return;
    }
    let _network = lock_task_network();
    let _turn = acquire_permit().await;
    let slot = Slot::take().unwrap();
    let call = |line: &str| output(&mut berth(&slot, line));
    call("dev --detach").unwrap();
    let instances = || -> Result<Vec<String>> {
        Ok(call("instance list --output name")?.lines().map(str::to_owned).collect())
    };
    slot.remember_instances(&instances().unwrap()).unwrap();
    let dev = slot.dir().join("home/dev");
    // The machine needs no access to an internet registry, because the image is preloaded.
    let file = dev.join("drivers.toml");
    let settings = "masquerade = false\nagent_flags = ['--image-pull-behavior=prefer-cached']\n";
    std::fs::write(&file, std::fs::read_to_string(&file).unwrap() + settings).unwrap();
    let status: Value = serde_json::from_str(&call("dev status --output json").unwrap()).unwrap();
    berth_tests::harness::command::signal(status[0]["pid"].to_string().parse().unwrap(), "KILL");
    until("the controller has ended", SOON, async || call("dev status").err().context("it runs")).await;
    call("dev --detach").unwrap();

    call("capacity create extra --min 1 --max 1 --shape t3.micro --wait").unwrap();
    call("task-definition register -f deploy/demo/web.json").unwrap();
    let port = port::reserve().unwrap();
    // A task counts as healthy only if every proxy reaches it. So the local proxy must reach the new machine's task,
    // and the new machine's proxy must reach the local task.
    let service =
        "service create web --task-definition web --desired-count 2 --placement-constraint distinctInstance";
    call(&format!("{service} --port 8080 --expose {port} --wait")).unwrap();
    let machine = machines::local_machines(&dev).remove(0);
    assert_eq!(machine.engine.running("berth.task").unwrap().len(), 1);
    for at in [client::localhost(port), (machine.address, port).into()] {
        until("the proxy responds", SOON, async || client::get_ok(at, "/", &mut None)).await;
    }

    call("dev down").unwrap();
    let network = format!("berth-0afb{:02x}", machine.address.octets()[2]);
    until("nothing is left", SOON, async || ensure_cleaned_up(&dev, &network, &machine.token)).await;
}
