//! Checks that modules do not import each other in a cycle, and that no layer of the model imports a higher layer.
//!
//! The units of the check are the top-level modules of each crate, each service of the controller, each command of the CLI, each module of the
//! client's `deploy`, and each layer of a service in the model. Tests and crate roots may import anything.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::assert_clean;
use super::boundaries::{WORKSPACE, module_path};
use super::files::{SourceFile, rust};
use super::paths::used_paths;

/// The layers within the crates `types` and `state`, lowest first.
const LAYERS: [&str; 6] = ["core", "tables", "state", "view", "apply", "dispatch"];

/// The import cycles that are tolerated, by crate. The modules of each cycle are checked as if they were one module, so
/// no other module can join the cycle.
const KNOWN_CYCLES: &[(&str, &[&str])] = &[
    // Load balancers and Service Connect share one routing table for the proxies.
    ("model/state", &["elbv2::view", "servicediscovery::view"]),
    // Starting a task attaches its volumes, and a volume operation stops tasks.
    ("model/state", &["ecs::apply", "volume::apply"]),
    // `Consensus` starts these parts, which work through its handle and its settings.
    (
        "controller/raft",
        &[
            "comparison",
            "consensus",
            "forward",
            "greeting",
            "membership",
            "proposal_queue",
            "recovery",
            "start_error",
            "startup_check",
            "time",
        ],
    ),
    // Telemetry exports through the `net` module, whose servers log errors and use TLS.
    ("crates/process", &["net", "shutdown", "telemetry", "tls"]),
];

/// For each unit (a module or model layer), the units that it imports, each with the source location of one such
/// import.
type Imports = BTreeMap<String, BTreeMap<String, String>>;

#[test]
fn no_crate_has_a_new_cycle() {
    let files = rust();
    let mut objections = Vec::new();
    for (dir, _) in WORKSPACE {
        let mut imports = imports(dir, &files);
        for (_, group) in KNOWN_CYCLES.iter().filter(|(of, _)| *of == dir) {
            let freed = group.iter().filter(|unit| shortest_cycle(&imports, unit).is_none());
            objections.extend(freed.map(|unit| format!("{dir}: remove `{unit}` from KNOWN_CYCLES")));
            imports = merge(imports, group);
        }
        objections.extend(cycles(&imports).into_iter().map(|cycle| format!("{dir}: {cycle}")));
    }
    assert_clean("an import cycle: move what both modules need below both", &objections);
}

#[test]
fn no_layer_of_the_model_imports_a_higher_layer() {
    assert_clean(&format!("the order of layers is {}", LAYERS.join(", ")), &upward_imports(&rust()));
}

fn upward_imports(files: &[SourceFile]) -> Vec<String> {
    let mut found = Vec::new();
    for (from, targets) in ["model/types", "model/state"].into_iter().flat_map(|dir| imports(dir, files)) {
        let upward = targets.iter().filter(|(to, _)| layer(to) > layer(&from));
        found.extend(upward.map(|(to, location)| format!("{location}: {from} imports {to}")));
    }
    found
}

fn layer(unit: &str) -> Option<usize> {
    let name = match unit.rsplit("::").next()? {
        "command" | "change" => "state",
        "level" | "fuzz" | "fixture" => "dispatch",
        name if LAYERS.contains(&name) => name,
        _ => "tables",
    };
    LAYERS.iter().position(|layer| *layer == name)
}

/// Returns the module or model layer under which the import cycle check groups a path. The path is relative to the
/// crate root.
fn unit(dir: &str, path: &[String], modules: &BTreeSet<Vec<String>>) -> Option<String> {
    let names = Vec::from_iter(path.iter().map(String::as_str));
    let depth = match (dir, &names[..]) {
        ("model/state", [_, "view" | "apply", ..]) => 2,
        ("controller", ["services", "aws" | "berth", _, ..]) | ("ctl", ["cmd", _, _, ..])
            if modules.contains(&path[..3]) =>
        {
            3
        }
        ("controller", ["services", _, ..]) | ("client", ["deploy", _, ..])
            if modules.contains(&path[..2]) =>
        {
            2
        }
        _ => 1,
    };
    Some(path.get(..depth)?.join("::"))
}

