//! Human-readable views of controllers, reconcilers and events.

use berth_process::version::with_commit;
use berth_proto::admin::v1::{Controller, Event, Reconciler};

use crate::names::short_id;
use crate::table::{Cell, Table, Tone, Visibility};
use crate::time::{age, span_ms, time_of_day};

/// A controller's clock is reported as wrong if it differs from cluster time by more than this.
const CLOCK_TOLERANCE_MS: i64 = 5_000;

/// Returns a table with one row for each controller.
pub(crate) fn controllers(controllers: &[Controller]) -> Table {
    let mut table = Table::new(&[
        ("CONTROLLER", Visibility::Always),
        ("ADDRESS", Visibility::Always),
        ("ROLE", Visibility::Always),
        ("REACHABLE", Visibility::Always),
        ("LOG INDEX", Visibility::IfRoom(1)),
        ("VERSION", Visibility::IfRoom(1)),
    ]);
    for controller in controllers {
        let role = match (controller.leader, controller.voter) {
            (true, _) => Cell::with_tone("leader", Tone::Good),
            (false, true) => Cell::from("follower"),
            (false, false) => Cell::with_tone("learner", Tone::Busy),
        };
        table.row([
            controller.controller_id.as_str().into(),
            controller.address.as_str().into(),
            role,
            Cell::status(if controller.reachable { "yes" } else { "no" }),
            controller.log_index.map(|index| index.to_string()).unwrap_or_default().into(),
            with_commit(&controller.version, &controller.commit).into(),
        ]);
    }
    if controllers.iter().any(|controller| !controller.copying.is_empty()) {
        table.add_column("DATA", |index| match controllers[index].copying.as_slice() {
            [] => Cell::from(""),
            stores => Cell::with_tone(format!("copying {}", stores.join(", ")), Tone::Busy),
        });
    }
    table
}

/// Returns a warning line for each controller whose clock is wrong, or whose state differs from the leader's.
pub(crate) fn controller_problems(controllers: &[Controller]) -> String {
    let mut text = String::new();
    for controller in controllers {
        let (id, offset_ms) = (&controller.controller_id, controller.clock_offset_ms());
        if offset_ms.saturating_abs() > CLOCK_TOLERANCE_MS {
            let (span, side) =
                (span_ms(offset_ms.saturating_abs()), if offset_ms > 0 { "ahead of" } else { "behind" });
            text += &format!(
                "The clock of {id} is {span} {side} cluster time. If the clock is right, run `berth controller reset-time`.\n"
            );
        }
        if controller.state_differs() {
            text += &format!("The state of {id} differs from the leader's.\n");
        }
    }
    text
}

/// Returns a table with one row for each reconciler.
pub(crate) fn reconcilers(reconcilers: &[Reconciler], now_unix_ms: i64) -> Table {
    let mut table = Table::new(&[
        ("NAME", Visibility::Always),
        ("LAST RUN", Visibility::Always),
        ("DURATION", Visibility::IfRoom(2)),
        ("RUNS", Visibility::IfRoom(3)),
        ("COMMANDS", Visibility::Always),
        ("RUNNING", Visibility::IfRoom(3)),
        ("QUEUED", Visibility::Always),
        ("LAST ERROR", Visibility::Always),
        ("NOT CONVERGING", Visibility::Always),
        ("LAST KEY", Visibility::IfRoom(4)),
        ("LAST REASON", Visibility::Wrapped(5)),
    ]);
    for reconciler in reconcilers {
        let restless = match reconciler.restless_keys.as_slice() {
            [] => Cell::from(""),
            keys => Cell::with_tone(keys.join(", "), Tone::Bad),
        };
        table.row([
            reconciler.name.as_str().into(),
            age(reconciler.last_run_at.as_ref(), now_unix_ms).into(),
            microseconds(reconciler.last_duration_us).into(),
            reconciler.rounds.to_string().into(),
            reconciler.commands.to_string().into(),
            reconciler.running.to_string().into(),
            reconciler.queued.to_string().into(),
            age(reconciler.last_error_at.as_ref(), now_unix_ms).into(),
            restless,
            reconciler.last_key.as_str().into(),
            reconciler.last_reason.as_str().into(),
        ]);
    }
    table
}

