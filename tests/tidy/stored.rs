//! Checks that the field and variant names in the Raft log and in snapshots never change, and that each has the feature
//! level that introduced it.
//!
//! `stored.lock` lists every field and variant of the model's stored types. `BERTH_UPDATE=1` adds new names with this
//! build's feature level. When a type moves to another module, rename it in the lock file by hand.

use std::collections::BTreeMap;

use super::assert_clean;
use super::boundaries::module_path;
use super::files::{SourceFile, root, rust};

/// The newest feature level that installations may already run. New field and variant names need a higher level. In the
/// lock file, all names from level 17 or earlier are recorded as level 17.
const RELEASED_LEVEL: u32 = 18;

/// The name of a stored type or struct variant, and the name of one of its fields or variants.
type Name = (String, String);

/// Maps each stored field or variant name to a flag: whether data without that name can still be deserialised.
type Names = BTreeMap<Name, bool>;

#[test]
fn stored_names_are_locked_with_their_levels() {
    let files = rust();
    let is_model = |file: &&SourceFile| file.path.starts_with("model/") && !file.path.contains("/tests");
    let names: Names = files.iter().filter(is_model).flat_map(stored_names).collect();
    let level = known_level(&files);
    let path = root().join("tests/tidy/stored.lock");
    let mut locked = parse(&std::fs::read_to_string(&path).expect("stored.lock is checked in"));
    let mut objections = changes(&names, &locked, level);
    let new: Vec<Name> = names.into_keys().filter(|name| !locked.contains_key(name)).collect();
    if objections.is_empty() && std::env::var_os("BERTH_UPDATE").is_some() {
        locked.extend(new.into_iter().map(|name| (name, level)));
        let lines = locked.iter().map(|((owner, name), level)| format!("{owner} {name} {level}\n"));
        return std::fs::write(path, lines.collect::<String>()).expect("the lock file is writable");
    }
    objections.extend(new.iter().map(|(owner, name)| {
        format!("{owner} {name} is new: make `Command::level` {level} where it is used, and run this test with BERTH_UPDATE=1")
    }));
    assert_clean("the names of stored types", &objections);
}

/// Without a recording, nothing notices a later change to how this level's entries are applied.
#[test]
fn the_supported_level_has_recorded_logs() {
    let level = berth_state::level::SUPPORTED;
    let logs = ["", "-all-services"].map(|kind| format!("model/tests/recorded/{level}{kind}.log"));
    let missing = Vec::from_iter(logs.into_iter().filter(|log| !root().join(log).exists()));
    let advice = "run the tests `generated_requests` and then `recorded` with BERTH_UPDATE=1";
    assert_clean(advice, &missing);
}

/// Returns the incompatible changes to stored names. Such a change prevents reading old data, or prevents a controller
/// of an older Berth version from applying the Raft log.
fn changes(names: &Names, locked: &BTreeMap<Name, u32>, known: u32) -> Vec<String> {
    let gone = locked.keys().filter(|name| !names.contains_key(name));
    let mut objections: Vec<_> =
        gone.map(|(owner, name)| format!("{owner} {name} was removed or renamed")).collect();
    let mut oldest: BTreeMap<&str, u32> = BTreeMap::new();
    for ((owner, _), level) in locked {
        oldest.entry(owner).and_modify(|oldest| *oldest = (*level).min(*oldest)).or_insert(*level);
    }
    for (key, is_optional) in names {
        let ((owner, name), level) = (key, locked.get(key).copied());
        if level.is_none() && known <= RELEASED_LEVEL {
            objections.push(format!("{owner} {name} needs a new feature level: raise `level::SUPPORTED`"));
        }
        if !is_optional && oldest.get(owner.as_str()).is_some_and(|oldest| *oldest < level.unwrap_or(known)) {
            objections.push(format!("{owner} {name} is missing from old data: add `#[serde(default)]`"));
        }
    }
    objections
}

fn parse(lock: &str) -> BTreeMap<Name, u32> {
    let entry = |line: &str| {
        let mut words = line.split_whitespace();
        Some(((words.next()?.to_owned(), words.next()?.to_owned()), words.next()?.parse().ok()?))
    };
    lock.lines().filter_map(entry).collect()
}

