//! Runs the join script in a real shell, and reads the user data as cloud-init does.

use std::io::Write as _;
use std::process::{Command, Output};

use proptest::prelude::*;

use super::*;
use crate::contract::Join;

fn request(text: &str) -> Create {
    let join = Join {
        controllers: vec!["c1:7400".to_owned(), "c2:7400".to_owned()],
        ca_pin: "sha256:00".to_owned(),
        token: format!("secret{text}"),
        attributes: [("rack".to_owned(), text.to_owned())].into(),
        ..Join::default()
    };
    Create { token: "i-1".to_owned(), zone: format!("z{text}"), join, ..Create::default() }
}

/// Runs the script with `sh -x`, replacing the `berth` and `sleep` commands with shell functions.
fn run(script: &str, berth: &str) -> Output {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("script");
    std::fs::write(&path, format!("berth() {{ {berth}; }}\nsleep() {{ :; }}\n{script}")).unwrap();
    Command::new("sh").arg("-x").arg(&path).current_dir(&directory).output().unwrap()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

/// Returns the type and content of each MIME part, parsed with Python's `email` module as cloud-init does.
fn parts(user_data: &[u8]) -> Vec<(String, String)> {
    const READ: &str = "import email, json, sys
parts = [part for part in email.message_from_string(sys.argv[1]).walk() if not part.is_multipart()]
print(json.dumps([[part.get_content_type(), part.get_payload(decode=True).decode('latin-1')] for part in parts]))";
    let message = cloud_init(&Create { user_data: user_data.to_vec(), ..request("") }, &Options::default());
    let output =
        Command::new("python3").args(["-c", READ, str::from_utf8(&message).unwrap()]).output().unwrap();
    serde_json::from_slice(&output.stdout).unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]
    #[test]
    fn values_reach_berth_unchanged_and_the_token_only_in_the_environment(text in "[-a '\"\\\\$`;*\n(){}#!é]{0,12}") {
        let options = Options { agent_flags: vec![text.clone()], ..Options::default() };
        let output = run(&script(&request(&text), &options), r#"printf '%s\0' "$BERTH_JOIN_TOKEN" "$@""#);
        let expected = format!(
            "secret{text}\0join\0--controllers=c1:7400,c2:7400\0--ca-pin=sha256:00\0--host-name=i-1\0--zone=z{text}\0\
             --attribute=rack={text}\0--\0{text}\0"
        );
        prop_assert_eq!(String::from_utf8(output.stdout).unwrap(), expected);
        prop_assert!(!String::from_utf8_lossy(&output.stderr).contains("secret"));
    }
}

#[test]
fn a_join_is_retried_unless_it_is_a_usage_error() {
    let attempts = |request: &Create, berth: &str| {
        let output = run(&script(request, &Options::default()), &format!("echo attempt; {berth}"));
        (String::from_utf8_lossy(&output.stdout).matches("attempt").count(), output.status.code())
    };
    assert_eq!(attempts(&request(""), "[ -e tried ] && return; : >tried; return 3"), (2, Some(0)));
    assert_eq!(attempts(&request(""), "return 2"), (1, Some(2)));
    assert_eq!(attempts(&request(""), "return 3"), (20, Some(3)));
    assert_eq!(attempts(&Create::default(), "return 3"), (0, Some(0)));
}

#[test]
fn user_data_in_any_format_runs_between_preparation_and_join() {
    let part = |kind: &str, content: &str| (kind.to_owned(), content.to_owned());
    let shell = "#!/bin/sh\necho 'MIME-Version: 1.0'\r\n--\n";
    let mime = "Content-Type: multipart/mixed; boundary=\"//\"\r\nMIME-Version: 1.0\r\n\r\n\
                --//\r\nContent-Type: text/cloud-config\r\n\r\nruncmd: []\r\n\
                --//\r\nContent-Type: text/x-shellscript\r\n\r\n#!/bin/sh\r\n--//--";
    let nested = vec![part("text/cloud-config", "runcmd: []"), part("text/x-shellscript", "#!/bin/sh")];
    let rows = [
        (Vec::new(), Vec::new()),
        (shell.into(), vec![part("text/plain", shell)]),
        (gzip(b"#cloud-config\n"), vec![part("text/plain", "#cloud-config\n")]),
        (mime.into(), nested.clone()),
        (gzip(mime.as_bytes()), nested),
        (vec![0xff, 0], vec![part("text/plain", "\u{ff}\0")]),
    ];
    let join = script(&request(""), &Options::default());
    let first = part("text/cloud-boothook", &prepare(&request(""), &join));
    let join = part("text/x-shellscript", &format!("{UNLESS_UNIT}{join}"));
    for (user_data, own) in rows {
        assert_eq!(parts(&user_data), [vec![first.clone()], own, vec![join.clone()]].concat());
    }
}

#[test]
fn with_systemd_a_unit_joins_once_and_without_it_the_last_script_does() {
    use std::os::unix::fs::PermissionsExt as _;

    let root = tempfile::tempdir().unwrap();
    let at = |path: &str| root.path().join(path);
    let parts = parts(&[]);
    // Runs a part of the user data with its paths below `root`, and returns what it printed.
    let run_part = |number: usize| {
        let mut text = format!("systemctl() {{ echo \"$1\"; }}\n{}", parts[number].1);
        for dir in ["var/", "run/", "etc/"] {
            text = text.replace(&format!("/{dir}"), &format!("{}/{dir}", root.path().display()));
        }
        let output = run(&text, "echo joined");
        assert!(output.status.success(), "{output:?}");
        assert!(!String::from_utf8_lossy(&output.stderr).contains("secret"));
        String::from_utf8(output.stdout).unwrap()
    };
    assert_eq!([0, 1].map(run_part), ["", "joined\n"]);
    assert!(at("etc/ecs").is_dir());

    for dir in ["run/systemd/system", "etc/systemd/system"] {
        std::fs::create_dir_all(at(dir)).unwrap();
    }
    assert_eq!([0, 1].map(run_part), ["enable\nstart\n", ""]);
    let join = at("var/lib/berth-join/join");
    assert_eq!(std::fs::read_to_string(&join).unwrap(), script(&request(""), &Options::default()));
    assert_eq!(std::fs::metadata(&join).unwrap().permissions().mode() & 0o077, 0);

    // The unit removes the script once the machine has joined. A later boot must not bring it back.
    std::fs::remove_file(&join).unwrap();
    assert_eq!(run_part(0), "");
    assert!(!join.exists());
}

#[test]
fn user_data_that_expands_without_bound_stays_compressed() {
    let bomb = gzip(&vec![0; 1 << 20]).repeat(5);
    assert_eq!(*expand(&bomb), *bomb);
    assert_eq!(parts(&bomb)[1].0, "application/gzip");
}
