//! Progress messages on standard error: one redrawn line on a terminal, and otherwise a new line for each change.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use tokio::time::Instant;

use crate::output::{Output, TextStyle};
use crate::time::span_ms;
use crate::{terminal, wording};

/// The progress display of a long-running operation.
pub(crate) struct Progress {
    output: Output,
    bar: Option<ProgressBar>,
    last: Vec<String>,
    started: Instant,
}

/// The spinner's redraw interval: short enough to look animated, and long enough to cost little.
const TICK: Duration = Duration::from_millis(100);

// === impl Progress ===

impl Progress {
    /// Starts a progress display that shows `message`.
    pub(crate) fn start(output: &Output, message: &str) -> Self {
        let bar = output.is_live().then(|| {
            let bar = ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr());
            // A long message wraps, because its end is often the cause of the wait.
            let style = ProgressStyle::with_template("{spinner} {msg} {elapsed}");
            bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()));
            bar.enable_steady_tick(TICK);
            bar
        });
        let mut progress = Self { output: output.clone(), bar, last: Vec::new(), started: Instant::now() };
        progress.update(message);
        progress
    }

    /// Replaces the progress message. An unchanged message is not printed again.
    pub(crate) fn update(&mut self, message: &str) {
        self.update_all(&[message.to_owned()]);
    }

    /// Shows several progress messages: one below the other on a terminal, and otherwise as one line for each message that
    /// changed.
    pub(crate) fn update_all(&mut self, messages: &[String]) {
        match &self.bar {
            Some(bar) => {
                let lines = messages.iter().map(|message| terminal::one_line(&wording::plain(message)));
                bar.set_message(Vec::from_iter(lines).join("\n  "));
            }
            None => {
                for message in messages.iter().filter(|message| !self.last.contains(message)) {
                    self.output.note(message);
                }
            }
        }
        messages.clone_into(&mut self.last);
    }

    /// Prints a permanent line above the progress display.
    pub(crate) fn print_above(&self, line: &str) {
        match &self.bar {
            Some(bar) => bar.suspend(|| self.output.note(line)),
            None => self.output.note(line),
        }
    }

    /// Hides the progress line while `print` runs, so that the printed text does not mix with it.
    pub(crate) fn suspend<T>(&self, print: impl FnOnce() -> T) -> T {
        match &self.bar {
            Some(bar) => bar.suspend(print),
            None => print(),
        }
    }

    /// Ends the progress display with a success message and the elapsed time.
    pub(crate) fn done(mut self, message: &str) {
        self.clear();
        let mark = self.output.styled_for_stderr(TextStyle::Green, "✓");
        let took = self.output.styled_for_stderr(TextStyle::Dim, &format!("({})", self.elapsed_text()));
        self.output.note(&format!("{mark} {message} {took}"));
    }

    /// Removes the progress line without printing a message.
    pub(crate) fn clear(&mut self) {
        if let Some(bar) = self.bar.take() {
            bar.finish_and_clear();
        }
    }

    fn elapsed_text(&self) -> String {
        let elapsed = self.started.elapsed();
        if elapsed < Duration::from_secs(10) {
            return format!("{:.1}s", elapsed.as_secs_f64());
        }
        span_ms(i64::try_from(elapsed.as_millis()).unwrap_or(i64::MAX))
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.clear();
    }
}