fn known_level(files: &[SourceFile]) -> u32 {
    let file = files
        .iter()
        .find(|file| file.path == "model/state/src/level.rs")
        .expect("model/state/src/level.rs exists");
    let value = file.text.lines().find_map(|line| line.strip_prefix("pub const SUPPORTED: u32 = "));
    value.and_then(|value| value.trim_end_matches(';').parse().ok()).expect("`SUPPORTED` is a number")
}

/// Returns the fields and variants of the file's top-level types that derive both `Serialize` and `Deserialize`. Relies
/// on rustfmt's indentation.
fn stored_names(file: &SourceFile) -> Names {
    let module = module_path(&file.path).join("::");
    let mut names = Names::new();
    let (mut attributes, mut in_attribute) = (String::new(), false);
    let (mut owner, mut has_defaults, mut variant) = (None, false, String::new());
    for line in file.text.lines().filter(|line| !line.trim_start().starts_with("//")) {
        let text = line.trim_start();
        if in_attribute || text.starts_with("#[") {
            attributes.push_str(text);
            in_attribute = !text.ends_with(']');
            continue;
        }
        let attributes = std::mem::take(&mut attributes);
        let mut words = text.split_whitespace().skip_while(|word| *word == "pub" || word.starts_with("pub("));
        let (first, second) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
        let (name, rest) = split_name(first);
        let is_optional = has_defaults || attributes.contains("default") || second.starts_with("Option<");
        match (line.len() - text.len(), &owner) {
            (0, _) if !text.is_empty() => {
                let is_stored = attributes.contains("Serialize, Deserialize") && text.ends_with('{');
                owner = is_stored.then(|| format!("{module}::{}", split_name(second).0));
                has_defaults = attributes.contains("serde(default");
            }
            _ if name.is_empty() || attributes.contains("serde(skip)") => {}
            (4, Some(owner)) => {
                let is_field = rest == ":";
                variant = if text.ends_with('{') { name.to_owned() } else { String::new() };
                names.insert((owner.clone(), name.to_owned()), is_optional || !is_field);
                // Collect the fields of a struct variant that is written on a single line.
                let inline = text.split_once(" { ").map_or("", |(_, fields)| fields);
                for (field, kind) in inline.split(", ").filter_map(|field| field.split_once(": ")) {
                    names.insert((format!("{owner}::{name}"), field.to_owned()), kind.starts_with("Option<"));
                }
            }
            (8, Some(owner)) if rest == ":" && !variant.is_empty() => {
                names.insert((format!("{owner}::{variant}"), name.to_owned()), is_optional);
            }
            _ => {}
        }
    }
    names
}

/// Splits a word into its leading identifier and the rest.
fn split_name(word: &str) -> (&str, &str) {
    let word = word.trim_start_matches("r#");
    word.split_at(word.find(|letter: char| !letter.is_alphanumeric() && letter != '_').unwrap_or(word.len()))
}

#[test]
fn a_rename_a_missing_default_and_a_released_level_are_found() {
    let text = [
        "#[derive(Serialize, Deserialize)]",
        "pub struct Task {",
        "    pub id: u64,",
        "    pub(crate) renamed: u64,",
        "    #[serde(default)]",
        "    pub added: u64,",
        "}",
        "#[derive(Serialize, Deserialize)]",
        "pub enum Command {",
        "    Stop {",
        "        id: u64,",
        "    },",
        "    Start(u64),",
        "}",
    ];
    let names = stored_names(&SourceFile { path: "model/types/src/a.rs".to_owned(), text: text.join("\n") });
    let locked = parse("a::Task id 17\na::Task name 17\na::Command Stop 17\na::Command::Stop id 17\n");
    let expected = [
        "a::Task name was removed or renamed",
        "a::Task renamed is missing from old data: add `#[serde(default)]`",
    ];
    assert_eq!(changes(&names, &locked, RELEASED_LEVEL + 1), expected);
    let objections = changes(&names, &locked, RELEASED_LEVEL);
    assert_eq!(objections.iter().filter(|it| it.contains("needs a new feature level")).count(), 3);
}
