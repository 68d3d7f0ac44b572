//! Plain text tables. Less important columns are omitted when the terminal is narrow.

use comfy_table::{Cell as TableCell, Color, ColumnConstraint, ContentArrangement, Table as Grid, presets};

use crate::{terminal, wording};

/// A table: rows of cells under titled columns.
#[derive(Debug, Default)]
pub(crate) struct Table {
    columns: Vec<Column>,
    rows: Vec<Vec<Cell>>,
}

#[derive(Debug)]
struct Column {
    title: &'static str,
    visibility: Visibility,
}

/// The condition under which a table column is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Visibility {
    /// Always shown, however narrow the terminal is.
    Always,
    /// The column is shown if the terminal is wide enough. Columns with a higher number are dropped first.
    IfRoom(u8),
    /// A column of sentences, which comes last, takes the remaining width and wraps its text. As with `IfRoom`, it is
    /// shown only if the terminal is wide enough.
    Wrapped(u8),
    /// Shown only with `-o wide`.
    Wide,
}

/// A table cell: its text, and its tone (the kind of status that determines its colour).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cell {
    text: String,
    tone: Tone,
}

/// The kind of status that a cell shows, which determines its colour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tone {
    Plain,
    Good,
    Busy,
    Bad,
    Quiet,
}

/// The properties of the output to which a table is printed.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RenderOptions {
    /// The terminal's width in characters. `None` means unlimited.
    pub(crate) width: Option<u16>,
    pub(crate) color: bool,
    pub(crate) wide: bool,
}

/// The minimum useful width of a column that wraps sentences.
const MIN_WRAPPED_WIDTH: usize = 24;

/// The number of spaces between two columns.
const GAP: u16 = 2;

// === impl Cell ===

impl Cell {
    /// Creates a cell whose colour is given explicitly by `tone`.
    pub(crate) fn with_tone(text: impl Into<String>, tone: Tone) -> Self {
        Self { text: text.into(), tone }
    }

    /// Creates a cell for an ECS status, coloured according to that status.
    pub(crate) fn status(text: &str) -> Self {
        Self::with_tone(text, Tone::of_status(text))
    }
}

impl<T: Into<String>> From<T> for Cell {
    fn from(text: T) -> Self {
        Self { text: text.into(), tone: Tone::Plain }
    }
}

// === impl Tone ===

impl Tone {
    /// Returns the tone (colour category) for the status of a task, service, deployment, instance or cluster.
    pub(crate) fn of_status(status: &str) -> Self {
        match status {
            "RUNNING" | "ACTIVE" | "HEALTHY" | "COMPLETED" | "PRIMARY" | "yes" | "running" | "SUCCESSFUL" => {
                Self::Good
            }
            "PROVISIONING"
            | "PENDING"
            | "ACTIVATING"
            | "DEACTIVATING"
            | "STOPPING"
            | "DEPROVISIONING"
            | "DRAINING"
            | "IN_PROGRESS"
            | "STOP_REQUESTED"
            | "ROLLBACK_REQUESTED"
            | "ROLLBACK_IN_PROGRESS"
            | "REGISTERING"
            | "DEREGISTERING" => Self::Busy,
            "UNHEALTHY"
            | "IMPAIRED"
            | "FAILED"
            | "ROLLBACK_SUCCESSFUL"
            | "ROLLBACK_FAILED"
            | "REGISTRATION_FAILED"
            | "no"
            | "dead" => Self::Bad,
            "STOPPED" | "INACTIVE" | "UNKNOWN" | "DELETE_IN_PROGRESS" | "-" => Self::Quiet,
            _ => Self::Plain,
        }
    }

    fn color(self) -> Option<Color> {
        match self {
            Self::Plain => None,
            Self::Good => Some(Color::Green),
            Self::Busy => Some(Color::Yellow),
            Self::Bad => Some(Color::Red),
            Self::Quiet => Some(Color::DarkGrey),
        }
    }
}

// === impl Table ===

