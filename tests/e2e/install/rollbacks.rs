//! Migrates, rolls back and restores a project with PostgreSQL, on three machines and under a client.

use anyhow::Result;
use berth_tests::harness::site::{CLIENT, Site, System, require_system};
use berth_tests::harness::software::{GUNICORN, POSTGRES, require_software};

const COMPOSE: &str = "berth compose -f /mnt/tests/e2e/install/rollbacks/compose.yaml";
const SECOND_VERSION: &str = "VERSION=2 MIGRATION='create table carts ()'";

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_migration_changes_nothing_and_a_rollback_returns_to_what_ran() {
    let Some(disk) = require_system(System::Debian13).filter(|_| require_software(&[GUNICORN, POSTGRES]))
    else {
        return;
    };
    let site = Site::boot(&disk, 3).await.unwrap();
    site.load_images(&[GUNICORN, POSTGRES]).unwrap();
    site.install_all().unwrap();
    let run = |command: &str| site.run(CLIENT, command).unwrap();
    run(&format!("{COMPOSE} up --wait"));
    run("berth volume backup shop_data /tmp/data.tar");
    assert_eq!(tables(&site).unwrap(), "orders");
    let address = site.address(site.hosts()[0]);
    run(&format!(
        "until [ -e /tmp/stop ]; do curl -s -o /dev/null -w '%{{http_code}}\\n' -m 10 -d note http://{address}:8000/notes; sleep 0.2; done \
         </dev/null >/tmp/requests 2>&1 &"
    ));
    let tasks = |services: &str| run(&format!("{COMPOSE} ps --quiet {services}"));
    let first = tasks("celery db web");

    let plan = run(&format!("{SECOND_VERSION} {COMPOSE} up --dry-run 2>&1"));
    let place = |text: &str| plan.find(text).unwrap_or_else(|| panic!("{text} is missing:\n{plan}"));
    assert!(place("shop-celery: variable VERSION changed") < place("wait for shop-migrate to complete"));
    assert!(place("wait for shop-migrate to complete") < place("deploy shop-celery"));
    let failed =
        run(&format!("VERSION=2 MIGRATION='no such statement' {COMPOSE} up --wait 2>&1 || echo exit $?"));
    assert!(failed.contains("exit 5") && failed.contains("shop-migrate"), "{failed}");
    assert_eq!(tasks("celery db web"), first, "a failed migration has changed a service");

    let database = tasks("db");
    run(&format!("{SECOND_VERSION} {COMPOSE} up --wait"));
    run(&format!("{COMPOSE} rollback"));
    let print_version = "python3 -c 'import os; print(os.getenv(\"VERSION\"))'";
    assert_eq!(run(&format!("{COMPOSE} exec -T celery {print_version}")).trim(), "1");
    assert_eq!(tasks("db"), database, "the rollback has restarted the database");
    assert_eq!(tables(&site).unwrap(), "carts orders");

    run("berth volume restore shop_data /tmp/data.tar </dev/null");
    assert_eq!(tables(&site).unwrap(), "orders");
    run(&format!("{SECOND_VERSION} {COMPOSE} up --wait"));
    assert_eq!(tables(&site).unwrap(), "carts orders", "the migration did not run again");

    let requests = run("touch /tmp/stop; cat /tmp/requests");
    assert!(requests.lines().count() > 100 && requests.lines().all(|status| status == "200"), "{requests}");
}

/// Waits for the database, and returns its tables.
fn tables(site: &Site) -> Result<String> {
    let query =
        "select string_agg(tablename, ' ' order by tablename) from pg_tables where schemaname = 'public'";
    let psql =
        format!("{COMPOSE} exec -T -e PGPASSWORD=password db psql -h 127.0.0.1 -U shop -Atc \"{query}\"");
    let output =
        site.run(CLIENT, &format!("for _ in $(seq 90); do {psql} 2>/dev/null && break; sleep 1; done"))?;
    Ok(output.trim().to_owned())
}
