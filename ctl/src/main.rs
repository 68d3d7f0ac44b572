//! `berth`: the Berth CLI.
//!
//! Parses the arguments, runs one command against any controller over gRPC, prints the result, and exits with a code
//! that scripts can rely on. It depends on the API schema, but not on the internals of controllers and agents.
#![forbid(unsafe_code)]

mod api;
mod args;
mod client;
mod cmd;
mod context;
mod details;
mod dev;
mod exec_stream;
mod failure;
mod image;
mod input;
mod inventory;
mod json;
mod logs;
mod names;
mod output;
mod owner;
mod profile;
mod progress;
mod release;
mod server_flags;
mod service_tasks;
mod ssh;
mod syntax;
mod table;
mod terminal;
mod time;
mod traffic_shift;
mod view;
mod wait;

use std::process::ExitCode;

use berth_process::clock::Clock;

use crate::args::Cli;
use crate::context::Context;
use crate::failure::{Exit, Failure};
use crate::output::Output;

fn main() -> ExitCode {
    berth_process::version::set_commit(option_env!("BERTH_COMMIT"));
    let cli = args::parse();
    let output = Output::new(cli.global.output, cli.global.color, cli.global.quiet);
    let exit = run(cli, output.clone()).unwrap_or_else(|failure| {
        output.failure(&failure);
        failure.exit
    });
    ExitCode::from(exit.code())
}

fn run(cli: Cli, output: Output) -> Result<Exit, Failure> {
    let context =
        Context { output, clock: Clock::system(), home: profile::home()?, overrides: cli.global.overrides() };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::usage(format!("starting: {error}")))?;
    let exit = runtime.block_on(cmd::run(cli.command, &context));
    // Do not wait for the runtime's threads: one may still be blocked on standard input, and can safely be abandoned.
    runtime.shutdown_background();
    exit
}
