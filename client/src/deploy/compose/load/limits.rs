//! Bounds on the work of loading a project. Exceeding one is an error.

// Manual section: CLI.
/// The maximum size of one file of a Compose project.
pub(super) const FILE_BYTES: usize = 4 << 20;
// Manual section: CLI.
/// The maximum nesting depth of YAML values, variables, `extends` and `include` in a Compose project.
pub(super) const MAX_DEPTH: usize = 32;
/// The maximum length of a mapping key. YAML has the same limit for keys without `?`.
pub(super) const KEY_BYTES: usize = 1_024;
/// The maximum number of errors, and of warnings, to report. Later ones are dropped.
pub(super) const MAX_MESSAGES: usize = 200;
/// The bytes that each value counts against the size limit for loading a Compose project, on top of the length of its
/// text.
pub(super) const VALUE_COST: usize = 64;
/// The fixed cost that opening a file adds to the work budget, on top of its size.
pub(super) const FILE_COST: usize = 4_096;
// Manual section: CLI.
/// The maximum number of bytes that loading a Compose project may read or produce (the work budget). Aliases,
/// variables, port ranges, `extends` and `include` all multiply their input.
const TOTAL_COST: usize = 64 << 20;

/// Tracks the work spent on loading a project, to enforce the total limit.
#[derive(Default)]
pub(super) struct Budget {
    spent: usize,
}

// === impl Budget ===

impl Budget {
    pub(super) fn remaining(&self) -> usize {
        TOTAL_COST.saturating_sub(self.spent)
    }

    pub(super) fn spend(&mut self, cost: usize) -> Result<(), String> {
        self.spent = self.spent.saturating_add(cost);
        if self.spent > TOTAL_COST {
            return Err(format!("the project expands to more than {} MiB", TOTAL_COST >> 20));
        }
        Ok(())
    }
}
