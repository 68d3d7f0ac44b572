//! The CLI's interface to standard output and standard error.
//!
//! Results go to standard output in the requested format. Progress and other messages go to standard error, so that
//! scripts read only results. A closed pipe ends the command silently. All text passes through [`terminal`].
#![allow(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "the command line prints here and nowhere else"
)]

use std::io::{IsTerminal as _, Write as _};

use clap::ValueEnum;

use crate::failure::Failure;
use crate::json::{self, HasDescriptor};
use crate::table::{RenderOptions, Table};
use crate::{terminal, wording};

/// The output format of results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    // Prints aligned columns for human readers, as many as fit the terminal.
    //
    // The variants have no doc comments, because clap would add them to every help text and double its length.
    Table,
    // A table with all columns.
    Wide,
    // JSON with the same structure as in the AWS API.
    Json,
    Yaml,
    // Only the names or IDs, one per line.
    Name,
}

/// When colours are used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ColorChoice {
    // Use colours on a terminal, unless `NO_COLOR` is set.
    Auto,
    // Use colours even if the output is not a terminal.
    Always,
    Never,
}

/// The output settings of one CLI invocation.
#[derive(Clone, Debug)]
pub(crate) struct Output {
    pub(crate) format: Format,
    quiet: bool,
    color: bool,
    error_color: bool,
    width: Option<u16>,
    live: bool,
    is_verbatim: bool,
}

/// A terminal text style: a colour or a font weight.
#[derive(Clone, Copy, Debug)]
pub(crate) enum TextStyle {
    Bold,
    Dim,
    Red,
    Green,
    /// One of six easily distinguished colours, selected by index.
    Palette(usize),
}

// === impl TextStyle ===

impl TextStyle {
    fn code(self) -> &'static str {
        const LANES: [&str; 6] = ["36", "33", "35", "32", "34", "31"];
        match self {
            Self::Bold => "1",
            Self::Dim => "2",
            Self::Red => "1;31",
            Self::Green => "32",
            Self::Palette(number) => LANES[number % LANES.len()],
        }
    }
}

// === impl Output ===

