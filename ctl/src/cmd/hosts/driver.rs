//! `berth driver`: tests machine drivers. It needs no cluster.

use std::path::{Path, PathBuf};
use std::time::Duration;

use berth_driver::Drivers;
use berth_driver::check::{self, Options, Step};
use clap::{Args, Subcommand};
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};

use crate::context::Context;
use crate::failure::{Exit, Failure, OrUsage as _};
use crate::output::{Output, TextStyle};
use crate::time::parse_duration;

#[derive(Debug, Subcommand)]
pub(crate) enum Driver {
    /// Test a driver against the contract; exits with 5 if it breaks a rule
    Check(Check),
}

#[derive(Debug, Args)]
#[command(after_help = "\
Creates two real machines, one after the other, which may cost money. They join no cluster. They are deleted at the
end, also after a failure or Ctrl-C.

Examples:
  berth driver check ./my-driver
  berth driver check --shape small -- python3 my_driver.py
  berth driver check --drivers /etc/berth/drivers.toml cloud")]
pub(crate) struct Check {
    /// The program of an exec driver and its arguments, or with --drivers, a driver's name
    #[arg(value_name = "DRIVER", required_unless_present = "drivers")]
    words: Vec<String>,
    /// The controllers' driver configuration; without a name, its default driver is tested
    #[arg(long, value_name = "FILE")]
    drivers: Option<PathBuf>,
    /// Shape of the machines [default: the one with the least memory]
    #[arg(long, value_name = "NAME")]
    shape: Option<String>,
    /// Zone of the machines [default: the shape's first]
    #[arg(long, value_name = "NAME")]
    zone: Option<String>,
    /// Image of the machines [default: the driver's first]
    #[arg(long, value_name = "NAME")]
    image: Option<String>,
    /// How long a machine may take to be listed, to run, or to be gone
    #[arg(long, default_value = "5m", value_parser = parse_duration, value_name = "DURATION")]
    timeout: Duration,
}

// === impl Driver ===

impl Driver {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let Self::Check(check) = self;
        check.run(&context.output).await
    }
}

// === impl Check ===

impl Check {
    async fn run(self, output: &Output) -> Result<Exit, Failure> {
        let driver = self.driver()?;
        let options =
            Options { shape: self.shape, zone: self.zone, image: self.image, timeout: self.timeout };
        let listen = |kind| signal(kind).or_usage(|| "listening for signals".to_owned());
        let (mut interrupt, mut terminate) =
            (listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?);
        let stop = async {
            // Receiving either signal is cancel-safe.
            tokio::select! { _ = interrupt.recv() => {}, _ = terminate.recv() => {} }
            output.note("Interrupted. Deleting the machines.");
        };
        let mut steps = Vec::new();
        let mut report = |step: Step| {
            if output.is_human_readable() {
                // Ignore write errors: the test machines must be deleted even if standard output is closed.
                let _ = output.line(&line(&step, output));
            }
            let Step { rule, problem, elapsed } = step;
            steps.push(json!({ "rule": rule, "problem": problem, "seconds": elapsed.as_secs_f64() }));
        };
        let passed = check::run_until(&driver, &options, stop, &mut report).await;
        let printed = output.document(&json!({ "passed": passed, "steps": steps }), Vec::new, String::new);
        if !passed {
            return Err(Failure::wait_failed("the driver did not pass the check"));
        }
        output.note("The driver passed.");
        printed.map(|()| Exit::Success)
    }

    fn driver(&self) -> Result<berth_driver::Driver, Failure> {
        let Some(file) = &self.drivers else {
            let (program, arguments) =
                self.words.split_first().ok_or_else(|| Failure::usage("name a program"))?;
            return Ok(berth_driver::Driver::program(Path::new(program), arguments.to_vec()));
        };
        let drivers = Drivers::load(file).or_usage(|| "loading the drivers".to_owned())?;
        let found = match self.words.as_slice() {
            [] => drivers.iter().find(|driver| driver.is_default()),
            [name] => drivers.get(name),
            _ => None,
        };
        found.cloned().ok_or_else(|| {
            let names: Vec<_> = drivers.iter().map(berth_driver::Driver::name).collect();
            Failure::usage(format!("name one of the drivers in {}: {}", file.display(), names.join(", ")))
        })
    }
}

fn line(step: &Step, output: &Output) -> String {
    let rule = format!("{} ({:.1} s)", step.rule, step.elapsed.as_secs_f64());
    match &step.problem {
        None => format!("{}  {rule}", output.styled(TextStyle::Green, "PASS")),
        Some(problem) => format!("{}  {rule}\n      {problem}", output.styled(TextStyle::Red, "FAIL")),
    }
}
