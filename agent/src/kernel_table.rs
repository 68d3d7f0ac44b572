//! Reads the kernel's tables of names and numbers, such as `/proc/meminfo` and `memory.stat`.

/// Returns the number after `name`.
pub(crate) fn field(table: &str, name: &str) -> Option<u64> {
    table.split_whitespace().skip_while(|word| *word != name).nth(1)?.parse().ok()
}