/// Returns one line for each resource that a reconciler has quarantined or is failing to reconcile. For a reconciler
/// that has recovered, returns a line with its last error.
pub(crate) fn failures(reconcilers: &[Reconciler]) -> String {
    let mut lines = String::new();
    for reconciler in reconcilers {
        let quarantined = reconciler.quarantined_keys.iter().map(|entry| ("Quarantined", entry));
        let mut entries: Vec<_> =
            quarantined.chain(reconciler.failing_keys.iter().map(|entry| ("Failing", entry))).collect();
        if entries.is_empty() && !reconciler.last_error.is_empty() {
            entries.push(("Last error", (&reconciler.last_error_key, &reconciler.last_error)));
        }
        for (label, (key, error)) in entries {
            // Escape the text: an error can quote the response of an outside server, which must not control the
            // terminal.
            lines += &format!("\n{label}: {} {}: {error:?}", reconciler.name, key.escape_debug());
        }
    }
    lines
}

fn microseconds(us: u64) -> String {
    match us {
        0..1_000 => format!("{us}µs"),
        1_000..1_000_000 => format!("{}.{}ms", us / 1_000, us % 1_000 / 100),
        _ => format!("{}.{}s", us / 1_000_000, us % 1_000_000 / 100_000),
    }
}

/// Returns the columns of an event: its time of day, its resource and its message.
pub(crate) fn event(event: &Event) -> (String, String, String) {
    let time = event.time.as_ref().map(time_of_day).unwrap_or_default();
    let name = match event.resource_kind.as_str() {
        "task" | "container-instance" => short_id(&event.resource_id),
        _ => crate::names::short(&event.resource_id),
    };
    (time, format!("{}/{name}", event.resource_kind), event.message.clone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::RenderOptions;

    #[test]
    fn failures_are_shown_with_their_keys_and_cannot_control_the_terminal() {
        let named = |name: &str| Reconciler { name: name.to_owned(), ..Reconciler::default() };
        let one = |key: &str, error: &str| [(key.to_owned(), error.to_owned())].into();
        let shown = failures(&[
            Reconciler { quarantined_keys: one("default/web", "overflow"), ..named("service") },
            Reconciler { failing_keys: one("a\x1b", "\x1b[2J"), last_error: "old".into(), ..named("hook") },
            Reconciler { last_error_key: "shop".into(), last_error: "no leader".into(), ..named("stack") },
            named("volume"),
        ]);
        let expected = r#"
Quarantined: service default/web: "overflow"
Failing: hook a\u{1b}: "\u{1b}[2J"
Last error: stack shop: "no leader""#;
        assert_eq!(shown, expected);
    }

    #[test]
    fn the_controller_table_shows_the_leader() {
        let controller = |id: &str, leader, reachable| Controller {
            controller_id: id.to_owned(),
            address: format!("{id}:7400"),
            voter: true,
            leader,
            log_index: leader.then_some(42),
            reachable,
            version: if reachable { "0.4.0" } else { "" }.to_owned(),
            ..Controller::default()
        };
        let expected = "\
CONTROLLER  ADDRESS  ROLE      REACHABLE  LOG INDEX  VERSION
a1          a1:7400  leader    yes        42         0.4.0
b2          b2:7400  follower  no         -          -
";
        let text = controllers(&[controller("a1", true, true), controller("b2", false, false)]);
        assert_eq!(text.render(RenderOptions::default()), expected);
        let new =
            Controller { copying: vec!["blobs".into(), "logs".into()], ..controller("c3", false, true) };
        assert!(controllers(&[new]).render(RenderOptions::default()).contains("copying blobs, logs"));
    }

    #[test]
    fn a_wrong_clock_and_a_different_state_are_pointed_out() {
        let problems = |clock_offset_ms, state_differs| {
            let controller_id = "a1".to_owned();
            controller_problems(&[Controller {
                controller_id,
                clock_offset_ms,
                state_differs,
                ..Controller::default()
            }])
        };
        assert_eq!(problems(Some(300), Some(false)) + &problems(None, None), "");
        assert!(problems(Some(-7_200_000), None).contains("behind cluster time"));
        assert_eq!(problems(None, Some(true)), "The state of a1 differs from the leader's.\n");
    }

    #[test]
    fn durations_have_a_fitting_unit() {
        assert_eq!([850, 1_250, 2_500_000].map(microseconds), ["850µs", "1.2ms", "2.5s"]);
    }
}