fn imports(dir: &str, files: &[SourceFile]) -> Imports {
    let source = format!("{dir}/src/");
    let files = files.iter().filter(|file| file.path.starts_with(&source));
    let modules = files.clone().map(|file| module_path(&file.path)).collect();
    let mut imports = Imports::new();
    for file in files {
        let module = module_path(&file.path);
        let is_test = module.iter().any(|part| part == "tests");
        let Some(from) = unit(dir, &module, &modules).filter(|_| !is_test) else { continue };
        for (path, line) in own_paths(file, &module) {
            if let Some(to) = unit(dir, &path, &modules).filter(|to| *to != from) {
                imports.entry(from.clone()).or_default().insert(to, format!("{}:{line}", file.path));
            }
        }
    }
    imports
}

/// Returns the paths in a file that point into the file's own crate, with their line numbers. Includes paths that start
/// at a child module or an imported module.
fn own_paths(file: &SourceFile, module: &[String]) -> Vec<(Vec<String>, usize)> {
    let text = file.text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let mut found: Vec<(Vec<String>, usize)> = Vec::new();
    for mut named in used_paths(text, module) {
        named.path.retain(|part| part != "self");
        let Some((first, rest)) = named.path.split_first() else { continue };
        let path = if first == "crate" {
            rest.to_vec()
        } else if let Some((imported, _)) = found.iter().find(|(path, _)| path.last() == Some(first)) {
            [imported, rest].concat()
        } else if text.contains(&format!("mod {first};")) {
            [module, &named.path].concat()
        } else {
            continue;
        };
        found.push((path, named.line));
    }
    found
}

fn merge(imports: Imports, group: &[&str]) -> Imports {
    let rename = |unit: String| if group.contains(&unit.as_str()) { group.join("+") } else { unit };
    let mut merged = Imports::new();
    for (from, targets) in imports {
        let from = rename(from);
        let targets = targets.into_iter().map(|(to, location)| (rename(to), location));
        merged.entry(from.clone()).or_default().extend(targets.filter(|(to, _)| *to != from));
    }
    merged
}

/// Returns the shortest import cycle through each unit (a module or model layer) that is part of a cycle.
fn cycles(imports: &Imports) -> Vec<String> {
    let mut cycles: Vec<_> = imports.keys().filter_map(|unit| shortest_cycle(imports, unit)).collect();
    cycles.sort_by_key(Vec::len);
    cycles.iter().map(|cycle| cycle.join(" → ")).collect()
}

fn shortest_cycle<'a>(imports: &'a Imports, unit: &'a str) -> Option<Vec<&'a str>> {
    let (mut paths, mut seen) = (VecDeque::from([vec![unit]]), BTreeSet::new());
    while let Some(path) = paths.pop_front() {
        for next in imports.get(*path.last()?).into_iter().flat_map(BTreeMap::keys) {
            let path: Vec<&str> = path.iter().copied().chain([next.as_str()]).collect();
            if next == unit {
                return Some(path);
            }
            if seen.insert(next) {
                paths.push_back(path);
            }
        }
    }
    None
}

fn file(path: &str, text: &str) -> SourceFile {
    SourceFile { path: path.to_owned(), text: text.to_owned() }
}

#[test]
fn an_indirect_cycle_is_found() {
    let files = [
        file("agent/src/a.rs", "use crate::b::B;"),
        file("agent/src/b/inside.rs", "fn f() { crate::c::d() }"),
        file("agent/src/c.rs", "use crate::{limits, a::A};"),
        file("agent/src/limits.rs", "#[cfg(test)]\nmod tests { use crate::a; }"),
    ];
    assert_eq!(cycles(&imports("agent", &files)), ["a → b → c → a", "b → c → a → b", "c → a → b → c"]);
    assert_eq!(cycles(&imports("agent", &files[..2])), Vec::<String>::new());
    assert_eq!(cycles(&merge(imports("agent", &files), &["a", "b"])), ["a+b → c → a+b", "c → a+b → c"]);
}

#[test]
fn an_upward_import_is_found_however_it_is_written() {
    for text in ["use crate::apply::Context;", "use crate::ecs::{self, view}; fn f() { ecs::apply::stop() }"]
    {
        assert_eq!(upward_imports(&[file("model/state/src/acm/view.rs", text)]).len(), 1, "{text}");
        assert_eq!(upward_imports(&[file("model/state/src/acm/apply.rs", text)]), Vec::<String>::new());
    }
}
