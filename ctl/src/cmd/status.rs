//! `berth status`: one screen that says whether the installation is healthy, with an exit code for monitoring.

use clap::Args;

use self::judge::{Level, Report};
use crate::context::Context;
use crate::failure::{Exit, Failure};
use crate::output::{Output, TextStyle};
use crate::terminal;

mod facts;
mod judge;
#[cfg(test)]
mod tests;

/// The number of findings that a section shows, unless `-o wide` is given. It keeps a large outage on one screen.
const FINDINGS_SHOWN: usize = 5;

/// Show the health of controllers, hosts, services, disks, certificates and backups
#[derive(Debug, Args)]
#[command(after_help = "\
Covers all clusters and regions. Exits with 1 if something is down or impaired, or could not be read, and with 3
if no controller is reachable. Warnings exit with 0.

Examples:
  berth status
  berth status -o wide      every finding, not only the first five of each section
  berth status -o json")]
pub(crate) struct Status {}

// === impl Status ===

impl Status {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let facts = Box::pin(facts::gather(context)).await?;
        let report = judge::report(&facts, context.now_unix_ms());
        let troubled = || {
            let sections = report.sections.iter().filter(|section| section.status != Level::Ok);
            sections.map(|section| section.name.to_owned()).collect()
        };
        let exit = if report.healthy { Exit::Success } else { Exit::Rejected };
        match context.output.document(&report, troubled, || render(&report, &context.output)) {
            // A closed pipe, as in `berth status | head -1`, must not turn an outage into exit code 0.
            Err(failure) if !failure.silent => Err(failure),
            _ => Ok(exit),
        }
    }
}

/// Returns a line for each service that lacks tasks or could not be read, and whether a task that has not failed before is
/// starting.
pub(super) async fn unready_services(context: &Context) -> Result<(Vec<String>, bool), Failure> {
    let mut services = Box::pin(facts::gather(context)).await?.services;
    services.items.retain(|service| service.running < service.desired);
    let line = |service: &facts::ServiceCounts| {
        let cause = service.last_failure.as_ref().or(service.outage.as_ref()).map_or("", String::as_str);
        terminal::one_line(
            format!("{}: {} of {} running. {cause}", service.name, service.running, service.desired)
                .trim_end(),
        )
        .to_string()
    };
    let is_starting =
        services.items.iter().any(|service| service.pending > 0 && service.last_failure.is_none());
    Ok((services.items.iter().map(line).chain(services.errors).collect(), is_starting))
}

fn render(report: &Report, output: &Output) -> String {
    let most = if output.render_options().wide { usize::MAX } else { FINDINGS_SHOWN };
    let mut text = String::new();
    for section in &report.sections {
        let (word, style) = match section.status {
            Level::Ok => ("ok", TextStyle::Green),
            Level::Unknown => ("unknown", TextStyle::Dim),
            Level::Warning => ("warning", TextStyle::Bold),
            Level::Failed => ("failed", TextStyle::Red),
        };
        let status = output.styled(style, &format!("{word:7}"));
        text += &format!("{:12}  {status}  {}\n", section.name, section.summary);
        for finding in section.findings.iter().take(most) {
            text += &format!("  {}\n", terminal::one_line(&finding.message));
        }
        if section.findings.len() > most {
            text += &format!("  and {} more; `-o wide` lists them\n", section.findings.len() - most);
        }
    }
    text
}
