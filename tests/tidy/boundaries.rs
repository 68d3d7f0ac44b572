//! Enforces the dependency boundaries between crates, and between the modules of the controller. crates/README.md
//! describes them.

use std::collections::BTreeSet;

use super::assert_clean;
use super::files::{SourceFile, root, rust};
use super::paths::{PathUse, used_paths};

/// The workspace crates that each crate may depend on. Every crate of the workspace must be listed here.
pub(crate) const WORKSPACE: [(&str, &[&str]); 20] = [
    ("proto", &[]),
    ("model/types", &["berth-proto", "berth-yaml"]),
    // Planning and validation change between versions, but `apply` must give one result for a log entry in every version.
    ("model/state", &["berth-proto", "berth-types"]),
    ("model/planners", &["berth-proto", "berth-state", "berth-types"]),
    ("model/validation", &["berth-planners", "berth-proto", "berth-state", "berth-types", "berth-yaml"]),
    ("model/scheduler", &["berth-planners", "berth-proto", "berth-state", "berth-types", "berth-validation"]),
    ("crates/process", &[]),
    ("crates/driver", &["berth-process"]),
    ("crates/yaml", &[]),
    ("crates/backup", &[]),
    ("crates/stack", &["berth-yaml"]),
    (
        "controller",
        &[
            "berth-backup",
            "berth-client",
            "berth-driver",
            "berth-planners",
            "berth-process",
            "berth-proto",
            "berth-raft",
            "berth-release",
            "berth-scheduler",
            "berth-stack",
            "berth-state",
            "berth-types",
            "berth-validation",
            "berth-yaml",
        ],
    ),
    ("controller/raft", &["berth-process", "berth-proto", "berth-state", "berth-types"]),
    ("controller/release", &["berth-client", "berth-proto", "berth-stack"]),
    ("agent", &["berth-backup", "berth-process", "berth-proto", "berth-types"]),
    ("proxy", &["berth-process", "berth-proto"]),
    ("client", &["berth-process", "berth-proto", "berth-stack", "berth-yaml"]),
    ("ctl", &["berth-client", "berth-driver", "berth-process", "berth-proto", "berth-stack", "berth-yaml"]),
    (
        "tests",
        &[
            "berth-client",
            "berth-driver",
            "berth-state",
            "berth-types",
            "berth-process",
            "berth-proto",
            "berth-controller",
            "berth-agent",
        ],
    ),
    ("tests/app", &[]),
];

/// The third-party crates that the crates in a folder must not depend on.
const FORBIDDEN_DEPENDENCIES: [(&str, &[&str]); 3] = [
    ("model", &["tokio", "tonic", "openraft", "sled", "rand", "hyper", "bollard"]),
    ("ctl", &["openraft", "sled", "bollard"]),
    ("crates/process", &["openraft", "sled", "bollard"]),
];

/// An import rule: a part of the source tree, the paths that its files must not use, and the files that are exempt.
struct ImportRule {
    part: &'static str,
    forbidden: &'static [&'static str],
    except: &'static [&'static str],
}

const NOT_IN_RECONCILERS: &[&str] =
    &["crate::api", "crate::session", "openraft", "sled", "tonic", "hyper", "std::net", "tokio::net"];

const NOT_IN_PURE_CODE: &[&str] = &[
    "tokio",
    "std::fs",
    "std::net",
    "std::env",
    "std::process",
    "std::thread",
    "std::time::Instant",
    "std::time::SystemTime",
    "std::collections::HashMap",
    "std::collections::HashSet",
];

const IMPORT_RULES: &[ImportRule] = &[
    // Planners and `apply` must be deterministic to be replayed, so the model must not do I/O, read a clock or iterate
    // in random order.
    ImportRule { part: "model/*/src", forbidden: NOT_IN_PURE_CODE, except: &[] },
    ImportRule {
        part: "controller/src/api",
        forbidden: &["crate::services", "crate::reconcile", "crate::session", "openraft", "sled"],
        except: &[],
    },
    // The protocol layer knows how calls are encoded, but nothing about their meaning.
    ImportRule {
        part: "controller/src/protocol",
        forbidden: &[
            "berth_types",
            "berth_state",
            "berth_planners",
            "berth_validation",
            "berth_scheduler",
            "crate::reconcile",
            "crate::session",
            "openraft",
            "sled",
        ],
        except: &[],
    },
    ImportRule { part: "controller/src/reconcile", forbidden: NOT_IN_RECONCILERS, except: &[] },
    ImportRule {
        part: "controller/src/console",
        forbidden: &["crate::services", "crate::reconcile", "crate::session", "openraft", "sled"],
        except: &[],
    },
    ImportRule {
        part: "controller/src/session",
        forbidden: &["crate::services", "crate::reconcile", "crate::api", "openraft", "sled"],
        except: &[],
    },
    ImportRule {
        part: "controller/src/services",
        // Holding a `watch` channel's guard across a call can deadlock, so services use owned snapshots of the state
        // instead.
        forbidden: &["crate::session", "crate::protocol", "openraft", "sled", "tokio::sync::watch"],
        except: &[],
    },
    ImportRule {
        part: "controller/src/services/*/*",
        forbidden: &["crate::reconcile"],
        except: &["controller/src/services/*/*/reconcile"],
    },
    ImportRule { part: "controller/src/services/*/*/reconcile", forbidden: NOT_IN_RECONCILERS, except: &[] },
    ImportRule { part: "controller/src/store", forbidden: &["crate::api", "crate::services"], except: &[] },
    // YAML input must go through `berth_yaml`, which limits its depth and the expansion of its aliases.
    ImportRule { part: "ctl/src", forbidden: &["serde_yaml_ng"], except: &["ctl/src/output"] },
    ImportRule { part: "agent/src", forbidden: &["bollard"], except: &["agent/src/runtime/docker"] },
];

