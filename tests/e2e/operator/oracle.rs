//! Judges the reports of one project's writers: no acknowledged row is missing, and no writer sees another one at work.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};

/// The number of rows in each file. Every run of a writer has its own.
pub(super) type Rows = BTreeMap<String, u64>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    LostRows,
    SecondWriter,
    /// A program that keeps its data under the host name, as RabbitMQ does, would have started empty.
    NewHostName,
    /// A command that must work has failed, or the service has not returned.
    Stuck,
}

/// A line of `writer.sh`.
#[derive(Clone, Debug)]
pub(super) struct Report {
    pub(super) host_name: String,
    pub(super) run: String,
    pub(super) rows: Rows,
}

#[derive(Debug, Default)]
pub(super) struct Oracle {
    /// The rows that were acknowledged, and that nobody has agreed to lose.
    pub(super) owed: Rows,
    /// The latest report of each run.
    latest: BTreeMap<String, Report>,
    /// The files that grew under the eyes of another file's writer.
    pub(super) second_writers: Vec<String>,
}

impl Report {
    pub(super) fn read(line: &str) -> Result<Self> {
        let mut words = line.split_whitespace().map(str::to_owned);
        let (host_name, run) = words.next().zip(words.next()).context("an empty report")?;
        let file = |word: String| {
            let (name, count) = word.split_once(':')?;
            Some((name.to_owned(), count.parse().ok()?))
        };
        let rows = words.map(file).collect::<Option<_>>().with_context(|| format!("a bad report: {line}"))?;
        Ok(Self { host_name, run, rows })
    }
}

impl Oracle {
    pub(super) fn record(&mut self, report: &Report) {
        let owed = self.owed.entry(report.run.clone()).or_default();
        *owed = count(&report.rows, &report.run).max(*owed);
        if let Some(before) = self.latest.insert(report.run.clone(), report.clone()) {
            let grown = report.rows.iter().filter(|(file, rows)| **rows > count(&before.rows, file));
            self.second_writers
                .extend(grown.map(|(file, _)| file.clone()).filter(|file| *file != report.run));
        }
    }

    /// Returns how many of the owed rows the writer of `report` does not have.
    pub(super) fn missing(&self, report: &Report) -> u64 {
        self.owed.iter().map(|(file, owed)| owed.saturating_sub(count(&report.rows, file))).sum()
    }
}

fn count(rows: &Rows, file: &str) -> u64 {
    rows.get(file).copied().unwrap_or_default()
}
