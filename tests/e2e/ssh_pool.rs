//! Tests of the `ssh` machine driver against OpenSSH's client and server: claiming machines, a real join, reuse, power
//! commands and host keys.

use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use anyhow::ensure;
use berth_driver::{CLUSTER_TAG, Code, Create, Driver, Drivers, Join, State};
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::requirement::require_sshd;
use berth_tests::harness::wait::until;
use berth_tests::harness::{binary, command, require_hosts};

use crate::SOON;

const HOST: Member = Member::Agent(0);
const OPERATOR_FLAGS: &str = "BERTH_FLAGS=--reserve-memory-mib 1\n";

/// A pool of two machines, `a` and `b`, simulated by two SSH servers on one host, each with separate files.
struct Pool {
    directory: PathBuf,
    servers: Vec<Child>,
}

impl Pool {
    async fn start(fleet: &Fleet, sshd: &Path) -> Self {
        let (directory, address) = (fleet.scratch("pool"), fleet.address(HOST));
        let binaries = binary::path("berth")
            .expect("the berth binary is built")
            .with_file_name("")
            .display()
            .to_string();
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/ssh_pool/machine.sh");
        let mut pool = Self { directory, servers: Vec::new() };
        for name in ["a", "b"] {
            std::fs::create_dir_all(pool.path(name).join("etc")).expect("the directory is created");
        }
        for key in ["key", "host-key"] {
            let mut generate = Command::new("ssh-keygen");
            command::output(generate.args(["-q", "-t", "ed25519", "-N", "", "-f"]).arg(pool.path(key)))
                .expect("the key is generated");
        }
        pool.write("known", &format!("* {}", pool.read("host-key.pub")));
        pool.write("wrong", &format!("* {}", pool.read("key.pub")));
        let (sshd, engine) = (sshd.display().to_string(), fleet.engine(0));
        for (name, port) in [("a", "22"), ("b", "23")] {
            let home = pool.path(name).display().to_string();
            let line = ["unshare", "--mount", "sh", script, &sshd, &home, port, &binaries, engine.address()];
            pool.servers.push(fleet.spawn_on_host(HOST, &line).expect("the SSH server starts"));
        }
        let shared = "kind = 'ssh'
             identity_file = 'key'
             ssh_options = ['ConnectTimeout=30', 'KexAlgorithms=curve25519-sha256']
             config_dir = '/run/machine/etc'
             state_dir = '/run/machine/lib'
             agent_flags = ['--image-pull-behavior=prefer-cached', '--disk-pressure-percent=100']
             shapes.small = { cpu = 2, memory_mib = 1024 }";
        let configuration = format!(
            "[fixed]\n{shared}
             known_hosts = 'known'
             run_user_data = true
             machines.a.host = '{address}'
             [misled]\n{shared}
             known_hosts = 'wrong'
             machines.a.host = '{address}'
             [powered]\n{shared}
             known_hosts = 'known'
             power_on = 'touch $BERTH_MACHINE/on'
             power_off = 'cd $BERTH_MACHINE; rm on; while [ -e up ]; do sleep 0.1; done'
             machines.b = {{ host = '{address}', port = 23 }}"
        );
        pool.write("drivers.toml", &configuration);
        pool.set_power("a", true).await;
        pool
    }

    /// Loads a fresh driver with no in-memory state, as a newly elected leader would.
    fn driver(&self, name: &str) -> Driver {
        let drivers = Drivers::load(&self.path("drivers.toml")).expect("the configuration is valid");
        drivers.get(name).expect("the driver is configured").clone()
    }

    async fn set_power(&self, name: &str, is_on: bool) {
        let switch = self.path(name).join("on");
        if is_on { std::fs::write(switch, "") } else { std::fs::remove_file(switch) }
            .expect("the power switch file is updated");
        until("the server follows its switch", SOON, async || {
            if is_on {
                self.driver("fixed").list("us").await?;
            }
            ensure!(self.path(name).join("up").exists() == is_on);
            Ok(())
        })
        .await;
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.path(name), text).expect("the file is written");
    }

    fn names_in(&self, name: &str) -> Vec<String> {
        let entries = std::fs::read_dir(self.path(name)).expect("the directory is readable");
        entries.flatten().map(|entry| entry.file_name().display().to_string()).collect()
    }
}

impl Drop for Pool {
    /// Stops the local child processes. The SSH servers themselves exit when their host is torn down.
    fn drop(&mut self) {
        for server in &mut self.servers {
            let _ = server.kill();
            let _ = server.wait();
        }
    }
}

/// Returns a `Create` request for a machine that will not join the installation.
fn request(token: &str) -> Create {
    let tags = [(CLUSTER_TAG, "us"), ("note", "it's \"$(reboot)\"\n")];
    Create {
        token: token.to_owned(),
        shape: "small".to_owned(),
        tags: tags.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        user_data: b"#!/bin/sh -e\necho ECS_CLUSTER=x >>/etc/ecs/ecs.config\necho ran >>/run/machine/ran"
            .to_vec(),
        ..Create::default()
    }
}

async fn joining(fleet: &Fleet, token: &str, zone: &str) -> Create {
    let words = until("a token is created", SOON, async || fleet.join_token(&[]).await).await;
    let join = Join {
        controllers: vec![words[2].clone()],
        ca_pin: words[4].clone(),
        token: words[6].clone(),
        attributes: [(zone.to_owned(), "row 1".to_owned())].into(),
        ..Join::default()
    };
    Create { join, zone: zone.to_owned(), ..request(token) }
}

