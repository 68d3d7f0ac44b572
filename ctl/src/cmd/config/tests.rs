//! Tests the parts of `berth config` that need no controller.

use berth_proto::ecs::v1 as ecs;
use clap::Parser;
use proptest::prelude::*;

use super::changes::Setting;
use super::redeploy::Changed;
use super::volume::{self, Mount};
use super::{Changes, SetFlags};
use crate::release::Release;

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    flags: SetFlags,
}

fn read(words: &[&str]) -> Result<Changes, String> {
    let line = Line::try_parse_from([&["x"], words].concat()).map_err(|error| error.to_string())?;
    line.flags.read(&[], &[]).map_err(|failure| failure.message)
}

fn from_file(bytes: &[u8], more: &[&str]) -> Result<Changes, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, bytes).unwrap();
    read(&[&["--secret-env-file", file.path().to_str().unwrap()], more].concat())
}

fn empty() -> ecs::RegisterTaskDefinitionRequest {
    ecs::RegisterTaskDefinitionRequest {
        container_definitions: vec![Default::default()],
        ..Default::default()
    }
}

#[test]
fn arguments_override_a_file_from_windows() {
    let file = b"\xef\xbb\xbfexport A='p$ss' # c\r\nB=\r\nC=1\r\n";
    let found = from_file(file, &["--secret", "C=2=3"]).unwrap().variables;
    assert!(found["A"] == Setting::Secret("p$ss".to_owned()));
    assert!(found["B"] == Setting::Plain(String::new()));
    assert!(found["C"] == Setting::Secret("2=3".to_owned()));
}

#[test]
fn input_that_would_lose_part_of_a_value_is_rejected() {
    for (result, expected) in [
        (from_file(b"A=pa$sw0rd_x", &[]), "single quotes"),
        (from_file(b"A=caf\xe9", &[]), "UTF-8"),
        (from_file(b"A=1\nB='2", &[]), "line 2"),
        (from_file(b"A=a\0b", &[]), "NUL"),
        (read(&["--secret", "A="]), "is empty"),
        (read(&["--secret", "A=1", "--secret-from", "A=b"]), "more than once"),
        (read(&["--volume", "./data:/data"]), "Compose"),
        (read(&["--volume", "data:/"]), "absolute"),
    ] {
        let error = result.err().expect(expected);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_release_command_leaves_other_hooks_and_its_time_limit_alone() {
    let (other, container) = (ecs::DeploymentLifecycleHook::default(), ecs::ContainerDefinition::default());
    let first = read(&["--release", "a", "--release-timeout", "2h"]).unwrap();
    let hooks = first.hooks(std::slice::from_ref(&other), &container).unwrap().unwrap();
    assert_eq!(first.hooks(&hooks, &container).unwrap(), None);
    let hooks = read(&["--release", "b 1"]).unwrap().hooks(&hooks, &container).unwrap().unwrap();
    let release = Release::of(&hooks[1]).unwrap();
    assert_eq!((release.line().as_str(), release.timeout_minutes), ("b 1", 120));
    let removal = Changes::removing(Vec::new(), Vec::new(), true);
    assert_eq!(removal.hooks(&hooks, &container).unwrap(), Some(vec![other]));
}

#[test]
fn a_volume_never_hides_another() {
    let mut definition = empty();
    let mut attach = |text| Mount::parse(text).unwrap().attach(&mut definition, 0, "web").ok();
    assert_eq!(attach("data:/data"), Some(Some("web_data".to_owned())));
    assert_eq!(attach("web_data:/data/"), Some(None));
    assert_eq!(attach("other://data"), None);
}

#[test]
fn only_references_to_the_current_version_are_deployed() {
    let base = "arn:aws:secretsmanager:r:0:secret:";
    let arn = format!("{base}db-AbCdEf");
    let secret = Changed::Secret { name: "db", arn: &arn, version: "2" };
    let uses = |changed: Changed<'_>, from: &str| {
        let secrets = vec![ecs::Secret { name: None, value_from: Some(from.to_owned()) }];
        changed.is_used_by(&ecs::ContainerDefinition { secrets, ..Default::default() }, "r")
    };
    for end in ["db", "db-AbCdEf", "db:key::", "db-AbCdEf::AWSCURRENT:"] {
        assert!(uses(secret, &format!("{base}{end}")), "{end}");
    }
    for end in ["db2", "db-backup", "db:::1", "db-AbCdEf::AWSPREVIOUS"] {
        assert!(!uses(secret, &format!("{base}{end}")), "{end}");
    }
    assert!(!uses(secret, "db"), "a plain name means a parameter");
    let references =
        ["/a/b", "arn:aws:ssm:r:0:parameter/a/b", "arn:aws:ssm:q:0:parameter/a/b", "/a/b:1", "/a/bc"];
    assert_eq!(references.map(|it| uses(Changed::Parameter("/a/b"), it)), [true, true, false, false, false]);
}

proptest! {
    #[test]
    fn detaching_undoes_attaching(name in "[a_é]{0,3}", rest in "/[a/.é]{0,5}(:r[owx])?") {
        if let Ok(mount) = Mount::parse(&format!("{name}:{rest}")) {
            let mut definition = empty();
            mount.attach(&mut definition, 0, "a").unwrap();
            volume::detach(&mut definition, 0, "a", &name);
            prop_assert_eq!(definition, empty());
        }
    }
}
