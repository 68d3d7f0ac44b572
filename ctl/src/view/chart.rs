//! Draws a series of data points as a bar chart in the terminal.

/// The characters for a chart cell that is 0 to 8 eighths full.
const LEVELS: [char; 9] = [' ', '▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
const HEIGHT: usize = 8;

/// Returns the lines of a bar chart with one bar per data point, scaled from zero (or the lowest negative value) to the
/// highest value. A missing data point leaves a gap. `ends` holds the labels below the first and last bars. The bars
/// are widened to fill at most `room` characters in total.
pub(crate) fn columns(figures: &[Option<f64>], ends: [&str; 2], room: usize) -> Vec<String> {
    let thick = (room / figures.len().max(1)).max(1);
    let highest = figures.iter().flatten().copied().fold(0.0, f64::max);
    let lowest = figures.iter().flatten().copied().fold(0.0, f64::min);
    let range = if highest > lowest { highest - lowest } else { 1.0 };
    let labels = [number(lowest + range), number(lowest + range / 2.0), number(lowest)];
    let width = labels.iter().map(String::len).max().unwrap_or_default();
    let mut lines = Vec::new();
    for row in (0..HEIGHT).rev() {
        let label = match row {
            row if row == HEIGHT - 1 => &labels[0],
            row if row == HEIGHT / 2 => &labels[1],
            0 => &labels[2],
            _ => "",
        };
        let column =
            |figure: &Option<f64>| figure.map_or(' ', |figure| level((figure - lowest) / range, row));
        let line: String =
            figures.iter().map(column).flat_map(|column| std::iter::repeat_n(column, thick)).collect();
        lines.push(format!("{label:>width$} ┤{line}").trim_end().to_owned());
    }
    let gap = (thick * figures.len()).saturating_sub(ends[0].len() + ends[1].len()).max(1);
    lines.push(format!("{:width$}  {}{}{}", "", ends[0], " ".repeat(gap), ends[1]));
    lines
}

/// Returns the character to draw in `row` for a bar whose height is `part` (0 to 1) of the chart. A bar is at least one
/// eighth of a row high, so that every data point is visible.
fn level(part: f64, row: usize) -> char {
    let eighths = (HEIGHT * (LEVELS.len() - 1)) as f64 * part;
    // The value is between 0 and 64, so the cast is safe.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "see above")]
    let eighths = (eighths.round() as usize).max(1);
    LEVELS[eighths.saturating_sub(row * (LEVELS.len() - 1)).min(LEVELS.len() - 1)]
}

/// Formats a number compactly, with fewer decimals for larger values.
pub(crate) fn number(value: f64) -> String {
    let text = match value.abs() {
        100_000.0.. => format!("{value:.3e}"),
        100.0.. => format!("{value:.0}"),
        1.0.. => format!("{value:.1}"),
        _ => format!("{value:.3}"),
    };
    if text.contains('.') && !text.contains('e') {
        return text.trim_end_matches('0').trim_end_matches('.').to_owned();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_maximum_fills_its_column_and_missing_points_leave_gaps() {
        let lines = columns(&[Some(0.0), Some(40.0), None, Some(80.0)], ["a", "b"], 7);
        assert_eq!(lines[0], "80 ┤   █");
        assert_eq!(lines[3], "40 ┤   █");
        assert_eq!(lines[4], "   ┤ █ █");
        assert_eq!(lines[7], " 0 ┤▁█ █");
        assert_eq!(lines[8], "    a  b");
    }

    #[test]
    fn empty_series_and_negative_values_are_drawn() {
        assert_eq!(columns(&[], ["a", "b"], 9).len(), HEIGHT + 1);
        let lines = columns(&[Some(-1.0), Some(1.0)], ["", ""], 2);
        assert_eq!((lines[0].as_str(), lines[7].as_str()), (" 1 ┤ █", "-1 ┤▁█"));
    }

    #[test]
    fn numbers_are_formatted_compactly() {
        let figures = [0.0, 0.123_45, 41.26, 1_234.5, 2_500_000.0, 100.0];
        assert_eq!(figures.map(number), ["0", "0.123", "41.3", "1234", "2.500e6", "100"]);
    }
}
