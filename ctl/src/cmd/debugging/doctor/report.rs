//! The results of `berth doctor`, as JSON and as text.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::ssh::printable;
use crate::table::{Cell, RenderOptions, Table, Tone, Visibility};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) checks: Vec<Check>,
}

/// One result. A host can have several results of the same name.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Check {
    pub(crate) host: String,
    pub(crate) name: String,
    pub(crate) status: Status,
    pub(crate) detail: String,
    #[serde(default)]
    pub(crate) cure: String,
    /// Shell lines that apply the cure, as root on that host. Empty if the cure needs a decision.
    #[serde(default)]
    pub(crate) commands: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Status {
    Ok,
    Warning,
    Failed,
}

// === impl Check ===

impl Check {
    pub(super) fn new(name: &str, status: Status, detail: impl Into<String>) -> Self {
        let (host, cure) = (String::new(), String::new());
        Self { host, name: name.to_owned(), status, detail: detail.into(), cure, commands: Vec::new() }
    }

    /// Names a fault that an agent reported after the check that it belongs to. Agents report faults in words.
    pub(super) fn of_fault(message: &str) -> Self {
        let lower = message.to_lowercase();
        let has = |words: &[&str]| words.iter().any(|word| lower.contains(word));
        let (name, cure) = if has(&["disk"]) {
            ("disk", "Free space on the host.")
        } else if has(&["peer", "packet", "other host", "task network"]) {
            // The report names the port or the MTU.
            ("peers", "Correct what it names on each of the hosts, and in the provider's firewall.")
        } else {
            ("agent", "Cure the host's other faults first. Then see `journalctl -u berth-agent`.")
        };
        Self::new(name, Status::Failed, format!("the agent reports: {message}")).cure(cure)
    }

    pub(super) fn on(self, host: &str) -> Self {
        Self { host: host.to_owned(), ..self }
    }

    pub(super) fn cure(self, cure: impl Into<String>) -> Self {
        Self { cure: cure.into(), ..self }
    }

    pub(super) fn command(mut self, command: impl Into<String>) -> Self {
        self.commands.push(command.into());
        self
    }

    /// Returns the finding, its cure and its commands on lines of their own.
    pub(crate) fn advice(&self) -> String {
        let mut text =
            format!("{}: {}: {}", one_line(&self.host), one_line(&self.name), one_line(&self.detail));
        if !self.cure.is_empty() {
            text += &format!("\n  {}", one_line(&self.cure));
        }
        for command in &self.commands {
            text += &format!("\n    {}", one_line(command));
        }
        text
    }
}

// === impl Report ===

impl Report {
    pub(crate) fn failed(&self) -> impl Iterator<Item = &Check> {
        self.with(Status::Failed)
    }

    fn with(&self, status: Status) -> impl Iterator<Item = &Check> {
        self.checks.iter().filter(move |check| check.status == status)
    }

    /// Renders a table, and below it each finding with its cure. For several hosts, passed checks are only counted,
    /// unless the output is wide.
    pub(super) fn text(&self, options: RenderOptions) -> String {
        let hosts: BTreeSet<&str> = self.checks.iter().map(|check| check.host.as_str()).collect();
        let mut text = String::new();
        if options.wide || hosts.len() == 1 {
            text = self.table().render(options) + "\n";
        }
        for (status, label) in [(Status::Warning, "warning"), (Status::Failed, "FAILED")] {
            for check in self.with(status) {
                text += &format!("{label}: {}\n\n", check.advice());
            }
        }
        let [passed, warned, failed] =
            [Status::Ok, Status::Warning, Status::Failed].map(|status| self.with(status).count());
        format!("{text}Checks: {passed} passed, {warned} with a warning, {failed} failed.\n")
    }

    fn table(&self) -> Table {
        let mut table = Table::new(&[
            ("HOST", Visibility::Always),
            ("CHECK", Visibility::Always),
            ("STATUS", Visibility::Always),
            ("DETAIL", Visibility::Wrapped(1)),
        ]);
        for check in &self.checks {
            let status = match check.status {
                Status::Ok => Cell::with_tone("ok", Tone::Good),
                Status::Warning => Cell::with_tone("warning", Tone::Busy),
                Status::Failed => Cell::with_tone("failed", Tone::Bad),
            };
            let [host, name, detail] =
                [&check.host, &check.name, &check.detail].map(|it| Cell::from(one_line(it)));
            table.row([host, name, status, detail]);
        }
        table
    }
}

/// Keeps text from a host from driving the terminal, or from passing for a further line of the report.
fn one_line(text: &str) -> String {
    printable(text.as_bytes()).replace('\n', " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_shows_each_cure_and_no_control_characters() {
        let failed = Check::new("docker", Status::Failed, "down\u{1b}[2J\n    reboot").cure("Start it.");
        let checks = vec![
            failed.command("systemctl restart docker").on("a"),
            Check::new("disk", Status::Ok, "").on("b"),
        ];
        assert_eq!(
            Report { checks }.text(RenderOptions::default()),
            "FAILED: a: docker: down[2J     reboot\n  Start it.\n    systemctl restart docker\n\n\
             Checks: 1 passed, 0 with a warning, 1 failed.\n"
        );
    }
}
