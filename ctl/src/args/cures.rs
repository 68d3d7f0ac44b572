//! Tests that the commands in conditions parse. The CLI may not depend on the model, so this reads its source, which also
//! covers the cures that no test provokes. The model's tests check that the placeholders are filled in.

use std::fs;
use std::path::Path;

const SOURCES: [&str; 5] = [
    "types/src/condition",
    "validation/src/condition",
    "validation/src/condition.rs",
    "planners/src/condition",
    "state/src/ecs/view/room.rs",
];

/// The placeholders for which a word is not enough.
const VALUES: [(&str, &str); 4] =
    [("ROLE", "admin"), ("REGISTRY", "ghcr.io"), ("IMAGE", "shop:1"), ("ADDRESS", "10.0.0.1")];

fn read(path: &Path) -> String {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| read(&entry.path())).collect(),
        Err(_) => fs::read_to_string(path).expect("a source of the model"),
    }
}

#[test]
fn every_command_in_a_condition_parses() {
    let model = Path::new(env!("CARGO_MANIFEST_DIR")).join("../model");
    let source = SOURCES.map(|path| read(&model.join(path))).concat();
    let lines = source.lines().map(str::trim).filter(|line| !line.starts_with("//"));
    let code: String = lines.map(|line| line.trim_end_matches('\\')).collect();
    let commands: Vec<&str> =
        code.split("`berth ").skip(1).filter_map(|rest| rest.split('`').next()).collect();
    assert!(commands.len() > 50, "{commands:?}");
    let error = |command: &&str| {
        let filled =
            VALUES.iter().fold(format!("berth {command}"), |line, (name, value)| line.replace(name, value));
        let cluster = if filled.contains("--cluster") { "" } else { " --cluster shop" };
        let line = format!("{filled}{cluster} --region eu-west-1").to_lowercase();
        super::command().try_get_matches_from(line.split(' ')).err().map(|error| format!("{line}: {error}"))
    };
    assert_eq!(commands.iter().filter_map(error).collect::<Vec<_>>(), [""; 0]);
}
