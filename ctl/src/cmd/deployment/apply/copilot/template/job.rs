//! The schedule of a Copilot job. It is not part of the stack, because only Berth's own API supports a timeout and
//! retries.

use serde_json::json;

use super::node::Node;
use super::{TemplateBuilder, reference};
use crate::cmd::deployment::apply::compose::load::duration;

/// Copilot's limit on the retries of a job.
const MAX_RETRIES: i32 = 10;

/// When and how a job runs. Its task definition and security groups are outputs of its stack.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Job {
    /// The schedule expression, or `None` for a job that is only run manually.
    pub(crate) expression: Option<String>,
    pub(crate) timeout_s: i32,
    pub(crate) retries: i32,
    pub(crate) subnets: Vec<String>,
}

pub(super) fn add(manifest: &Node<'_>, template_builder: &mut TemplateBuilder<'_>) {
    let (subnets, groups) = template_builder.network(manifest);
    let schedule = manifest.get("on").get("schedule");
    let expected = "five cron fields, @hourly, @daily, @weekly, @monthly, @yearly, @every with whole minutes, cron(…), rate(…) or none";
    let expression = (!schedule.required_text().eq_ignore_ascii_case("none"))
        .then(|| schedule.parse(expected, expression))
        .flatten();
    let timeout = manifest.get("timeout").parse("whole seconds, such as 90s or 1h", |text| {
        let timeout =
            duration(text).ok().filter(|timeout| timeout.subsec_nanos() == 0 && !timeout.is_zero())?;
        i32::try_from(timeout.as_secs()).ok()
    });
    let retries = manifest.get("retries").parse(&format!("between 0 and {MAX_RETRIES}"), |text| {
        text.parse().ok().filter(|retries| (0..=MAX_RETRIES).contains(retries))
    });
    template_builder.workload.job =
        Some(Job { expression, timeout_s: timeout.unwrap_or(0), retries: retries.unwrap_or(0), subnets });
    template_builder.output("TaskDefinition", reference("TaskDefinition"));
    template_builder.output("SecurityGroups", json!({"Fn::Join": [",", groups]}));
}

/// Converts a Copilot schedule to EventBridge's syntax. The controller validates the field values.
pub(super) fn expression(schedule: &str) -> Option<String> {
    if let Some(period) = schedule.strip_prefix("@every ") {
        let period =
            duration(period.trim()).ok().filter(|period| period.as_nanos().is_multiple_of(60_000_000_000))?;
        return match period.as_secs() / 60 {
            0 => None,
            1 => Some("rate(1 minute)".to_owned()),
            minutes => Some(format!("rate({minutes} minutes)")),
        };
    }
    let fields = match schedule {
        _ if schedule.starts_with("cron(") || schedule.starts_with("rate(") => {
            return Some(schedule.to_owned());
        }
        "@hourly" => "0 * * * *",
        "@daily" | "@midnight" => "0 0 * * *",
        "@weekly" => "0 0 * * 0",
        "@monthly" => "0 0 1 * *",
        "@yearly" | "@annually" => "0 0 1 1 *",
        fields => fields,
    };
    let [minute, hour, day, month, weekday] = fields.split_whitespace().collect::<Vec<_>>()[..] else {
        return None;
    };
    let is_any = |field: &str| field == "*" || field == "?";
    let (day, weekday) = match (is_any(day), is_any(weekday)) {
        (true, true) => ("*", "?".to_owned()),
        (false, true) => (day, "?".to_owned()),
        (true, false) => ("?", weekday.split(',').map(one_based_weekdays).collect::<Vec<_>>().join(",")),
        (false, false) => return None,
    };
    Some(format!("cron({minute} {hour} {day} {month} {weekday} *)"))
}

/// Converts cron weekdays, which count from 0, to EventBridge's, which count from 1. A `/step` suffix is unchanged.
fn one_based_weekdays(part: &str) -> String {
    let (days, step) = part.split_at(part.find('/').unwrap_or(part.len()));
    let next =
        |day: &str| day.parse::<u8>().map_or_else(|_| day.to_owned(), |day| (u16::from(day) + 1).to_string());
    days.split('-').map(next).collect::<Vec<_>>().join("-") + step
}
