//! Tests of express services: web services that a user deploys with only an image and a port.

use anyhow::{Result, ensure};
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::require_hosts;
use berth_tests::harness::wait::until;

use super::{LATER, SOON};

/// Fetches a URL from the proxy's host, as a browser there would.
fn get(fleet: &Fleet, url: &str) -> Result<String> {
    let host = url.trim_start_matches("http://");
    let resolve = format!("{host}:80:127.0.0.1");
    fleet.on_host(
        Member::Agent(0),
        &["curl", "--silent", "--fail", "--max-time", "5", "--resolve", &resolve, url],
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn an_image_and_a_port_get_an_address_that_stays_through_a_new_version() {
    if !require_hosts() {
        return;
    }
    let fleet = Fleet::builder().controllers(1).agents(1).on_hosts().start().await;
    let proxy = fleet.start_proxy_on_host(0).await.expect("start a proxy");
    let up = ["up", "web", "--quiet"];
    let first = ["--image", "berth-app:1", "--port", "8080", "--env", "REVISION=first"];
    let url = fleet.berth(&[&up[..], &first].concat()).await.expect("deploy the service");
    let url = url.trim();
    assert!(url.starts_with("http://web-"), "{url}");
    until("it answers", SOON, async || {
        let response = get(&fleet, url)?;
        ensure!(response.contains("revision=first"), "{response}");
        Ok(())
    })
    .await;

    let described = fleet.berth(&["service", "describe", "web"]).await.expect("describe the service");
    assert!(described.contains(url), "{described}");
    let again =
        fleet.berth(&[&up[..], &["--env", "REVISION=second"]].concat()).await.expect("update the service");
    assert_eq!(again.trim(), url);
    until("only the new version answers", LATER, async || {
        let response = get(&fleet, url)?;
        ensure!(response.contains("revision=second"), "{response}");
        Ok(())
    })
    .await;

    Box::pin(releases(&fleet, url)).await.expect("release and roll back");

    fleet.berth(&["service", "delete", "web", "--force"]).await.expect("delete the service");
    until("nothing of it is left", LATER, async || {
        let left = fleet.berth(&["load-balancer", "list", "--output", "name"]).await?;
        ensure!(left.trim().is_empty(), "{left}");
        Ok(())
    })
    .await;
    drop(proxy);
    fleet.finish().await;
}

/// Continues after the releases 1 and 2.
async fn releases(fleet: &Fleet, url: &str) -> Result<()> {
    let berth = async |line: &str| fleet.berth(&Vec::from_iter(line.split(' '))).await;
    let fails = async |line: &str, text: &str| {
        let result = format!("{:?}", berth(line).await.err());
        ensure!(result.contains(text), "{line}: {result}");
        Ok(())
    };
    let before = berth("config show web").await?;
    fails("up web --set REVISION=third --domain web.test --path /api=absent", "absent, which does not exist")
        .await?;
    fails("up new --image berth-app:1 --path /api=81", "needs a domain").await?;
    ensure!(berth("config show web").await? == before && berth("domain list --quiet").await?.is_empty());
    ensure!(!berth("service list --quiet").await?.contains("new"));

    let history = berth("compose -p service/web history").await?;
    ensure!(history.contains("variable REVISION changed") && !history.contains("=second"), "{history}");
    berth("compose -p service/web rollback").await?;
    until("the first version answers", LATER, async || {
        ensure!(get(fleet, url)?.contains("revision=first"));
        Ok(())
    })
    .await;

    // The automatic rollback keeps a change that no release has made.
    berth("config set web KEPT=1").await?;
    let before = berth("config show web").await?;
    fails("up web --port 81 --set LOST=1 --rollback-on-failure --timeout 5s", "Rolling back").await?;
    ensure!(berth("config show web").await? == before);

    let lines =
        Vec::from_iter((0..4).flat_map(|at| {
            [format!("up web -d --set BOTH_U{at}=1"), format!("config set web -d BOTH_C{at}=1")]
        }));
    futures::future::try_join_all(lines.iter().map(|line| berth(line))).await?;
    let shown = berth("config show web").await?;
    ensure!(shown.matches("BOTH_").count() == lines.len(), "{shown}");

    berth("up web --volume data:/data").await?;
    fails("compose -p service/web rollback 1", "--replace-volume web_data").await
}
