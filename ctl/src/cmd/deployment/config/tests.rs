//! Tests the parts of `berth config` that need no controller.

use berth_proto::admin::v1::ConfigurationChanges as Changes;
use berth_proto::ecs::v1 as ecs;
use clap::Parser;

use super::SetFlags;
use super::redeploy::Changed;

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

#[test]
fn arguments_override_a_file_from_windows() {
    let file = b"\xef\xbb\xbfexport A='p$ss' # c\r\nB=\r\nC=1\r\n";
    let found = from_file(file, &["--secret", "C=2=3"]).unwrap();
    let secrets = Vec::from_iter(found.secret_values.iter().map(|it| (it.name.as_str(), it.value.as_str())));
    assert_eq!(secrets, [("A", "p$ss"), ("C", "2=3")]);
    assert_eq!(Vec::from_iter(found.environment.iter().map(|it| (it.name(), it.value()))), [("B", "")]);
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
        let error = result.expect_err(expected);
        assert!(error.contains(expected), "{error}");
    }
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
