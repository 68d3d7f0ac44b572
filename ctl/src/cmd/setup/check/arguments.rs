//! Judges the arguments of a Terraform resource by `arguments.txt`, and by the API's own list of rejected members.

use serde_json::Value;

const RULES: &str = include_str!("arguments.txt");
const MEMBERS: &str = include_str!("../../../../../controller/src/protocol/members.txt");

/// What Berth does with the arguments of one resource, in sentences.
#[derive(Debug, Default)]
pub(super) struct Verdict {
    pub(super) rejected: Vec<String>,
    /// Why the whole resource has no effect.
    pub(super) no_effect: Option<&'static str>,
    pub(super) notes: Vec<String>,
    /// The arguments that are rejected unless the installation ignores hardening.
    pub(super) hardening: Vec<&'static str>,
}

pub(super) fn judge(kind: &str, values: &Value) -> Verdict {
    let mut verdict = Verdict::default();
    for line in RULES.lines().filter(|line| line.contains(kind)) {
        let (words, reason) = line.split_once(" : ").unwrap_or((line, ""));
        let (words, condition) = words.split_once(" if ").unwrap_or((words, ""));
        if condition.split_once(' ').is_some_and(|(path, text)| !holds(values, path, &[text])) {
            continue;
        }
        let words: Vec<&str> = words.split(' ').collect();
        let [rule, kinds, rest @ ..] = words.as_slice() else { continue };
        let Some((_, block)) = kinds.split(',').map(first_step).find(|(own, _)| *own == kind) else {
            continue;
        };
        match (*rule, rest) {
            ("request", [package, operations, renamed @ ..]) => {
                for block in select(values, block) {
                    verdict.rejected.extend(rejected_members(block, package, operations, renamed));
                }
            }
            ("rejected", [path, test @ ..]) if holds(values, path, test) => {
                verdict.rejected.push(rejection(path, test))
            }
            ("hardening", [path, test @ ..]) if holds(values, path, test) => verdict.hardening.push(path),
            ("no-effect", [path, test @ ..]) if holds(values, path, test) => verdict.no_effect = Some(reason),
            ("note", [path, test @ ..]) if holds(values, path, test) => {
                verdict.notes.push(format!("{path} has no effect."))
            }
            _ => {}
        }
    }
    verdict.rejected.dedup();
    verdict
}

fn rejected_members(block: &Value, package: &str, operations: &str, renamed: &[&str]) -> Vec<String> {
    let mut reasons = Vec::new();
    for line in MEMBERS.lines().filter(|line| line.starts_with(package)) {
        let words: Vec<&str> = line.split(' ').collect();
        let [own, listed, member, "rejected", defaults @ ..] = words.as_slice() else { continue };
        if *own != package || !listed.split(',').any(|one| operations.split(',').any(|other| one == other)) {
            continue;
        }
        let name = renamed.iter().find_map(|pair| pair.strip_prefix(*member)?.strip_prefix('='));
        let name = name.unwrap_or(member).replace('_', "");
        let test = if defaults.is_empty() { Vec::new() } else { [["not"].as_slice(), defaults].concat() };
        for (argument, value) in block.as_object().into_iter().flatten() {
            if argument.replace('_', "").eq_ignore_ascii_case(&name) && holds(value, "", &test) {
                reasons.push(rejection(argument, &test));
            }
        }
    }
    reasons
}

fn rejection(path: &str, test: &[&str]) -> String {
    match test {
        [] => format!("{path} is not supported."),
        ["not", allowed @ ..] => format!("{path} must be {}.", allowed.join(" or ")),
        [part, ..] => format!("{path} cannot be {}.", part.trim_matches([':', '-'])),
    }
}

/// Returns whether the argument at `path` is set and passes the test. Providers write an unset one as null, false, 0 or
/// an empty string.
fn holds(values: &Value, path: &str, test: &[&str]) -> bool {
    select(values, path).into_iter().any(|value| match (value.as_str(), test) {
        (Some(""), _) | (None, [_, ..]) => false,
        (Some(text), ["not", allowed @ ..]) => !allowed.contains(&text),
        (Some(text), [part, ..]) => text.contains(*part),
        (_, []) => !value.is_null() && value.as_bool() != Some(false) && value.as_i64() != Some(0),
    })
}

/// Returns the values at `path`. Nested blocks are lists, and each of their items counts.
fn select<'a>(value: &'a Value, path: &str) -> Vec<&'a Value> {
    let (steps, rest) = first_step(path);
    match value.as_array() {
        Some(items) => items.iter().flat_map(|item| select(item, path)).collect(),
        None if path.is_empty() => vec![value],
        None => steps.split(',').flat_map(|step| select(&value[step], rest)).collect(),
    }
}

fn first_step(path: &str) -> (&str, &str) {
    path.split_once('.').unwrap_or((path, ""))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn members_that_the_api_rejects_are_found() {
        for (kind, values, expected) in [
            (
                "aws_autoscaling_group",
                json!({"initial_lifecycle_hook": [{}]}),
                "initial_lifecycle_hook is not supported.",
            ),
            ("aws_eip", json!({"public_ipv4_pool": "pool-1"}), "public_ipv4_pool must be amazon."),
            ("aws_eip", json!({"public_ipv4_pool": "amazon"}), ""),
            ("aws_nat_gateway", json!({"availability_mode": "regional", "vpc_id": "vpc-1"}), ""),
            (
                "aws_route_table",
                json!({"route": [{"transit_gateway_id": "t"}]}),
                "transit_gateway_id is not supported.",
            ),
            ("aws_subnet", json!({"outpost_arn": "", "ipv6_native": false, "ipv4_netmask_length": 0}), ""),
        ] {
            assert_eq!(judge(kind, &values).rejected.join(" "), expected, "{values}");
        }
    }

    #[test]
    fn the_rules_are_well_formed() {
        let has = |table: &str, word: &str| table.split([' ', ',', '\n']).any(|one| one == word);
        for line in RULES.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let words: Vec<&str> = line.split(' ').collect();
            assert!(
                words[1].split(',').all(|kind| has(include_str!("types.txt"), first_step(kind).0)),
                "{line}"
            );
            match words.as_slice() {
                ["request", _, _, operations, ..] => {
                    assert!(operations.split(',').all(|it| has(MEMBERS, it)), "{line}")
                }
                ["rejected" | "no-effect" | "note" | "hardening", _, _, ..] => {}
                _ => panic!("{line}"),
            }
        }
    }
}
