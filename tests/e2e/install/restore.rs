//! Wipes all machines of a running shop, and gets it back from SeaweedFS with one command.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use berth_tests::harness::requirement::require_seaweed;
use berth_tests::harness::site::{CLIENT, Site, System};
use berth_tests::harness::wait::try_until;

use super::{PATIENCE, boot, healthy, on_each_host, shop, step};

pub(crate) const STORE: &str = "http://10.0.0.100:8333/backups/berth --store-credentials key.json";
pub(crate) const SEAWEED: &str = r#"echo '{"accessKeyId": "KEY", "secretAccessKey": "secret"}' >key.json; mkdir store
echo '{"identities": [{"name": "berth", "actions": ["Read", "Write", "List"],
    "credentials": [{"accessKey": "KEY", "secretKey": "secret"}]}]}' >identities.json
setsid /srv/weed server -dir=store -ip=10.0.0.100 -master.peers=none -master.telemetry=false -master.volumeSizeLimitMB=256 \
    -volume.max=20 -s3 -s3.config=identities.json >weed.log 2>&1 </dev/null &"#;
const CUSTOMER: &str = "setsid sh -c 'for id in $(seq 99999); do [ ! -e stop ] || break; \
                        curl -sf -m 5 -o /dev/null -X PUT http://10.0.0.11:8000/orders/$id && echo $id; sleep 0.1; done' \
                        >acknowledged 2>&1 </dev/null &";

#[tokio::test(flavor = "multi_thread")]
async fn the_shop_is_restored_after_all_machines_are_wiped() {
    let Some(weed) = require_seaweed() else { return };
    let Some(site) = boot(System::Debian13, &[]).await else { return };
    std::fs::copy(weed, site.shared().join("weed")).unwrap();
    step("install", async || site.install_all()).await;
    step("deploy the shop", async || shop::deploy(&site, "berth", &site.hosts()).await).await;
    let saved = step("back up", async || back_up(&site).await).await;
    let time = step("lose the orders", async || lose_orders(&site)).await;
    step("lose the laptop", async || replace_passphrase(&site)).await;
    step("wipe", async || {
        site.wipe(&site.hosts())?;
        // The operator has lost everything but the passphrase, too.
        site.run(CLIENT, "touch stop; cp .config/berth/backup-passphrases/default passphrase; rm -rf .config .ssh/known_hosts")
    })
    .await;
    let restore = |file: &str| {
        site.install(&format!("m3 m2 m1 --restore {STORE} --passphrase-file {file} --at {time}"))
    };
    assert!(format!("{:#}", restore("lost").unwrap_err()).contains("the passphrase is wrong"));
    // The images were in no registry, as `berth status` has warned.
    let error = format!("{:#}", restore("passphrase").unwrap_err());
    let of_database = error.lines().find(|line| line.contains("default/shop-db is down: 0 of 1 running"));
    assert!(of_database.is_some_and(|line| line.contains("CannotPullContainerError")), "{error}");
    step("copy the images", async || site.load_images(&shop::IMAGES)).await;
    // As the hint says. By now the backoff between attempts can be longer than the test waits.
    assert!(error.contains("berth service update NAME --force-new-deployment"), "{error}");
    for name in ["db", "queue", "worker", "web"] {
        site.berth(&format!("service update shop-{name} --force-new-deployment --wait")).unwrap();
    }
    step("check", async || check(&site, &saved).await).await;
    assert!(format!("{:#}", restore("passphrase").unwrap_err()).contains("already has Berth's data"));
}

