//! Tests of attribution, repeats, filters and limits.

use std::sync::Arc;

use berth_proto::guardduty::v1::{Condition, FindingCriteria};
use berth_types::guardduty::finding::Finding;
use berth_types::guardduty::limits::{FINDINGS, RETENTION, SIMILAR_FINDINGS};
use berth_types::guardduty::{Filter, criteria};

use super::*;

fn ids(machine: &Machine) -> Vec<String> {
    machine.state.guardduty.findings.keys().cloned().collect()
}

#[test]
fn a_finding_names_what_the_state_knows_even_of_a_stopped_task() {
    let mut machine = monitored();
    machine.end(TaskId::new(1));
    let (family, group, image) = ("forged".to_owned(), "forged".to_owned(), "forged".to_owned());
    let (principal, lineage) = ("user/ana".to_owned(), vec![process("/bin/sh")]);
    detect(&mut machine, Detection { family, group, image, principal, lineage, ..ran(1, "/tmp/x") });
    let finding = rendered(&machine).remove(0);
    assert_eq!(finding["title"], "Container app of service shop ran a program that is not in its image.");
    for part in ["/tmp/x", "/bin/sh", "web:1", "user/ana"] {
        assert!(finding["description"].as_str().unwrap().contains(part), "{finding}");
    }
    assert!(!finding.to_string().contains("forged"), "{finding}");
}

#[test]
fn a_host_cannot_report_on_the_tasks_of_another() {
    let (mut machine, other) = (monitored(), InstanceId::new(2));
    machine.register(fixture::instance(2, "a", 1, 1));
    let unknown = Detection { group: "service:shop".into(), ..ran(9, "/x") };
    machine.must_apply(batch(&machine, other, vec![ran(1, "/x"), unknown]).unwrap());
    let findings = rendered(&machine);
    assert!(findings.len() == 1 && !findings[0].to_string().contains("shop"), "{findings:?}");
    let feed_type = Detection { finding_type: "Trojan:Runtime/DropPoint".into(), ..ran(9, "/x") };
    assert_eq!(batch(&machine, other, vec![ran(1, "/x"), feed_type]), None);
}

#[test]
fn repeats_count_once_are_sent_together_and_expire() {
    let mut machine = monitored();
    detect(&mut machine, ran(1, "/x"));
    let first = ids(&machine);
    act(&mut machine, Action::SetArchived(first.clone(), true));
    let repeats = batch(&machine, HOST, vec![Detection { count: 9, ..ran(1, "/x") }]).unwrap();
    machine.must_apply(repeats.clone());
    machine.must_apply(repeats);
    assert_eq!(events_after(&mut machine, 899), ["1"]);
    assert_eq!(events_after(&mut machine, 1), ["10"]);
    assert!(events_after(&mut machine, RETENTION.as_secs() - 900).is_empty());
    assert!(ids(&machine) == first && rendered(&machine)[0]["service"]["archived"] == true);
    events_after(&mut machine, 1);
    assert!(ids(&machine).is_empty());
}

#[test]
fn a_filter_suppresses_only_the_occurrences_that_it_matches() {
    let mut machine = monitored();
    let condition = Condition { matches: vec!["*/make".into()], ..Default::default() };
    let criterion = [("service.runtimeDetails.process.lineage.executablePath".to_owned(), condition)].into();
    let criteria = Wire::new(FindingCriteria { criterion });
    act(
        &mut machine,
        Action::PutFilter(Filter { archives: true, criteria, version: 1, ..Filter::default() }),
    );
    for parent in ["/bin/make", "/bin/sh", "/bin/make"] {
        detect(&mut machine, Detection { lineage: vec![process(parent)], ..ran(1, "/x") });
    }
    let mut found: Vec<_> = machine.state.guardduty.findings().map(|it| (it.is_archived, it.count)).collect();
    found.sort_unstable();
    assert_eq!(found, [(false, 1), (true, 2)]);
    assert_eq!(events_after(&mut machine, 900), ["1"]);
}