#[test]
fn crates_depend_only_downwards() {
    let mut objections = Vec::new();
    for (dir, allowed) in WORKSPACE {
        let ours = dependencies(dir).into_iter().filter(|name| name == "berth" || name.starts_with("berth-"));
        let bad = ours.filter(|name| !allowed.contains(&name.as_str()));
        objections.extend(bad.map(|name| format!("{dir}/Cargo.toml: {name}")));
        for (_, never) in FORBIDDEN_DEPENDENCIES.iter().filter(|(folder, _)| is_part(dir, folder)) {
            let bad = dependencies(dir).into_iter().filter(|name| never.contains(&name.as_str()));
            objections.extend(bad.map(|name| format!("{dir}/Cargo.toml: {name}")));
        }
    }
    assert_clean("a dependency through a wall", &objections);
}

#[test]
fn every_workspace_crate_has_a_dependency_rule() {
    let manifest = manifest("");
    let members = manifest["workspace"]["members"].as_array().expect("workspace.members is an array").iter();
    let known: BTreeSet<_> = WORKSPACE.map(|(dir, _)| dir).into();
    let members = members.map(|member| member.as_str().expect("a workspace member is a string"));
    let objections: Vec<_> = members.filter(|member| !known.contains(member)).map(str::to_owned).collect();
    assert_clean("a new crate needs a wall that a module cannot give: name it in the table", &objections);
}

#[test]
fn no_file_uses_a_forbidden_path() {
    let mut objections = Vec::new();
    for file in rust() {
        let walls = IMPORT_RULES.iter().filter(|wall| wall.applies_to(&file.path));
        let never: Vec<&str> = walls.flat_map(|wall| wall.forbidden.iter().copied()).collect();
        if !never.is_empty() {
            objections.extend(violations(&file, &never));
        }
    }
    assert_clean("a path through a wall", &objections);
}

fn violations(file: &SourceFile, never: &[&str]) -> Vec<String> {
    let breach = |named: &PathUse| {
        let path = named.path.join("::");
        let never = never.iter().find(|never| path == **never || path.starts_with(&format!("{never}::")))?;
        Some(format!("{}:{}: `{path}`, where `{never}` may not be named", file.path, named.line))
    };
    used_paths(&file.text, &module_path(&file.path)).iter().filter_map(breach).collect()
}

/// Converts a file path to a module path. For example, `controller/src/api/auth.rs` becomes `["api", "auth"]`.
pub(crate) fn module_path(path: &str) -> Vec<String> {
    let inside = path.split_once("/src/").map_or(path, |(_, inside)| inside).trim_end_matches(".rs");
    inside.split('/').filter(|part| !["lib", "main"].contains(part)).map(str::to_owned).collect()
}

fn dependencies(dir: &str) -> Vec<String> {
    let manifest = manifest(dir);
    let sections = ["dependencies", "dev-dependencies", "build-dependencies"];
    let tables = sections.iter().filter_map(|section| manifest.get(*section)?.as_table());
    tables.flat_map(|table| table.keys().cloned()).collect()
}

fn manifest(dir: &str) -> toml::Table {
    let path = root().join(dir).join("Cargo.toml");
    let text = std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    text.parse().unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

// === impl ImportRule ===

impl ImportRule {
    /// Returns whether this import rule applies to a file. Test files are exempt, so that they can read their fixtures.
    fn applies_to(&self, path: &str) -> bool {
        let is_test = path.ends_with("/tests.rs") || path.contains("/tests/");
        !is_test && is_part(path, self.part) && !self.except.iter().any(|part| is_part(path, part))
    }
}

/// Returns whether the file `path` belongs to `part`, which names a file without its extension, a directory, or both.
/// `*` matches any one path segment.
fn is_part(path: &str, part: &str) -> bool {
    let mut names = path.trim_end_matches(".rs").split('/');
    part.split('/').all(|wanted| names.next().is_some_and(|name| wanted == "*" || wanted == name))
}

#[test]
fn a_forbidden_path_is_found_however_it_is_written() {
    let breaching = [
        "use crate::reconcile::Driver;",
        "use crate::{feed, reconcile::{self, Driver}};",
        "fn f() { crate::reconcile::poke() }",
        "use super::super::reconcile;",
    ];
    for text in breaching {
        let file = SourceFile { path: "controller/src/api/auth.rs".to_owned(), text: text.to_owned() };
        assert!(!violations(&file, &["crate::reconcile"]).is_empty(), "{text}");
    }
    let fine =
        SourceFile { path: "controller/src/api.rs".to_owned(), text: "use crate::reconciled;".to_owned() };
    assert_eq!(violations(&fine, &["crate::reconcile"]), Vec::<String>::new());
}