/// Returns the orders that were acknowledged before the backup.
async fn back_up(site: &Site) -> Result<BTreeSet<u64>> {
    let refused = site.run(
        CLIENT,
        "AWS_ACCESS_KEY_ID=a AWS_SECRET_ACCESS_KEY=b berth backup enable http://10.0.0.100:8333/b",
    );
    ensure!(format!("{refused:?}").contains("Connection refused"), "{refused:?}");
    site.run(CLIENT, SEAWEED)?;
    site.run(CLIENT, CUSTOMER)?;
    site.berth("secret create token saved")?;
    s3(site, "/objects -X PUT")?;
    s3(site, "/objects/shell -T /bin/bash")?;
    try_until(PATIENCE, async || {
        site.run(
            CLIENT,
            "curl -sSf -T /bin/sh http://10.0.0.100:8888/buckets/backups/ready; [ -s acknowledged ]",
        )?;
        site.berth(&format!("backup enable {STORE}"))
    })
    .await?;
    let saved = site.run(CLIENT, "cat acknowledged")?.lines().map(str::parse).collect::<Result<_, _>>()?;
    site.berth("backup run")?;
    ensure!(site.berth("status || true")?.contains("no registry or backup holds the image berth-shop:1"));
    Ok(saved)
}

/// Makes the newest backups useless, and returns a time before them.
fn lose_orders(site: &Site) -> Result<String> {
    let time = site.run(CLIENT, "date -u +%FT%T.%3NZ")?;
    site.berth("exec shop-db -- psql -U shop -c 'delete from orders'")?;
    site.berth("secret delete token --force")?;
    site.berth("backup run")?;
    Ok(time.trim().to_owned())
}

/// No backup is made afterwards, so the restore reads those of the old passphrase.
fn replace_passphrase(site: &Site) -> Result<()> {
    let keys = || {
        site.run(
            CLIENT,
            "curl -sSf -H 'Accept: application/json' \
             http://10.0.0.100:8888/buckets/backups/berth/volumes/us-east-1/default/shop_data/keys/ | \
             grep -o 'keys/[0-9a-f]\\{64\\}' | sort -u",
        )
    };
    let before = keys()?;
    site.run(
        CLIENT,
        "cp .config/berth/backup-passphrases/default lost; rm -r .config; keys=.config/berth/installations/default; \
         umask 077; mkdir -p $keys; ssh -F ssh_config m1 cat /etc/berth/controller.json >$keys/controller.json",
    )?;
    let said = site.install("m1 m2 m3")?;
    let warning = said.lines().find(|line| line.contains("does not have the passphrase"));
    site.run(CLIENT, warning.and_then(|line| line.split('`').nth(1)).with_context(|| said.clone())?)?;
    let after = keys()?;
    ensure!(after != before && after.lines().count() == 1, "{before} {after}");
    Ok(())
}

async fn check(site: &Site, saved: &BTreeSet<u64>) -> Result<()> {
    let orders =
        try_until(PATIENCE, async || site.run(CLIENT, "curl -sSf -m 20 http://10.0.0.12:8000/orders"))
            .await?;
    let lost = saved - &serde_json::from_str(&orders)?;
    ensure!(lost.is_empty(), "these orders are lost: {lost:?}");
    let amcheck = "for id in $(docker ps -q --filter label=com.amazonaws.ecs.container-name=db); do \
                   docker exec $id pg_amcheck -U shop --install-missing --heapallindexed shop; echo checked; done";
    ensure!(on_each_host(site, amcheck)?.concat() == "checked\n");
    ensure!(site.berth("secret get token")?.contains("saved"));
    s3(site, "/objects/shell | cmp - /bin/bash")?;
    ensure!(site.berth("audit --output json")?.contains("EnableBackups"), "the audit trail is lost");
    site.berth("backup run")?;
    ensure!(site.berth("backup list shop_data")?.contains("other history"));
    site.berth("backup verify")?;
    healthy(site).await?;
    let status = site.berth("status")?;
    ensure!(!status.contains("keeps old data"), "blank hosts had no data");
    ensure!(!status.contains("host-copied") && !status.contains("rolled-back"), "{status}");
    Ok(())
}

/// Calls Berth's own S3 API on the first host.
fn s3(site: &Site, rest: &str) -> Result<String> {
    let variables = site.berth("env --url http://127.0.0.1:7402")?;
    let curl = "curl -sS --fail-with-body --aws-sigv4 aws:amz:us-east-1:s3 --user $AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY \
                -H x-amz-content-sha256:UNSIGNED-PAYLOAD";
    site.run("m1", &format!("{variables}\n{curl} http://127.0.0.1:7402{rest}"))
}
