//! Collects the figures of one or two builds of Berth and of their peers, and prints their ratios with confidence intervals.
//!
//! The contenders take turns in short *rounds*, so that a change in the machine's speed affects them alike. Two processes
//! of one program also differ for as long as they live, so a benchmark has several *starts* with new processes.

mod statistics;

use std::num::NonZeroUsize;
use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use berth_tests::harness::binary;

use crate::report;
use statistics::Ratio;
pub(crate) use statistics::percentile;

const USAGE: &str = "usage: berth-bench [compare OLD_FOLDER NEW_FOLDER] [--starts=N] [NAME...]";

pub(crate) struct Gauge {
    /// The name and the folder of each build. `None` is the harness's usual folder.
    builds: Vec<(&'static str, Option<PathBuf>)>,
    /// Overrides each benchmark's own number of starts.
    starts: Option<usize>,
    start: usize,
    series: Vec<Series>,
}

/// One figure of one contender.
struct Series {
    figure: String,
    contender: &'static str,
    /// The values of the rounds, for each start.
    starts: Vec<Vec<f64>>,
}

/// Returns the contenders in their order for a round. Each round begins with another one.
pub(crate) fn in_turn<T>(contenders: &[T], round: usize) -> impl Iterator<Item = &T> {
    contenders.iter().cycle().skip(round).take(contenders.len())
}

// === impl Gauge ===

impl Gauge {
    /// Removes `compare OLD NEW` and `--starts=N` from the command line.
    pub(crate) fn take_from(arguments: &mut Vec<String>) -> Result<Self> {
        let starts = arguments.extract_if(.., |word| word.starts_with("--starts=")).last();
        let starts = starts.map(|flag| flag["--starts=".len()..].parse().map(NonZeroUsize::get));
        let mut builds = vec![("Berth", None)];
        if arguments.first().is_some_and(|word| word == "compare") {
            ensure!(arguments.len() >= 3, USAGE);
            builds.clear();
            for (name, folder) in ["old", "new"].into_iter().zip(arguments.drain(..3).skip(1)) {
                let folder = std::path::absolute(folder)?;
                for program in ["berth", "berth-controller", "berth-agent", "berth-proxy"] {
                    ensure!(folder.join(program).is_file(), "{} has no {program}", folder.display());
                }
                builds.push((name, Some(folder)));
            }
        }
        Ok(Self { builds, starts: starts.transpose().context(USAGE)?, start: 0, series: Vec::new() })
    }

    pub(crate) fn is_comparison(&self) -> bool {
        self.builds.len() > 1
    }

    pub(crate) fn is_first_start(&self) -> bool {
        self.start == 0
    }

    /// Runs a benchmark `starts` times, and prints what it has recorded.
    #[expect(clippy::print_stderr, reason = "shows progress")]
    pub(crate) async fn repeat(&mut self, starts: usize, benchmark: impl AsyncFn(&mut Self) -> Result<()>) {
        let starts = self.starts.unwrap_or(starts);
        for start in 0..starts {
            self.start = start;
            eprintln!("start {} of {starts}", start + 1);
            Box::pin(benchmark(self)).await.expect("the benchmark completes");
        }
        self.take_lines().iter().for_each(|(what, figure)| report(what, figure));
    }

    /// Returns the name of each build, and makes the harness run that build's programs until the next name is taken.
    pub(crate) fn builds(&self) -> impl Iterator<Item = &'static str> + use<> {
        Vec::from_iter(in_turn(&self.builds, self.start).cloned()).into_iter().map(|(name, folder)| {
            binary::select(folder);
            name
        })
    }

    /// Adds the value of a contender's next round.
    pub(crate) fn record(&mut self, figure: &str, contender: &'static str, value: f64) {
        let known =
            self.series.iter().position(|series| series.figure == figure && series.contender == contender);
        let index = known.unwrap_or_else(|| {
            self.series.push(Series { figure: figure.to_owned(), contender, starts: Vec::new() });
            self.series.len() - 1
        });
        let starts = &mut self.series[index].starts;
        starts.resize(self.start + 1, Vec::new());
        starts[self.start].push(value);
    }

    fn take_lines(&mut self) -> Vec<(String, String)> {
        let mut lines = Vec::new();
        while let Some(figure) = self.series.first().map(|series| series.figure.clone()) {
            let mut row: Vec<Series> = self.series.extract_if(.., |series| series.figure == figure).collect();
            let rank =
                |series: &Series| self.builds.iter().rev().position(|(name, _)| *name == series.contender);
            row.sort_by_key(|series| rank(series).unwrap_or(usize::MAX));
            lines.push((figure, String::new()));
            lines.extend(row.iter().map(|series| (format!("  {}", series.contender), series.summary())));
            for (index, build) in row.iter().enumerate().filter(|(_, series)| rank(series).is_some()) {
                for other in &row[index + 1..] {
                    let name = format!("  {} / {}", build.contender, other.contender);
                    lines.extend(
                        Ratio::of(&build.starts, &other.starts).map(|ratio| (name, ratio.to_string())),
                    );
                }
            }
        }
        lines
    }
}

// === impl Series ===

impl Series {
    /// Returns the median and the range of the starts.
    fn summary(&self) -> String {
        let measured = self.starts.iter().filter(|rounds| !rounds.is_empty());
        let medians: Vec<f64> = measured.map(|rounds| percentile(rounds, 50)).collect();
        let [median, lowest, highest] = [50, 0, 100].map(|percent| percentile(&medians, percent));
        let digits = usize::from(median < 100.0) + usize::from(median < 10.0);
        format!("{median:.digits$} ({lowest:.digits$} to {highest:.digits$})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_new_build_is_compared_with_the_old_one_and_both_with_each_peer() {
        let mut gauge =
            Gauge { builds: vec![("old", None), ("new", None)], starts: None, start: 0, series: Vec::new() };
        for (start, speed) in [1.0, 3.0].into_iter().enumerate() {
            gauge.start = start;
            for (contender, cost) in [("peer", 4.0), ("old", 2.0), ("new", 3.0)] {
                gauge.record("time", contender, cost * speed);
            }
        }
        let lines = Vec::from_iter(
            gauge.take_lines().iter().map(|(what, figure)| format!("{}: {figure}", what.trim())),
        );
        assert_eq!(lines[1], "new: 6.00 (3.00 to 9.00)");
        assert_eq!(
            lines[4..],
            [
                "new / old: 1.500 [1.500, 1.500] higher",
                "new / peer: 0.750 [0.750, 0.750] lower",
                "old / peer: 0.500 [0.500, 0.500] lower"
            ]
        );
    }

    #[test]
    fn a_wrong_command_line_is_rejected_before_anything_starts() {
        for (line, cause) in
            [("compare a", USAGE), ("--starts=0", USAGE), ("compare /none /none", "/none has no berth")]
        {
            let mut arguments = line.split(' ').map(str::to_owned).collect();
            assert_eq!(Gauge::take_from(&mut arguments).err().unwrap().to_string(), cause);
        }
    }
}