/// Waits until the machine has joined, and returns the id of its container instance.
async fn joined(fleet: &Fleet, driver: &Driver, token: &str) -> String {
    until("the host joins", SOON, async || {
        let console = driver.console(None, token).await?;
        ensure!(console.contains("has joined cluster"), "{console}");
        let listed = fleet.berth_json(&["host", "list"]).await?;
        let host = listed["hosts"].as_array().into_iter().flatten().find(|host| host["name"] == token);
        let instance = host.and_then(|host| host["containerInstanceId"].as_str());
        instance.map(str::to_owned).ok_or_else(|| anyhow::anyhow!("{listed}"))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pool_machine_is_claimed_once_joins_and_is_reused_as_a_new_host() {
    let Some(sshd) = require_sshd().filter(|_| require_hosts()) else { return };
    let mut fleet = Fleet::builder().controllers(1).agents(0).spare_agents(1).on_hosts().start().await;
    fleet.allow_disturbance();
    let pool = Pool::start(&fleet, &sshd).await;
    let driver = pool.driver("fixed");

    let error = pool.driver("misled").create(&request("i-0")).await.unwrap_err();
    assert!(error.code == Code::Auth && error.message.contains("Host key verification failed"), "{error}");
    pool.write("a/etc/agent.json", "{}");
    let error = driver.create(&request("i-0")).await.unwrap_err();
    assert!(error.code == Code::Capacity && error.message.contains("did not create"), "{error}");
    std::fs::remove_file(pool.path("a/etc/agent.json")).unwrap();
    pool.write("a/etc/agent.env", OPERATOR_FLAGS);

    let first = joining(&fleet, "i-1", "first").await;
    let other = pool.driver("fixed");
    let (machine, again) = tokio::join!(driver.create(&first), other.create(&first));
    let machine = machine.unwrap();
    assert_eq!((&machine, &machine.tags), (&again.unwrap(), &first.tags));
    assert_eq!(driver.create(&request("i-2")).await.unwrap_err().code, Code::Capacity);
    let instance = joined(&fleet, &driver, "i-1").await;
    assert_eq!(pool.read("a/ran"), "ran\n");
    fleet.register("web", "1", &[]).await.unwrap();
    fleet.berth(&["task", "run", "web"]).await.unwrap();
    until("a task runs, and no file has the join token", SOON, async || {
        ensure!(!fleet.engine(0).running("berth.task")?.is_empty());
        let found =
            Command::new("grep").args(["-rlF", "-e", &first.join.token]).arg(&pool.directory).output()?;
        ensure!(found.stdout.is_empty(), "{found:?}");
        Ok(())
    })
    .await;

    pool.set_power("a", false).await;
    let results = [
        driver.get(&machine.id).await.map(drop),
        driver.list("us").await.map(drop),
        driver.delete(Some(&machine.id), "i-1").await.map(drop),
        driver.create(&request("i-2")).await.map(drop),
    ];
    for result in results {
        assert!(result.unwrap_err().message.contains("a is unreachable"));
    }
    pool.set_power("a", true).await;
    assert_eq!(pool.driver("fixed").list("us").await.unwrap(), std::slice::from_ref(&machine));
    assert_eq!(driver.delete(None, "i-1").await, Ok(State::Gone));
    assert!(fleet.engine(0).containers("berth.task").unwrap().is_empty());
    assert_eq!([pool.names_in("a/etc"), pool.names_in("a/lib")], [["agent.env"], ["berth-machine"]]);
    assert_eq!(pool.read("a/etc/agent.env"), OPERATOR_FLAGS);

    let second = driver.create(&joining(&fleet, "i-2", "second").await).await.unwrap();
    assert_eq!(driver.delete(Some(&machine.id), "i-1").await, Ok(State::Gone));
    assert_eq!(driver.get(&machine.id).await.unwrap().state, State::Gone);
    let new = joined(&fleet, &driver, "i-2").await;
    assert_ne!(new, instance);
    let described = fleet.berth_json(&["instance", "describe", &new]).await.unwrap().to_string();
    assert!(described.contains("row 1") && !described.contains("\"first\""), "{described}");
    assert_eq!(driver.delete(Some(&second.id), "i-2").await, Ok(State::Gone));

    power_follows_the_claim(&pool).await;
    drop(pool);
    fleet.finish().await;
}

async fn power_follows_the_claim(pool: &Pool) {
    let driver = pool.driver("powered");
    assert_eq!(driver.list("us").await, Ok(Vec::new()));
    let (one, two) = (request("i-3"), request("i-4"));
    let (machine, error) = match tokio::join!(driver.create(&one), driver.create(&two)) {
        (Ok(machine), Err(error)) | (Err(error), Ok(machine)) => (machine, error),
        both => panic!("exactly one token gets the machine: {both:?}"),
    };
    assert_eq!(error.code, Code::Capacity, "{error}");
    assert!(!pool.path("b/lib/berth-machine/claim/user-data").exists() && pool.read("b/ran").is_empty());
    // A pool machine stays allocated after a power cut, so the driver has to power it on to release it.
    pool.set_power("b", false).await;
    assert_eq!(driver.get(&machine.id).await.map_err(|error| error.code), Err(Code::Unknown));
    assert_eq!(driver.delete(Some(&machine.id), &machine.token).await, Ok(State::Gone));
    assert!(!pool.path("b/up").exists() && !pool.path("b/lib/berth-machine/claim").exists());
}
