//! Properties that the model's parsers must satisfy for arbitrary input. Called by the fuzz targets in `tests/fuzz/`, and by
//! tests.

use std::time::Duration;

use berth_state::command::Envelope;
use berth_types::cloudwatch::mute::parse_duration;
use berth_types::cloudwatch::rule::Rule;
use berth_types::cloudwatch::search::Search;
use berth_types::core::arn::Scope;
use berth_types::core::schedule::Schedule;
use berth_types::core::time::Timestamp;
use berth_types::ecs::attribute::expression::Expression as Placement;
use berth_types::fuzz::policy;
use berth_types::logs::pattern::Pattern;

use crate::codedeploy::is_app_spec;

pub mod queries;

pub use queries::queries;

/// Feeds arbitrary text to each of the model's parsers, and checks that whatever parses can be used without a panic.
/// Returns how many parsers accepted the text.
pub fn text(text: &str) -> usize {
    let now = Timestamp::from_unix_ms(1_700_000_000_000);
    let schedule = Schedule::parse(text, "Europe/Berlin");
    if let Ok(schedule) = &schedule
        && let Some(next) = schedule.next(now, now)
    {
        assert!(next > now, "{text:?} comes again before it came");
        assert!(schedule.next(next, now).is_none_or(|later| later.since(next) > Duration::ZERO), "{text:?}");
    }
    if let Ok(schedule) = Schedule::parse_mute(text, "") {
        schedule.next(now, now);
    }
    assert!(parse_duration(text).is_none_or(|length| length > Duration::ZERO), "{text:?}");
    let rule = Rule::parse(text, &Scope::default());
    if let Ok(rule) = &rule {
        rule.evaluate(&|_| None);
        let named = |alarm: &str| text.contains(alarm) || text.contains('\\');
        assert!(rule.alarms().into_iter().all(named), "{text:?}");
    }
    let search = Search::parse(text);
    let placement = Placement::parse(text).inspect(|placement| assert_eq!(*placement, placement.clone()));
    // Nearly every text is a valid log filter pattern, so do not count this parser among those that accepted the text.
    if let Ok(pattern) = Pattern::parse(text) {
        assert_eq!(pattern.extract(text).is_some(), pattern.matches(text));
        let selector = text.rfind('$').and_then(|at| pattern.selector(text[at..].split(' ').next()?));
        drop(
            selector
                .zip(pattern.extract(r#"{"a": [{"b": 1}]}"#))
                .map(|(selector, fields)| fields.get(&selector)),
        );
        pattern.matches(r#"{"a": [{"b": 1}, "two words"]}"#);
    }
    berth_types::ecr::name::split_image(text);
    berth_types::ecr::manifest::Manifest::configuration(text.as_bytes());
    assert!(berth_types::ecr::platform::of_configuration(text.as_bytes()).len() <= 1);
    for (kind, _) in berth_types::route53::record::TYPES {
        assert!(
            berth_types::route53::record::encode_rdata(kind, text).is_none_or(|data| !data.is_empty()),
            "{text:?}"
        );
    }
    let read = [
        berth_types::ecr::manifest::Manifest::parse(text.as_bytes(), None).is_ok(),
        berth_types::ecr::lifecycle::Policy::parse(text).is_ok(),
        event_pattern(text),
        schedule.is_ok(),
        rule.is_ok(),
        search.is_ok(),
        queries(text),
        placement.is_ok(),
        policy(text),
        is_app_spec(text),
    ];
    read.into_iter().filter(|is| *is).count()
}

/// Feeds arbitrary text to the parsers of event patterns, input templates and JSON paths, and checks that the pattern
/// index agrees with direct matching. The event is the part of the text after the first newline, or the whole text if
/// it has no newline. Returns whether the text is a valid pattern.
pub fn event_pattern(text: &str) -> bool {
    use berth_types::events::input::{Input, PredefinedVariables};
    use berth_types::events::pattern::{Fields, Index, Pattern};
    let (text, event) = text.split_once('\n').unwrap_or((text, text));
    let paths = [("a".to_owned(), "$.*[*]".to_owned())].into();
    for input in [Input::Path(text.to_owned()), Input::Template { paths, template: text.to_owned() }] {
        drop((input.check(), input.render(event, PredefinedVariables::default())));
    }
    let Ok(pattern) = Pattern::parse(text) else { return false };
    let event = serde_json::from_str(event).unwrap_or_default();
    let (fields, _kinds) = (Fields::of(&event), pattern.kinds());
    let is_match = pattern.matches(&fields) == Some(true);
    let found = Index::new(vec![(String::new(), pattern)]).find(&fields);
    assert_eq!(found.matched.len(), usize::from(is_match), "{text:?}");
    true
}

/// Decodes arbitrary bytes as a Raft log entry, and checks that an entry that decodes survives another encode and
/// decode unchanged.
pub fn entry(bytes: &[u8]) {
    if let Ok(entry) = Envelope::decode(bytes) {
        let written = entry.encode();
        let again = Envelope::decode(&written).expect("the entry was just encoded");
        assert_eq!(again.encode(), written, "{entry:?}");
    }
}

#[cfg(test)]
mod tests {
    use berth_state::command::{Command, Envelope};
    use berth_state::fixture::{START, SeededRng, cluster};

    const TEXTS: [&str; 13] = [
        "{\"a.b\":[{\"wildcard\":\"x*y\"},{\"numeric\":[\">\",1]}],\"$or\":[{\"c\":[null]},{\"d\":[{\"anything-but\":\"<a>\"}]}]}\n{\"a\":[{\"b\":\"xzy\"}],\"d\":1}",
        "cron(50-10/5 22-3 ? NOV-FEB L *)",
        "not (attribute:rack =~ a.* or task:group in [a, 'b']) and runningTasksCount < 3",
        "e1 * 2;SORT(SLICE([m1, e2], 0, 2), AVG, DESC);FILL(RATE(m2), LINEAR)",
        r#"{"Resources":[{"web":{"Type":"AWS::ECS::Service","Properties":{"TaskDefinition":"web:2","LoadBalancerInfo":{"ContainerName":"web","ContainerPort":80}}}}],"Hooks":[{"AfterInstall":"https://a.example"}]}"#,
        "cron(0/15 8-18 ? * MON-FRI 2026-2030)",
        "cron(0 0 L 2 ? *)",
        "rate(5 minutes)",
        "at(2027-03-28T02:30:00)",
        "ALARM(\"a b\") AND NOT (OK(c) OR INSUFFICIENT_DATA(arn:aws:cloudwatch:us-east-1:000000000000:alarm:d))",
        "{AWS/ECS,ClusterName,\"Service Name\"} MetricName=(\"CPU\" OR Memory) NOT staging",
        "IF(m1 > 5 AND FILL(m2, 0) < 3, SUM([m1, m2]) / PERIOD(m1), -m1 ^ 2)",
        "SEARCH('{AWS/ECS} Errors', 'Sum', 300)",
    ];

    fn place(seeded_rng: &mut SeededRng, letters: &[char]) -> usize {
        usize::try_from(seeded_rng.below(letters.len() as u64)).expect("the index fits in a usize")
    }

    #[test]
    fn mutated_texts_are_parsed_or_rejected_without_a_panic() {
        let (mut read, mut all) = (0, 0);
        for (seed, whole) in (0..).zip(TEXTS) {
            assert!(super::text(whole) > 0, "{whole}");
            let mut dice = SeededRng::new(seed);
            for _ in 0..500 {
                let mut letters: Vec<char> = whole.chars().collect();
                for _ in 0..=dice.below(3) {
                    let (from, to) = (place(&mut dice, &letters), place(&mut dice, &letters));
                    match dice.below(3) {
                        0 => letters.swap(from, to),
                        1 if letters.len() > 1 => drop(letters.remove(from)),
                        _ => letters.insert(from, letters[to]),
                    }
                }
                read += usize::from(super::text(&letters.iter().collect::<String>()) > 0);
                all += 1;
            }
        }
        assert!(0 < read && read < all, "{read} of {all} could be read");
    }

    #[test]
    fn corrupted_log_entries_are_decoded_or_rejected_without_a_panic() {
        let whole =
            Envelope { command: Command::CreateCluster(cluster()), issued_at: START, traceparent: None };
        let whole = whole.encode();
        let mut dice = SeededRng::new(0);
        for at in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[at] ^= 1 << dice.below(8);
            super::entry(&damaged);
        }
    }

    /// Runs on the 2 MiB stack of a test thread, which is the same size as the stacks of the controller's threads.
    #[test]
    fn no_depth_or_length_overflows_the_stack() {
        // Each row is (prefix, part repeated before the middle, middle, part repeated after it, suffix).
        let shapes = [
            ("", "m1+", "m1", "", ""),
            ("", "1^", "1", "", ""),
            ("", "-", "m1", "", ""),
            ("", "1||1&&1<1+1*1^ABS(", "m1", ")", ""),
            ("", "[", "m1", "]", ""),
            ("", "AVG(FILL(m1,", "0", "))", ""),
            ("", "METRIC_COUNT(SLICE(m1,", "0", ",1))", ""),
            ("SEARCH('", "NOT a ", "b", "", "','Sum',60)"),
            ("", "TRUE AND ", "ALARM(a)", "", ""),
            ("", "NOT (FALSE OR ", "TRUE", ")", ""),
            ("", "!(", "task:group exists", ")", ""),
            ("", "task:group exists or ", "task:group exists", "", ""),
            ("task:group =~ ", "(", "a", ")", ""),
            ("task:group =~ a", "{2}", "", "", ""),
            ("task:group =~ a", "+", "", "", ""),
            ("%", "(", "a", ")*", "%"),
            ("{", "(", "$.a=1", ")", "}"),
            ("{$", "[*]", "=1", "", "}"),
            ("", r#"{"Statement":"#, "1", "}", ""),
            ("cron(", "1-0,", "1", "", " * * * ? *)"),
        ];
        for (prefix, before, middle, after, suffix) in shapes {
            for count in [15, 31, 60, 120, 245, 1_000, 2_700, 30_000] {
                super::text(&[prefix, &before.repeat(count), middle, &after.repeat(count), suffix].concat());
            }
        }
    }
}
