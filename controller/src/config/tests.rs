//! Tests of how flags and the configuration file are merged and validated.

use super::*;

fn resolve(args: &[&str]) -> Result<Intent, Error> {
    Args::try_parse_from([&["berth-controller"], args].concat()).expect("the arguments parse").resolve()
}

#[test]
fn reports_all_errors_at_once() {
    let Err(Error::Invalid(errors)) = resolve(&["--instance-lost-after", "1s"]) else {
        panic!("accepted");
    };
    assert_eq!(errors.len(), 4, "{errors:?}");
}

#[test]
fn flags_win_over_the_file() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("controller.toml");
    std::fs::write(&file, "task_healthy_after = \"40s\"\ninstance_lost_after = \"20s\"\n").unwrap();
    let file = file.display().to_string();
    let args = [
        "--config",
        &file,
        "--identity",
        "i",
        "--data-dir",
        "d",
        "--advertise",
        "a:1",
        "--task-healthy-after",
        "1s",
    ];
    let Ok(Intent::Run(config)) = resolve(&args) else { panic!("refused") };
    assert_eq!(config.task_healthy_after, NonZeroDuration::from_secs(1));
    assert_eq!(config.instance_lost_after, NonZeroDuration::from_secs(20));
}

#[test]
fn task_network_encryption_is_enabled_by_file_or_flag() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("controller.toml");
    std::fs::write(&file, "task_network_encryption = true\n").unwrap();
    let file = file.display().to_string();
    let rows: [(&[&str], bool); 3] =
        [(&[], false), (&["--task-network-encryption"], true), (&["--config", &file], true)];
    for (args, encrypted) in rows {
        let needed = ["--identity", "i", "--data-dir", "d", "--advertise", "a:1"];
        let Ok(Intent::Run(config)) = resolve(&[&needed, args].concat()) else { panic!("refused") };
        assert_eq!(config.addressing().map(|addressing| addressing.encrypted), Ok(encrypted), "{args:?}");
    }
}

#[test]
fn the_installation_decides_between_overlay_and_routes_unless_a_flag_does() {
    let rows: [(&[&str], Option<bool>); 3] =
        [(&[], None), (&["--task-network-overlay"], Some(true)), (&["--task-network-routes"], Some(false))];
    for (args, overlay_only) in rows {
        let needed = ["--identity", "i", "--data-dir", "d", "--advertise", "a:1"];
        let Ok(Intent::Run(config)) = resolve(&[&needed, args].concat()) else { panic!("refused") };
        let flags = config.addressing().unwrap();
        assert_eq!((flags.range, flags.overlay_only), (None, overlay_only), "{args:?}");
    }
}

#[test]
fn unknown_settings_fail_only_with_check_config() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("controller.toml");
    std::fs::write(&file, "colour = \"blue\"\n").unwrap();
    let file = file.display().to_string();
    let args = ["--config", &file, "--identity", "i", "--data-dir", "d", "--advertise", "a:1"];
    assert!(resolve(&args).is_ok());
    assert!(resolve(&[&args[..], &["--check-config"]].concat()).is_err());
}