impl Output {
    /// Creates the output settings. The terminal's capabilities are detected once, here.
    pub(crate) fn new(format: Format, color: ColorChoice, quiet: bool) -> Self {
        let plain = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty())
            || std::env::var_os("TERM").is_some_and(|value| value == "dumb");
        let colored = |terminal: bool| match color {
            ColorChoice::Auto => terminal && !plain,
            ColorChoice::Always => true,
            ColorChoice::Never => false,
        };
        let terminal = std::io::stdout().is_terminal();
        let error_terminal = std::io::stderr().is_terminal();
        Self {
            format,
            quiet,
            color: colored(terminal),
            error_color: colored(error_terminal),
            width: terminal.then(|| comfy_table::Table::new().width()).flatten().filter(|width| *width > 0),
            live: error_terminal && !plain,
            is_verbatim: false,
        }
    }

    /// Returns an output for a value that scripts read byte for byte. It is filtered only on a terminal.
    pub(crate) fn verbatim(&self) -> Self {
        Self { is_verbatim: !std::io::stdout().is_terminal(), ..self.clone() }
    }

    /// Prints a line of a container's output after `prefix`.
    pub(crate) fn log_line(&self, prefix: &str, line: &str) -> Result<(), Failure> {
        let line = if self.is_verbatim { line.to_owned() } else { terminal::with_colors(line) };
        self.line(&format!("{prefix}{line}"))
    }

    /// Returns whether the output format is a human-readable table.
    pub(crate) fn is_human_readable(&self) -> bool {
        matches!(self.format, Format::Table | Format::Wide)
    }

    /// True when standard error is a terminal on which a line can be redrawn.
    pub(crate) fn is_live(&self) -> bool {
        self.live && !self.quiet
    }

    pub(crate) fn is_quiet(&self) -> bool {
        self.quiet
    }

    /// Returns the width and style with which tables are rendered.
    pub(crate) fn render_options(&self) -> RenderOptions {
        RenderOptions { width: self.width, color: self.color, wide: self.format == Format::Wide }
    }

    /// Applies a style to text for standard output, if colours are enabled there.
    pub(crate) fn styled(&self, ink: TextStyle, text: &str) -> String {
        apply_style(self.color, ink, text)
    }

    /// Applies a style to text for standard error, if colours are enabled there.
    pub(crate) fn styled_for_stderr(&self, text_style: TextStyle, text: &str) -> String {
        apply_style(self.error_color, text_style, text)
    }

    /// Prints a result in the selected format: `message` as JSON or YAML, `names` for `-o name`, or the human-readable
    /// text from the `people` callback for tables.
    pub(crate) fn result<M: HasDescriptor>(
        &self,
        message: &M,
        names: impl FnOnce() -> Vec<String>,
        people: impl FnOnce() -> String,
    ) -> Result<(), Failure> {
        self.document(&json::render(message), names, people)
    }

    /// Like [`Output::result`], but for any serialisable value.
    pub(crate) fn document(
        &self,
        document: &impl serde::Serialize,
        names: impl FnOnce() -> Vec<String>,
        people: impl FnOnce() -> String,
    ) -> Result<(), Failure> {
        match self.format {
            Format::Table | Format::Wide if self.is_verbatim => self.text(&with_trailing_newline(people())),
            Format::Table | Format::Wide => self.text(&wording::plain(&with_trailing_newline(people()))),
            Format::Json | Format::Yaml => self.verbatim().text(&self.serialised(document)?),
            Format::Name => {
                let row = |name: String| if self.is_verbatim { name } else { terminal::one_line(&name) };
                let mut text = Vec::from_iter(names().into_iter().map(row)).join("\n");
                if !text.is_empty() {
                    text.push('\n');
                }
                self.text(&text)
            }
        }
    }

    /// Renders a table. If it has no rows, prints `when_empty` to standard error and returns an empty string.
    pub(crate) fn table(&self, table: &Table, when_empty: &str) -> String {
        if table.is_empty() {
            if !when_empty.is_empty() {
                self.note(when_empty);
            }
            return String::new();
        }
        table.render(self.render_options())
    }

    /// Prints one record of a stream: as a line of JSON, as a YAML document, or as the human-readable text from the
    /// `people` callback.
    pub(crate) fn record<M: HasDescriptor>(
        &self,
        message: &M,
        people: impl FnOnce() -> String,
    ) -> Result<(), Failure> {
        match self.format {
            Format::Json => self.json_line(&json::render(message)),
            Format::Yaml => {
                self.verbatim().text(&format!("---\n{}", self.serialised(&json::render(message))?))
            }
            Format::Table | Format::Wide => self.line(&terminal::indented(&wording::plain(&people()))),
            Format::Name => self.line(&terminal::indented(&people())),
        }
    }

    /// Prints a value as one line of JSON.
    pub(crate) fn json_line(&self, value: &impl serde::Serialize) -> Result<(), Failure> {
        let text =
            serde_json::to_string(value).map_err(|error| Failure::usage(format!("writing JSON: {error}")))?;
        self.line(&terminal::escape_json(&text))
    }

    fn serialised(&self, document: &impl serde::Serialize) -> Result<String, Failure> {
        if self.format == Format::Yaml {
            return serde_yaml_ng::to_string(document)
                .map_err(|error| Failure::usage(format!("writing YAML: {error}")));
        }
        let mut text = serde_json::to_string_pretty(document)
            .map_err(|error| Failure::usage(format!("writing JSON: {error}")))?;
        text.push('\n');
        Ok(terminal::escape_json(&text))
    }

    /// Prints a line to standard output.
    pub(crate) fn line(&self, line: &str) -> Result<(), Failure> {
        self.text(&format!("{line}\n"))
    }

    /// Prints text to standard output, without adding a newline.
    pub(crate) fn text(&self, text: &str) -> Result<(), Failure> {
        let text = if self.is_verbatim { terminal::unfiltered(text) } else { terminal::filter(text) };
        let mut stdout = std::io::stdout().lock();
        match stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush()) {
            Ok(()) => Ok(()),
            Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Err(Failure::closed_pipe()),
            Err(error) => Err(Failure::usage(format!("writing to standard output: {error}"))),
        }
    }

    /// Prints a message to standard error, unless `--quiet` is set.
    pub(crate) fn note(&self, line: &str) {
        if !self.quiet {
            self.write_stderr(line);
        }
    }

    /// Prints a warning, or what the user has to do, on standard error, even with `--quiet`.
    pub(crate) fn prompt(&self, line: &str) {
        self.write_stderr(line);
    }

    /// Prints a failure's message and hint to standard error.
    pub(crate) fn failure(&self, failure: &Failure) {
        if failure.silent {
            return;
        }
        self.write_stderr(&format!(
            "{} {}",
            self.styled_for_stderr(TextStyle::Red, "error:"),
            failure.message
        ));
        if let Some(hint) = &failure.hint {
            self.write_stderr(&format!("{} {hint}", self.styled_for_stderr(TextStyle::Green, "hint:")));
        }
    }

    /// Prints a line to standard error. Write errors are ignored, because there is nowhere else to report them.
    fn write_stderr(&self, line: &str) {
        let _ = writeln!(
            std::io::stderr().lock(),
            "{}",
            terminal::filter(&terminal::indented(&wording::plain(line)))
        );
    }
}

/// Appends a newline to non-empty text that lacks one.
fn with_trailing_newline(mut text: String) -> String {
    if !text.is_empty() && !text.ends_with('\n') {
        text.push('\n');
    }
    text
}

fn apply_style(color: bool, text_style: TextStyle, text: &str) -> String {
    let select = |code: &str| terminal::trusted(&format!("\u{1b}[{code}m"));
    if color { format!("{}{text}{}", select(text_style.code()), select("0")) } else { text.to_owned() }
}
