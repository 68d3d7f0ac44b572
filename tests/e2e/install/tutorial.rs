//! Runs the commands of `docs/start/production.md` on blank machines, with Pebble, bind9 and SeaweedFS as the outside services.

use std::fs;

use berth_tests::harness::command::run;
use berth_tests::harness::requirement::require_seaweed;
use berth_tests::harness::site::{CLIENT, Site, System, require_system};
use berth_tests::harness::software::require_software;
use berth_tests::harness::wait::until;
use berth_tests::harness::{require_go_program, require_named};

use super::restore::SEAWEED;
use super::{PATIENCE, shop};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/start/production.md");
/// Takes the place of the reader's values, SSH configuration and resolver.
const VALUES: &str = r"export HOSTS='m1 m2 m3' DOMAIN=shop.example.com EMAIL=you@example.com
export STORE=http://10.0.0.100:8333/backups/berth AWS_ACCESS_KEY_ID=KEY AWS_SECRET_ACCESS_KEY=secret
export BERTH_ACME_DIRECTORY=https://10.0.0.1:14000/dir BERTH_ACME_RESOLVER=10.0.0.1:53
export BERTH_ACME_CA_FILE=/srv/acme/ca.pem CURL_CA_BUNDLE=/srv/acme/root.pem
install -D -m 600 ssh_config .ssh/config
printf 'silent\nshow-error\nresolve = %s\n' $DOMAIN:{80,443}:10.0.0.12 >.curlrc
set -x
";

#[tokio::test(flavor = "multi_thread")]
async fn a_compose_project_goes_from_blank_machines_to_https_with_backups() {
    let (Some(weed), Some(pebble), Some(named)) =
        (require_seaweed(), require_go_program("pebble"), require_named())
    else {
        return;
    };
    let Some(disk) = require_system(System::Debian13).filter(|_| require_software(&shop::IMAGES)) else {
        return;
    };
    let site = Site::boot(&disk, 3).await.unwrap();
    fs::copy(weed, site.shared().join("weed")).unwrap();
    site.run(CLIENT, SEAWEED).unwrap();
    let _servers = site
        .on_gateway(concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/pebble/serve.sh"))
        .unwrap()
        .arg(site.shared().join("acme"))
        .args(["10.0.0.1", "10.0.0.11"])
        .envs([("PEBBLE", pebble), ("NAMED", named)])
        .spawn()
        .unwrap();
    let ready = "test -e /srv/acme/env; curl -sSf -T /bin/sh http://10.0.0.100:8888/buckets/backups/ready";
    until("the outside services are ready", PATIENCE, async || site.run(CLIENT, ready)).await;

    let page = fs::read_to_string(PAGE).unwrap();
    let blocks = page.split("```sh").skip(2).filter_map(|rest| rest.split("```").next());
    let (script, rebuild): (Vec<&str>, Vec<&str>) = blocks.partition(|block| !block.contains("--restore"));
    // The client has no Docker engine, so this machine saves the images.
    for image in shop::IMAGES {
        let archive =
            site.shared().join(image.replace("berth-", "").replace(":1", ".tar")).display().to_string();
        run(&format!("docker save --output {archive} {image}"))
            .and_then(|_| run(&format!("chmod 644 {archive}")))
            .unwrap();
    }
    let script: String = script.into_iter().filter(|block| !block.contains("docker save")).collect();
    let mut printed = site.run(CLIENT, &format!("ln -s /mnt/deploy /srv/*.tar .\n{VALUES}{script}")).unwrap();
    site.wipe(&site.hosts()).unwrap();
    printed += &site.run(CLIENT, &format!("rm -f .ssh/known_hosts\n{VALUES}{}", rebuild.concat())).unwrap();
    let responses: Vec<&str> =
        printed.lines().filter(|line| line.starts_with(['[', '{']) || line.starts_with("DELETE")).collect();
    let (changed, rolled_back) = (r#"{"version": "2"}"#, r#"{"version": "1"}"#);
    assert_eq!(responses, ["[1]", "[1]", "DELETE 1", "[1]", changed, rolled_back, "[1]"], "{printed}");
    let answers =
        |text| printed.lines().filter(|line| line.starts_with("host m") && line.contains(text)).count();
    assert_eq!([answers(" yes "), answers("shop-db (volume)")], [2, 1], "{printed}");
}
