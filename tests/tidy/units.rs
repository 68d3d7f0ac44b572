//! Checks the systemd units for mistakes that show only on an operator's host.

use super::files::root;

/// Returns the values of a setting in the unit of a program.
fn values(program: &str, key: &str) -> Vec<String> {
    let path = root().join(format!("deploy/systemd/{program}.service"));
    let unit = std::fs::read_to_string(path).expect("the unit is checked in").replace("\\\n", " ");
    unit.lines().filter_map(|line| line.strip_prefix(key)?.strip_prefix('=')).map(str::to_owned).collect()
}

/// A flag cannot be given twice, so each one in a unit is lost to `BERTH_FLAGS`.
#[test]
fn units_set_only_the_paths_that_systemd_provides() {
    for program in ["berth-controller", "berth-agent", "berth-proxy"] {
        let command = values(program, "ExecStart").concat();
        let flags: Vec<&str> = command.split_whitespace().filter(|word| word.starts_with("--")).collect();
        assert_eq!(flags, ["--identity", "--data-dir"], "{program}");
    }
}

#[test]
fn the_system_call_filter_of_the_controller_does_not_kill_the_programs_of_drivers() {
    assert_eq!(values("berth-controller", "SystemCallFilter"), ["@system-service"]);
    assert_eq!(values("berth-controller", "SystemCallErrorNumber"), ["EPERM"]);
}
