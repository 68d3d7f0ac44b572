//! The table of types in the manual is generated from the code. `BERTH_UPDATE=1` rewrites it.

use super::super::specs;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/cloudformation-types.md");
const HEADER: &str =
    "| Type | Updated in place | Replace the resource | No effect | Attributes |\n|---|---|---|---|---|\n";

fn cell<'a>(names: impl Iterator<Item = &'a str>) -> String {
    let mut names: Vec<String> = names.map(|name| format!("`{name}`")).collect();
    names.sort();
    names.join(", ")
}

#[test]
fn the_manual_lists_every_type_with_its_properties_and_attributes() {
    let mut rows: Vec<String> = specs()
        .map(|spec| {
            let immutable =
                spec.immutable.split_whitespace().chain(spec.naming.map(|naming| naming.property));
            let no_effect = if spec.no_effect == "*" {
                "All".to_owned()
            } else {
                cell(spec.no_effect.split_whitespace())
            };
            let attributes = spec
                .attributes
                .iter()
                .map(|(name, _)| *name)
                .filter(|name| !name.starts_with('_') && *name != "Ref");
            let cells = [cell(spec.mutable.split_whitespace()), cell(immutable), no_effect, cell(attributes)];
            format!("| `{}` | {} |\n", spec.name, cells.join(" | "))
        })
        .collect();
    rows.sort();
    let page = std::fs::read_to_string(PAGE).unwrap();
    let expected = format!("{}{HEADER}{}", page.split_once(HEADER).unwrap().0, rows.concat());
    if std::env::var_os("BERTH_UPDATE").is_some() {
        std::fs::write(PAGE, expected).unwrap();
    } else {
        assert!(page == expected, "run this test with BERTH_UPDATE=1");
    }
}
