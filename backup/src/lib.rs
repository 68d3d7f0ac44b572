//! Backups in restic's repository format.
