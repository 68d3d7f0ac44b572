//! Prints the progress of a chaos run.

use berth_process::clock::Clock;

/// Prints a line with the time of day in UTC, as in the servers' logs.
#[expect(clippy::print_stdout, reason = "this is the program's output")]
pub(crate) fn print_line(line: &str) {
    let seconds = Clock::system().unix_ms() / 1_000;
    println!("{:02}:{:02}:{:02} {line}", seconds / 3_600 % 24, seconds / 60 % 60, seconds % 60);
}
