//! Reads the kernel's tables of names and numbers, such as `/proc/meminfo` and `memory.stat`.

/// Returns the number after `name`.
pub(crate) fn field(table: &str, name: &str) -> Option<u64> {
    table.split_whitespace().skip_while(|word| *word != name).nth(1)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn only_the_whole_name_finds_a_number(
            rows in prop::collection::btree_map("[ab_]{1,3}", any::<u64>(), 0..20),
            wanted in "[ab_]{1,3}",
            unit in "( kB)?",
        ) {
            let table: String = rows.iter().map(|(name, number)| format!("{name} {number:12}{unit}\n")).collect();
            prop_assert_eq!(field(&table, &wanted), rows.get(&wanted).copied());
        }
    }
}