impl Table {
    /// Creates an empty table with these columns.
    pub(crate) fn new(columns: &[(&'static str, Visibility)]) -> Self {
        let columns = columns.iter().map(|(title, keep)| Column { title, visibility: *keep }).collect();
        Self { columns, rows: Vec::new() }
    }

    /// Adds a row: one cell for each column.
    pub(crate) fn row<const N: usize>(&mut self, cells: [Cell; N]) {
        assert_eq!(N, self.columns.len(), "a cell for each column");
        self.rows.push(cells.into());
    }

    /// Adds a last column, with the cell that `cell` returns for each row's index.
    pub(crate) fn add_column(&mut self, title: &'static str, cell: impl Fn(usize) -> Cell) {
        self.columns.push(Column { title, visibility: Visibility::Always });
        self.rows.iter_mut().enumerate().for_each(|(index, row)| row.push(cell(index)));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Renders the table as text. Every line ends with a newline.
    pub(crate) fn render(&self, render_options: RenderOptions) -> String {
        let shown = self.visible_columns(render_options);
        let mut grid = Grid::new();
        grid.load_style(presets::NOTHING);
        if render_options.color {
            grid.enforce_styling();
        } else {
            grid.force_no_tty();
        }
        let wraps =
            shown.iter().any(|index| matches!(self.columns[*index].visibility, Visibility::Wrapped(_)));
        match render_options.width.filter(|_| wraps) {
            Some(width) => grid.set_content_arrangement(ContentArrangement::Dynamic).set_width(width),
            // Leave overlong lines for the terminal to wrap; breaking words inside cells would be harder to read.
            None => grid.set_content_arrangement(ContentArrangement::Disabled),
        };
        grid.set_header(shown.iter().map(|index| TableCell::new(self.columns[*index].title)));
        for row in &self.rows {
            grid.add_row(shown.iter().map(|index| styled(&row[*index], render_options.color)));
        }
        for (column, index) in grid.column_iter_mut().zip(&shown) {
            column.set_padding((0, GAP));
            if !matches!(self.columns[*index].visibility, Visibility::Wrapped(_)) {
                column.set_constraint(ColumnConstraint::ContentWidth);
            }
        }
        let mut text = String::new();
        for line in grid.lines() {
            text.push_str(line.trim_end());
            text.push('\n');
        }
        // The cells were filtered, so every escape sequence is a colour of the table.
        terminal::trusted(&text)
    }

    /// Returns the indexes of the columns to show, after dropping those that do not fit the terminal.
    fn visible_columns(&self, render_options: RenderOptions) -> Vec<usize> {
        let requested = |column: &Column| render_options.wide || column.visibility != Visibility::Wide;
        let mut shown: Vec<usize> =
            (0..self.columns.len()).filter(|index| requested(&self.columns[*index])).collect();
        let Some(width) = render_options.width.filter(|_| !render_options.wide) else {
            return shown;
        };
        while self.width(&shown) > usize::from(width) {
            let dispensable = shown.iter().enumerate().filter_map(|(position, index)| {
                match self.columns[*index].visibility {
                    Visibility::IfRoom(rank) | Visibility::Wrapped(rank) => Some((rank, position)),
                    Visibility::Always | Visibility::Wide => None,
                }
            });
            let Some((_, position)) = dispensable.max() else {
                break;
            };
            shown.remove(position);
        }
        shown
    }

    fn width(&self, shown: &[usize]) -> usize {
        let widest = |index: &usize| {
            let cells =
                self.rows.iter().map(|row| row[*index].text.chars().count()).max().unwrap_or_default();
            let content = cells.max(self.columns[*index].title.len());
            let room = match self.columns[*index].visibility {
                Visibility::Wrapped(_) => content.min(MIN_WRAPPED_WIDTH),
                _ => content,
            };
            room + usize::from(GAP)
        };
        shown.iter().map(widest).sum::<usize>().saturating_sub(usize::from(GAP))
    }
}

fn styled(cell: &Cell, color: bool) -> TableCell {
    let text = if cell.text.is_empty() { "-" } else { &cell.text };
    let styled = TableCell::new(terminal::one_line(&wording::plain(text)));
    match cell.tone.color().filter(|_| color) {
        Some(color) => styled.fg(color),
        None => styled,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn services() -> Table {
        let mut table = Table::new(&[
            ("NAME", Visibility::Always),
            ("STATUS", Visibility::Always),
            ("TASK DEFINITION", Visibility::IfRoom(2)),
            ("AGE", Visibility::IfRoom(1)),
            ("ARN", Visibility::Wide),
        ]);
        table.row([
            "web".into(),
            Cell::status("ACTIVE"),
            "web:12".into(),
            "3m".into(),
            "arn:aws:ecs:1".into(),
        ]);
        table.row(["a-longer-name".into(), Cell::status("DRAINING"), "".into(), "2d".into(), "arn:2".into()]);
        table
    }

    #[test]
    fn columns_are_aligned_and_an_empty_cell_is_a_dash() {
        let expected = "\
NAME           STATUS    TASK DEFINITION  AGE
web            ACTIVE    web:12           3m
a-longer-name  DRAINING  -                2d
";
        assert_eq!(services().render(RenderOptions::default()), expected);
    }

    #[test]
    fn a_narrow_terminal_loses_the_least_important_column_first() {
        let expected = "\
NAME           STATUS    AGE
web            ACTIVE    3m
a-longer-name  DRAINING  2d
";
        let surface = RenderOptions { width: Some(40), ..RenderOptions::default() };
        assert_eq!(services().render(surface), expected);
    }

    #[test]
    fn a_sentence_wraps_in_the_room_that_is_left() {
        let mut table = Table::new(&[
            ("ID", Visibility::Always),
            ("STATUS", Visibility::IfRoom(1)),
            ("REASON", Visibility::Wrapped(2)),
        ]);
        table.row([
            "ecs-svc/1".into(),
            "FAILED".into(),
            "ECS deployment circuit breaker: tasks failed to start.".into(),
        ]);
        let at = |width| table.render(RenderOptions { width: Some(width), ..RenderOptions::default() });
        let expected = "\
ID         STATUS  REASON
ecs-svc/1  FAILED  ECS deployment circuit
                   breaker: tasks failed to
                   start.
";
        assert_eq!(at(46), expected);
        assert_eq!(at(40), "ID         STATUS\necs-svc/1  FAILED\n");
        assert_eq!(at(5), "ID\necs-svc/1\n");
        assert_eq!(table.render(RenderOptions::default()).lines().count(), 2);
    }

    #[test]
    fn wide_shows_everything() {
        let surface = RenderOptions { wide: true, ..RenderOptions::default() };
        let text = services().render(surface);
        assert!(text.starts_with("NAME           STATUS    TASK DEFINITION  AGE  ARN\n"), "{text}");
        assert!(text.contains("arn:aws:ecs:1"));
    }

    #[test]
    fn colours_appear_only_when_enabled() {
        assert!(!services().render(RenderOptions::default()).contains('\u{1b}'));
        let surface = RenderOptions { color: true, ..RenderOptions::default() };
        assert!(services().render(surface).contains('\u{1b}'));
    }
}
