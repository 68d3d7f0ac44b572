//! The command's span. A collector that fails causes a warning, and never changes the exit code.

use berth_process::telemetry::command::{self, Entered};
use berth_process::telemetry::{Error, chain};

use crate::output::Output;

pub(crate) fn begin(output: &Output, name: String) -> Entered {
    let (entered, result) = command::begin("berth", name);
    warn(output, result);
    entered
}

pub(crate) fn end(output: &Output, error: Option<&str>) {
    warn(output, command::end(error));
}

fn warn(output: &Output, result: Result<(), Error>) {
    if let Err(error) = result {
        output.note(&format!("warning: {}", chain(&error)));
    }
}
