//! Bounds on the work of loading a project. Exceeding one is an error.

/// The size of one file.
pub(super) const FILE_BYTES: usize = 4 << 20;
/// Nesting of YAML values, of variables, of `extends` and of `include`.
pub(super) const DEPTH: usize = 32;
/// The length of a mapping key. YAML has the same limit for keys without `?`.
pub(super) const KEY_BYTES: usize = 1_024;
/// Errors, and warnings, that are reported. Later ones are dropped.
pub(super) const MESSAGES: usize = 200;
/// What a value costs in addition to its text.
pub(super) const VALUE_COST: usize = 64;
/// What opening a file costs in addition to its content.
pub(super) const FILE_COST: usize = 4_096;
/// Bytes read or produced in total. Aliases, variables, port ranges, `extends` and `include` all multiply their input.
const TOTAL_COST: usize = 64 << 20;

/// Counts the work done so far.
#[derive(Default)]
pub(super) struct Budget {
    spent: usize,
}

// === impl Budget ===

impl Budget {
    pub(super) fn spend(&mut self, cost: usize) -> Result<(), String> {
        self.spent = self.spent.saturating_add(cost);
        if self.spent > TOTAL_COST {
            return Err(format!("the project expands to more than {} MiB", TOTAL_COST >> 20));
        }
        Ok(())
    }
}
