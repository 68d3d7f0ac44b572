//! `berth`: the Berth CLI.
//!
//! Parses the arguments, runs one command against any controller over gRPC, prints the result, and exits with a code
//! that scripts can rely on. It depends on the client library, but not on the internals of controllers and agents.
#![forbid(unsafe_code)]

mod args;
mod cmd;
mod context;
mod details;
mod dev;
mod dispatch;
mod environment_file;
mod exec_stream;
mod host_names;
mod interrupt;
mod inventory;
mod logs;
mod observer;
mod output;
mod progress;
mod server_flags;
mod ssh;
mod subject;
mod table;
mod terminal;
mod time_spec;
mod trace;
mod view;
mod wording;

use std::process::ExitCode;

use berth_client::{
    Reporter, api, client, failure, image, input, json, names, profile, release, service_tasks, syntax, time,
    traffic_shift, wait,
};
use berth_process::clock::Clock;

use crate::args::Cli;
use crate::context::Context;
use crate::failure::{Exit, Failure};
use crate::output::Output;

fn main() -> ExitCode {
    berth_process::version::set_commit(option_env!("BERTH_COMMIT"));
    let (cli, name) = args::parse();
    let output = Output::new(cli.global.output, cli.global.color, cli.global.quiet);
    let _trace = trace::begin(&output, name);
    let (exit, error) = match run(cli, output.clone()) {
        Ok(exit) => (exit, (exit.code() != 0).then(|| format!("exit code {}", exit.code()))),
        Err(failure) => {
            output.failure(&failure);
            (failure.exit, Some(failure.message))
        }
    };
    trace::end(&output, error.as_deref());
    ExitCode::from(exit.code())
}

fn run(cli: Cli, output: Output) -> Result<Exit, Failure> {
    let reporter = Reporter::new(observer::Printer::new(output.clone()));
    let library = berth_client::Context {
        reporter,
        clock: Clock::system(),
        home: profile::home()?,
        overrides: cli.global.overrides(),
    };
    let context = Context { output, library };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::usage(format!("starting: {error}")))?;
    let exit = runtime.block_on(dispatch::run(cli.command, &context));
    // Do not wait for the runtime's threads: one may still be blocked on standard input, and can safely be abandoned.
    runtime.shutdown_background();
    exit
}