#[test]
fn the_scripts_of_a_volume_are_one_finding_and_hide_no_program() {
    let mut machine = monitored();
    for number in 0..20 {
        let context =
            [("scriptPath".into(), format!("/data/{number}")), ("scriptVolume".into(), "/data".into())]
                .into();
        detect(&mut machine, Detection { context, ..ran(1, "/bin/sh") });
    }
    detect(&mut machine, ran(1, "/tmp/x"));
    let found = serde_json::to_string(&rendered(&machine)).unwrap();
    assert_eq!(ids(&machine).len(), 2);
    assert!(
        ["/data/19", "/tmp/x", r#""mountTarget":"/data""#].iter().all(|it| found.contains(it)),
        "{found}"
    );
}

#[test]
fn many_programs_share_one_finding_until_one_is_archived() {
    let mut machine = monitored();
    (0..100).for_each(|number| detect(&mut machine, ran(1, &format!("/{number}"))));
    assert_eq!(events_after(&mut machine, 0).len(), SIMILAR_FINDINGS + 1);
    assert_eq!(machine.state.guardduty.findings().map(|it| it.count).sum::<u64>(), 100);
    let all = ids(&machine);
    act(&mut machine, Action::SetArchived(all, true));
    detect(&mut machine, ran(1, "/later"));
    assert_eq!((events_after(&mut machine, 0).len(), ids(&machine).len()), (1, SIMILAR_FINDINGS + 1));
}

#[test]
fn in_a_full_table_a_workload_evicts_its_own_findings_and_floods_no_rule() {
    let mut machine = monitored();
    detect(&mut machine, Detection { declared: "It may.".into(), ..ran(1, "/x") });
    let low = Finding::clone(machine.state.guardduty.findings().next().unwrap());
    assert_eq!(low.severity, 2);
    for name in (2..FINDINGS).map(|number| number.to_string()) {
        let finding = Finding { id: name.clone(), service: Some(name.as_str().into()), ..low.clone() };
        machine.state.guardduty.findings.insert(name, Arc::new(finding));
    }
    let (others, noisy) = (ids(&machine), define(&mut machine, "noisy"));
    events_after(&mut machine, 0);
    for number in 2..8 {
        machine.start(vec![fixture::task(number, 1, &noisy, &format!("service:{number}"))]);
        detect(&mut machine, ran(number, &format!("/{number}")));
    }
    assert_eq!([0, 899, 1].map(|seconds| events_after(&mut machine, seconds).len()), [1, 0, 1]);
    detect(
        &mut machine,
        Detection { finding_type: "Execution:Runtime/ReverseShell".into(), ..ran(2, "/sh") },
    );
    detect(&mut machine, ran(2, "/noise"));
    assert_eq!(events_after(&mut machine, 0).len(), 1);
    assert!(machine.state.guardduty.findings().any(|it| it.severity == 8));
    assert_eq!(ids(&machine).len(), FINDINGS);
    assert!(others.iter().all(|id| machine.state.guardduty.finding(id).is_some()));
}

#[test]
fn the_largest_report_is_printable_and_fits_a_log_entry() {
    let mut machine = monitored();
    let text = || "\u{1b}[2J\n\u{202e}é".repeat(100);
    let it = DetectedProcess {
        name: text(),
        executable_sha256: text(),
        pwd: text(),
        euid: u32::MAX,
        ..process(&text())
    };
    let keys = ["scriptPath", "libraryPath", "socketPath", "mountSource", "mountTarget", "flags"];
    let detection = Detection {
        container: text(),
        runtime_id: text(),
        family: text(),
        group: text(),
        image: text(),
        principal: text(),
        session_id: text(),
        declared: text(),
        remote_address: text(),
        count: u64::MAX,
        first_seen_ms: i64::MIN,
        last_seen_ms: i64::MAX,
        context: keys.map(|key| (key.to_owned(), text())).into(),
        process: Some(it.clone()),
        target_process: Some(it.clone()),
        lineage: vec![it; 10],
        ..ran(9, "")
    };
    let command = batch(&machine, HOST, vec![detection; 64]).unwrap();
    // An entry has 256 KiB. The rest is for the longest names of a cluster, a service, a family and a host.
    let bytes = berth_types::core::messagepack::to_vec(&command).len();
    assert!(bytes < 210 << 10, "{bytes}");
    machine.must_apply(command);
    let finding = rendered(&machine).remove(0);
    assert!(
        ["\\u001b", "\\n", "\u{202e}", "flags"].iter().all(|it| !finding.to_string().contains(it)),
        "{finding}"
    );
    assert_eq!(finding["service"]["count"], i32::MAX);
    assert_eq!(finding["service"]["eventLastSeen"], finding["updatedAt"]);
}

#[test]
fn conditions_compare_text_numbers_and_times() {
    let finding = json!({"severity": 5, "updatedAt": "1970-01-01T00:00:02.000Z", "all": [{"a": "x"}, {"a": "y", "startedAt": 3}]});
    let equals = |text: &str| Condition { equals: vec![text.to_owned()], ..Default::default() };
    let differs = |text: &str| Condition { neq: vec![text.to_owned()], ..Default::default() };
    let range = |from, to| Condition { gte: Some(from), less_than: Some(to), ..Default::default() };
    let rows = [
        ("severity", equals("5.0"), true),
        ("severity", range(5, 6), true),
        ("severity", range(0, 5), false),
        ("updatedAt", range(2_000, 2_001), true),
        ("all.startedAt", range(3_000, 3_001), true),
        ("all.a", equals("y"), true),
        ("all.a", differs("y"), false),
        ("all.a", differs("z"), true),
        ("all.a", range(0, 1), false),
        ("all.misspelt", differs("y"), false),
    ];
    for (path, condition, expected) in rows {
        assert_eq!(criteria::holds(&condition, path, &finding), expected, "{path} {condition:?}");
    }
}
