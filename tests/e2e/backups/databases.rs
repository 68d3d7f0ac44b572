//! Backs up real databases under load. Every backup must start, pass the database's own check, and have every write that
//! was acknowledged before it began.

use berth_tests::harness::fleet::{Builder, Fleet};
use berth_tests::harness::hosts::Quotas;
use berth_tests::harness::software::{POSTGRES, REDIS, SHOP, require_software};
use berth_tests::harness::wait::until;
use berth_tests::harness::{require_hosts, require_quotas};
use serde_json::json;

use super::{berth, enable, latest, volumes};
use crate::LATER;
use crate::volumes::send;

/// Shell scripts. The volume is at `/db`.
struct Database {
    name: &'static str,
    image: &'static str,
    /// Runs the database and its load.
    serve: &'static str,
    /// Starts the database on a restored copy, and checks it.
    check: &'static str,
    /// Prints the number of writes.
    count: &'static str,
}

const DATABASES: [Database; 3] = [
    Database {
        name: "postgres",
        image: POSTGRES,
        serve: "docker-entrypoint.sh postgres -c max_wal_size=32MB -c shared_buffers=2MB & \
                until pg_isready; do sleep 1; done; pgbench -i && pgbench -n -c 2 -R 200 -T 9999",
        check: "docker-entrypoint.sh postgres -c fsync=off >&2 & until pg_isready -q; do kill -0 $!; sleep 0.2; done; \
                pg_amcheck --install-missing --heapallindexed postgres; \
                psql -Atc 'select sum(abalance) = (select sum(delta) from pgbench_history) from pgbench_accounts' | grep -q t",
        count: "psql -Atc 'select count(*) from pgbench_history'",
    },
    Database {
        name: "redis",
        image: REDIS,
        // The log is rewritten and renamed several times a second.
        serve: "redis-server --dir /db --appendonly yes --auto-aof-rewrite-min-size 16kb >/dev/null & \
                until redis-cli ping; do sleep 1; done; \
                redis-cli -r -1 -i 0.002 eval \"redis.call('incr', 'a') redis.call('incr', 'b')\" 0 >/dev/null",
        check: "redis-server --dir /db --appendonly yes >&2 & until redis-cli ping | grep -q PONG; do kill -0 $!; sleep 0.2; done; \
                [ $(redis-cli get a) = $(redis-cli get b) ]",
        count: "redis-cli get a",
    },
    Database {
        name: "sqlite",
        image: SHOP,
        serve: r#"python3 -c "$SQLITE" write"#,
        check: r#"python3 -c "$SQLITE" check"#,
        count: r#"python3 -c "$SQLITE" count"#,
    },
];

const ENVIRONMENT: [(&str, &str); 5] = [
    ("PGDATA", "/db"),
    ("PGHOST", "127.0.0.1"),
    ("PGUSER", "postgres"),
    ("POSTGRES_HOST_AUTH_METHOD", "trust"),
    ("SQLITE", include_str!("sqlite.py")),
];

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_each_running_database_is_consistent() {
    Box::pin(back_up_under_load(Fleet::builder().on_hosts(), 1, None)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn twenty_backups_of_each_running_database_are_consistent() {
    Box::pin(back_up_under_load(Fleet::builder().on_hosts(), 20, None)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_on_btrfs_use_reflinks() {
    if require_quotas(Quotas::Btrfs) {
        Box::pin(back_up_under_load(
            Fleet::builder().on_hosts_with_quotas(Quotas::Btrfs),
            3,
            Some("reflink"),
        ))
        .await;
    }
}

async fn back_up_under_load(hosts: Builder, rounds: u32, method: Option<&str>) {
    let images = DATABASES.map(|database| database.image);
    if !require_hosts() || !require_software(&images) {
        return;
    }
    let fleet = hosts.controllers(1).agents(1).limit(LATER * (10 + rounds)).start().await;
    fleet.load_images(&images).expect("load the images");
    enable(&fleet).await;
    for database in &DATABASES {
        let (name, container) = (database.name, start(&fleet, database).await);
        for round in 0..rounds {
            let acknowledged = until("the database has writes", LATER, async || {
                let printed = fleet.engine(0).docker(&["exec", &container, "sh", "-c", database.count])?;
                Ok(printed.trim().parse::<std::num::NonZeroU64>()?.get())
            });
            let (acknowledged, copy) = (acknowledged.await, format!("{name}-{round}"));
            berth(&fleet, &["backup", "run", name]).await;
            berth(&fleet, &["backup", "restore", name, "--as", &copy]).await;
            assert!(check(&fleet, database, &copy) >= acknowledged, "{copy} lacks writes");
            berth(&fleet, &["volume", "delete", &copy]).await;
        }
        let used = latest(&fleet, name).await["method"].take();
        assert!(method.map_or(used != "stopped", |method| used == method), "{used}");
        let task = fleet.running(name, 1).await.expect("it runs").remove(0);
        assert_eq!(task.containers[0].runtime_id(), container, "no backup restarts the task");
        fleet.scale(name, 0).await.expect("stop the load");
    }
    fleet.finish().await;
}

/// Returns the ID of the container.
async fn start(fleet: &Fleet, &Database { name, image, serve, .. }: &Database) -> String {
    let container = json!({
        "name": name, "image": image, "memory": 256, "user": "root", "stopTimeout": 2,
        "entryPoint": ["sh", "-c"], "command": [serve],
        "environment": ENVIRONMENT.map(|(name, value)| json!({"name": name, "value": value})),
        "mountPoints": [{"sourceVolume": name, "containerPath": "/db"}],
        "healthCheck": {"command": ["CMD", "true"], "interval": 5},
    });
    let definition =
        json!({"family": name, "volumes": volumes(&[name]), "containerDefinitions": [container]});
    send(fleet, &["task-definition", "register", "-f", "-"], definition).await;
    berth(fleet, &["service", "create", name, "-t", name]).await;
    until("the database runs", LATER, async || fleet.running(name, 1).await).await[0].containers[0]
        .runtime_id()
        .to_owned()
}

/// Returns the number of writes in a restored volume. It works on a copy, because Berth allows no other writer.
fn check(fleet: &Fleet, database: &Database, volume: &str) -> u64 {
    let variables = ENVIRONMENT.map(|(name, value)| format!("--env={name}={value}"));
    let (mount, script) = (
        format!("{volume}:/restored:ro"),
        format!("cp -a /restored /db; {}; {}", database.check, database.count),
    );
    let mut line = vec!["run", "--rm", "--network=none", "--user=root", "--entrypoint=sh", "-v", &mount];
    line.extend(variables.iter().map(String::as_str).chain([database.image, "-ec", &script]));
    fleet.engine(0).docker(&line).expect("the copy passes its check").trim().parse().expect("a number")
}
