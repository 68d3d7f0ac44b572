//! Tests that the data, releases, flags and field numbers of commit b6abf8f7 (storage format 6) still work.
//!
//! `format_6/record.py` wrote the fixtures: the data directories of a controller, an agent and a proxy, their backup
//! store, and the API's responses at that time. Never change them.

use anyhow::{Context as _, Result, ensure};
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::requirement::require_faketime;
use berth_tests::harness::slot::acquire_permit;
use berth_tests::harness::wait::until;

use super::SOON;
use super::formats::{Format, REWOUND};

const FORMAT: Format = Format("format-6");

/// The region of the projects, whose host was simulated.
const REGION: [&str; 2] = ["--region", "eu-west-1"];

/// The files of the newest releases of `blog` and `queue`.
const FILES: [&str; 2] = [
    concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/format_6/blog/compose.yaml"),
    concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/format_6/queue.yaml"),
];

/// A Compose project, a manifest and a service of `berth up`: each with its recorded history, one of its
/// services, and that service's image in release 1.
const PROJECTS: [(&str, &str, &str, &str); 3] = [
    ("blog", "releases-blog.json", "blog-web", "blog:1"),
    ("queue", "releases-queue.json", "worker", "worker:1"),
    ("service/api", "releases-api.json", "api", "api:1"),
];

#[tokio::test(flavor = "multi_thread")]
async fn stored_data_opens() {
    FORMAT.check_installation(check_additions).await;
}

/// Checks the resources that format 3 does not have.
async fn check_additions(fleet: &mut Fleet) -> Result<()> {
    for (project, history, ..) in PROJECTS {
        FORMAT
            .check_command(fleet, history, &[&REGION[..], &["compose", "-p", project, "history"]].concat())
            .await;
    }
    for file in FILES {
        let changes = berth(fleet, &["apply", "-f", file, "--dry-run", "-o", "name"]).await?;
        ensure!(changes.is_empty(), "the unchanged {file} would deploy {changes}");
    }
    super::format_5::check_additions(&FORMAT, fleet).await
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_releases_are_rolled_back_to() {
    if !require_faketime() {
        return;
    }
    if std::env::var_os(REWOUND).is_none() {
        let _turn = acquire_permit().await;
        return FORMAT.rerun_after_the_recording("format_6::stored_releases_are_rolled_back_to");
    }
    let fleet = Fleet::builder().controllers(1).simulated().agents(0).spare_agents(1);
    let fleet = fleet.controller_flag("--instance-lost-after 1h --task-healthy-after 1s --regions eu-west-1");
    let mut fleet =
        fleet.spare_agent_flag("--region eu-west-1").stored_in(&FORMAT.file("stored.tar.gz")).start().await;
    // The store is no longer in the folder where it was recorded, so the backups that are due fail.
    fleet.allow("a backup job failed");

    // A simulated host keeps no data, so a new one takes the place of the recorded one.
    let recorded =
        until("it serves", SOON, async || berth(&fleet, &["instance", "list", "-o", "name"]).await).await;
    berth(&fleet, &["instance", "deregister", "--force", recorded.trim()]).await.unwrap();
    berth(&fleet, &["volume", "release", "blog_rows"]).await.unwrap();
    fleet.start(Member::Agent(0)).await;

    for (project, _, service, first) in PROJECTS {
        berth(&fleet, &["compose", "-p", project, "rollback", "1"]).await.unwrap();
        assert_eq!(image(&fleet, service).await.unwrap(), first);
    }
    assert!(berth(&fleet, &["secret", "get", "queue/key"]).await.unwrap().contains("key:1"));
    fleet.finish().await;
}

#[test]
fn flags_still_exist() {
    FORMAT.check_flags(&["berth-controller", "berth-agent", "berth-proxy"]);
}

#[test]
fn field_numbers_still_exist() {
    FORMAT.check_field_numbers();
}

async fn berth(fleet: &Fleet, arguments: &[&str]) -> Result<String> {
    fleet.berth(&[&REGION, arguments].concat()).await
}

async fn image(fleet: &Fleet, service: &str) -> Result<String> {
    let describe =
        async |noun, name: &str| fleet.berth_json(&[&REGION[..], &[noun, "describe", name]].concat()).await;
    let service = describe("service", service).await?;
    let arn = service["services"][0]["taskDefinition"].as_str().with_context(|| service.to_string())?;
    let found = describe("task-definition", arn).await?;
    let image = &found["taskDefinition"]["containerDefinitions"][0]["image"];
    Ok(image.as_str().with_context(|| found.to_string())?.to_owned())
}
