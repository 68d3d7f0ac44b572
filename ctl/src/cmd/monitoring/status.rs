//! `berth status`: shows the controllers' list of conditions on one screen, with an exit code for monitoring.

use berth_proto::admin::v1::{Condition, ListConditionsRequest, ListConditionsResponse, StatusSection};
use clap::Args;
use serde::Serialize;

use crate::context::Context;
use crate::failure::{Exit, Failure};
use crate::json::to_value;
use crate::output::{Output, TextStyle};
use crate::terminal::one_line;
use crate::time::{age, span_ms, unix_ms};

mod silence;

/// The number of findings that a section shows, unless `-o wide` is given. It keeps a large outage on one screen.
const FINDINGS_SHOWN: usize = 5;

/// The sections that every report has.
const SECTIONS: [&str; 7] =
    ["controllers", "hosts", "services", "disks", "certificates", "versions", "backups"];

/// Show the health of controllers, hosts, services, disks, certificates and backups
#[derive(Debug, Args)]
#[command(after_help = "\
Covers all clusters and regions, as far as the key may describe them. Exits with 1 if something has failed or could not be read,
and with 3 if no controller is reachable. Warnings exit with 0. See docs/operate/status.md.

Examples:
  berth status
  berth status -o wide      every finding, not only the first five of each section
  berth status -o json")]
pub(crate) struct Status {}

#[derive(Serialize)]
struct Report<'a> {
    healthy: bool,
    installation: &'a str,
    sections: Vec<Section<'a>>,
}

#[derive(Serialize)]
struct Section<'a> {
    name: &'a str,
    status: &'a str,
    summary: &'a str,
    findings: Vec<Finding<'a>>,
}

#[derive(Serialize)]
struct Finding<'a> {
    status: &'a str,
    message: &'a str,
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "as_in_api")]
    condition: Option<&'a Condition>,
}

// === impl Status ===

impl Status {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, Failure> {
        let listed = match context.connect()?.client.call(ListConditionsRequest {}).await {
            Err(failure) if failure.exit == Exit::Rejected => unread(&failure),
            Err(failure) if failure.exit == Exit::Unreachable => {
                return Err(silence::explain(failure, context).await);
            }
            listed => listed?,
        };
        let report = report(&listed);
        let troubled =
            || report.sections.iter().filter(|it| it.status != "ok").map(|it| it.name.to_owned()).collect();
        match context
            .output
            .document(&report, troubled, || render(&report, &context.output, context.now_unix_ms()))
        {
            // A closed pipe, as in `berth status | head -1`, must not turn an outage into exit code 0.
            Err(failure) if !failure.silent => Err(failure),
            _ => Ok(if listed.healthy { Exit::Success } else { Exit::Rejected }),
        }
    }
}

fn unread(failure: &Failure) -> ListConditionsResponse {
    let section = |name: &str| StatusSection {
        name: name.to_owned(),
        status: "unknown".to_owned(),
        summary: "could not be read".to_owned(),
        ..StatusSection::default()
    };
    let mut sections = SECTIONS.map(section);
    sections[0].unknown = [failure.message.clone()].into_iter().chain(failure.hint.clone()).collect();
    ListConditionsResponse { sections: sections.into(), ..ListConditionsResponse::default() }
}

fn report(listed: &ListConditionsResponse) -> Report<'_> {
    let sections = listed.sections.iter().map(|section| {
        let conditions = listed.conditions.iter().filter(|it| it.section == section.name);
        let mut findings = Vec::from_iter(conditions.map(|it| Finding {
            status: &it.severity,
            message: &it.cause,
            condition: Some(it),
        }));
        for (status, texts) in [("unknown", &section.unknown), ("ok", &section.notes)] {
            findings.extend(texts.iter().map(|message| Finding { status, message, condition: None }));
        }
        Section { name: &section.name, status: &section.status, summary: &section.summary, findings }
    });
    Report { healthy: listed.healthy, installation: &listed.installation, sections: sections.collect() }
}

fn as_in_api<S: serde::Serializer>(condition: &Option<&Condition>, serializer: S) -> Result<S::Ok, S::Error> {
    condition.map(to_value).serialize(serializer)
}

fn render(report: &Report<'_>, output: &Output, now_unix_ms: i64) -> String {
    let most = if output.render_options().wide { usize::MAX } else { FINDINGS_SHOWN };
    let mut text = String::new();
    for section in &report.sections {
        let style = match section.status {
            "ok" => TextStyle::Green,
            "warning" => TextStyle::Bold,
            "failed" => TextStyle::Red,
            _ => TextStyle::Dim,
        };
        let status = output.styled(style, &format!("{:7}", section.status));
        text += &format!("{:13} {status}  {}\n", section.name, section.summary);
        for finding in section.findings.iter().take(most) {
            text += &format!("  {}\n", one_line(finding.message));
            if let Some(condition) = finding.condition {
                text += &format!(
                    "    {}\n",
                    output.styled(TextStyle::Dim, &one_line(&advice(condition, now_unix_ms)))
                );
            }
        }
        if section.findings.len() > most {
            text += &format!("  and {} more; `-o wide` lists them\n", section.findings.len() - most);
        }
    }
    text
}

fn advice(condition: &Condition, now_unix_ms: i64) -> String {
    let (label, text) = if condition.caused_by.is_empty() {
        ("Cure:", &condition.cure)
    } else {
        ("Caused by", &condition.caused_by)
    };
    let silence = condition
        .silenced_until
        .as_ref()
        .map(|until| format!(", silenced for {}", span_ms(unix_ms(until) - now_unix_ms)));
    format!(
        "{label} {text} ({}, for {}{})",
        condition.id,
        age(condition.since.as_ref(), now_unix_ms),
        silence.unwrap_or_default()
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::{ColorChoice, Format};

    #[test]
    fn an_outage_of_a_thousand_hosts_fits_on_one_screen() {
        let lost = Condition {
            section: "hosts".into(),
            cause: "m1\nis lost".into(),
            cure: "start it".into(),
            ..Condition::default()
        };
        let listed =
            ListConditionsResponse { conditions: vec![lost; 1_000], ..unread(&Failure::rejected("denied")) };
        let text = render(&report(&listed), &Output::new(Format::Table, ColorChoice::Never, false), 0);
        assert!(
            text.lines().count() < 24 && text.contains("and 995 more") && text.contains("Cure: start it"),
            "{text}"
        );
    }
}
