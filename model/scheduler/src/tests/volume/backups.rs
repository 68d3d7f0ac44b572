//! Tests of the schedule of backups, of recoveries, and of live moves.

use berth_proto::backup::v1::{EnableBackupsRequest, StartRestoreJobRequest, Store};
use berth_types::backup::{self, Point, Subject, Work};
use berth_types::core::time::Timestamp;
use berth_validation::backup::{describe, recovery};

use super::*;

const MINUTE: Duration = Duration::from_secs(60);
const URL: &str = "/mnt/backups";

impl Cluster {
    /// Returns a cluster with backups, and a database with these container labels.
    fn backed_up(labels: Json, at_most_one: bool) -> Self {
        let mut cluster = Self::new();
        for id in cluster.machine.state.instances.clone().keys() {
            let instance = cluster.machine.state.instances.get_mut(id).unwrap();
            std::sync::Arc::make_mut(instance).attributes.put(volume::BACKUP_CAPABILITY, None);
        }
        let request = EnableBackupsRequest {
            store: Some(Store { url: URL.into(), ..Default::default() }),
            ..Default::default()
        };
        let plan = berth_validation::backup::enable(&request, &cluster.machine.state, 1, cluster.machine.now)
            .unwrap();
        cluster.machine.must_apply(backup::Command::PutPlan(plan).into());
        cluster.register(&labelled(labels)).unwrap();
        let request = json!({"serviceName": "db", "taskDefinition": "db", "desiredCount": 1});
        let mut request: berth_proto::ecs::v1::CreateServiceRequest = message(&request);
        request.deployment_configuration.get_or_insert_default().at_most_one = Some(at_most_one);
        cluster.call(berth_validation::ecs::service::create, request).unwrap();
        cluster.run();
        cluster
    }

    fn entry(&self) -> berth_state::backup::view::Entry<'_> {
        berth_state::backup::view::Entry::of_volume(&self.machine.state, &self.machine.state, self.volume())
    }

    fn report(&mut self, error: &str) {
        let point = error.is_empty().then(|| Point { at: self.machine.now, ..Point::default() });
        let (subject, url, error) = (self.entry().subject, URL.to_owned(), error.to_owned());
        self.machine.must_apply(
            backup::Command::Report { subject, work: Work::Backup, url, served: 0, point, error }.into(),
        );
    }

    fn minutes_until_due(&self, work: Work) -> Option<u32> {
        (0..20_000).find(|minutes| self.entry().is_due(work, self.machine.now.plus(MINUTE * *minutes)))
    }

    /// Lets time pass with a quorum, and returns whether a restore is in progress then.
    fn recovers_after(&mut self, time: Duration) -> bool {
        for second in 0..=time.as_secs() {
            self.uptime.observe(self.machine.now.plus(Duration::from_secs(second)));
        }
        self.wait(time);
        for command in recovery::plan(&self.machine.state, self.uptime, &mut self.ids) {
            self.machine.must_apply(command);
        }
        self.volume().active_operation().is_some()
    }

    fn restore(
        &mut self,
        request: &StartRestoreJobRequest,
        together: &[String],
    ) -> Result<Vec<String>, ApiError> {
        let view = (&*self.machine.state, self.machine.state.level());
        Ok(berth_validation::backup::restore(request, (&Point::default(), together), view, &mut self.ids)?.0)
    }

    fn announcements(&self, text: &str) -> usize {
        self.machine.state.history.iter().filter(|entry| entry.message.contains(text)).count()
    }
}

fn labelled(labels: Json) -> Json {
    let mut definition = definition("db", &[("rows", true)]);
    definition["containerDefinitions"][0]["dockerLabels"] = labels;
    definition
}

#[test]
fn a_new_volume_is_backed_up_on_its_schedule_and_trouble_is_announced_once() {
    let mut cluster = Cluster::backed_up(json!({"berth.backup.every.rows": "5m"}), false);
    assert_eq!(cluster.minutes_until_due(Work::Backup), Some(0));
    cluster.report("");
    assert!(
        berth_state::backup::view::entry(&cluster.machine.state, &Subject::Installation)
            .unwrap()
            .status
            .backup
            .is_pending()
    );
    assert_eq!(cluster.minutes_until_due(Work::Backup), Some(5));
    assert_eq!(cluster.minutes_until_due(Work::Verify), Some(7 * 24 * 60));
    for minutes in [1, 2, 4, 5] {
        cluster.report("the store is full");
        assert_eq!(cluster.minutes_until_due(Work::Backup), Some(minutes));
    }
    assert_eq!(cluster.announcements("failed: the store is full"), 1);
    for (minutes, announced) in [(14, 0), (2, 1), (60, 1)] {
        cluster.recovers_after(MINUTE * minutes);
        assert_eq!(cluster.announcements("is overdue"), announced);
    }
    cluster.report("");
    assert!(
        cluster.entry().is_due(Work::Backup, cluster.machine.now.minus(MINUTE * 30)),
        "the clock was wrong"
    );
}

#[test]
fn a_volume_opts_out_until_its_service_drops_the_label() {
    let mut cluster =
        Cluster::backed_up(json!({"berth.backup.every": "off", "berth.writers": "db,worker"}), false);
    cluster.create("worker", &[("rows", true)], json!({})).unwrap();
    cluster.run();
    assert_eq!(cluster.minutes_until_due(Work::Backup), None);
    cluster.deploy("db", &[("rows", true)]);
    cluster.run();
    assert_eq!(cluster.minutes_until_due(Work::Backup), Some(0));
    for labels in [
        json!({"berth.backup.every": "4m"}),
        json!({"berth.backup.every.other": "5m"}),
        json!({"berth.backup.recovery": "true"}),
        json!({"berth.backup.recover": "true", "berth.backup.command": "pg_dumpall"}),
    ] {
        assert!(cluster.register(&labelled(labels)).unwrap_err().message.contains("The label berth.backup."));
    }
}

#[test]
fn a_recovery_needs_a_request_a_backup_and_an_expired_lease() {
    let rows = [
        ("1s", true, true, None),
        ("false", true, true, Some("")),
        ("1s", false, true, Some("atMostOne")),
        ("1s", true, false, Some("no backup")),
    ];
    for (label, at_most_one, has_backup, obstacle) in rows {
        let mut cluster = Cluster::backed_up(json!({"berth.backup.recover": label}), at_most_one);
        cluster.report(if has_backup { "" } else { "failed" });
        let status = describe::status(&cluster.machine.state, &cluster.entry(), cluster.machine.now);
        assert!(
            status.recovery_error.contains(obstacle.unwrap_or_default()),
            "it is shown before the host is lost"
        );
        let old = cluster.only("db").instance;
        cluster.connect(old, false);
        assert!(!cluster.recovers_after(lease::FENCED_AFTER - Duration::from_secs(2)));
        assert_eq!(cluster.recovers_after(MINUTE), obstacle.is_none(), "{obstacle:?}");
        cluster.run();
        assert!(
            cluster.live("db").iter().all(|task| task.instance == old),
            "nothing starts without the data"
        );
        steps_of_a_move().into_iter().for_each(|step| _ = cluster.advance(step));
        cluster.run();
        assert_eq!(cluster.live("db").iter().any(|task| task.instance != old), obstacle.is_none());
    }
}

#[test]
fn time_without_a_quorum_does_not_count_towards_a_recovery() {
    let mut cluster = Cluster::backed_up(json!({"berth.backup.recover": "true"}), true);
    cluster.report("");
    cluster.connect(cluster.only("db").instance, false);
    assert!(!cluster.recovers_after(MINUTE));
    // All machines are off for a night.
    cluster.machine.now = cluster.machine.now.plus(MINUTE * 600);
    assert!(!cluster.recovers_after(MINUTE * 2 - Duration::from_secs(1)));
    assert!(cluster.recovers_after(Duration::from_secs(1)));
}

#[test]
fn after_a_rebuild_a_service_waits_for_its_data() {
    let mut cluster = Cluster::backed_up(json!({}), false);
    cluster.report("");
    cluster.start_move().unwrap();
    let (state, mut new) = (cluster.machine.state.clone(), fixture::instance(9, "a", 1000, 1000));
    for command in recovery::rebuild(&state, state.backup_plan().unwrap().clone()) {
        cluster.machine.must_apply(command);
    }
    new.attributes = state.instances().next().unwrap().attributes.clone();
    cluster.machine.register(new);
    cluster.run();
    assert!(cluster.live("db").is_empty() && cluster.minutes_until_due(Work::Backup).is_none());
    assert!(cluster.recovers_after(MINUTE));
    assert!(cluster.advance(Step::Fail("the store is down".into())));
    assert!(!cluster.recovers_after(MINUTE / 2) && cluster.live("db").is_empty());
    assert!(
        cluster.recovers_after(MINUTE) && steps_of_a_move().into_iter().all(|step| cluster.advance(step))
    );
    cluster.run();
    assert!(cluster.only("db").scheduling.volumes[0].must_exist && !cluster.entry().awaits_restore());
}

#[test]
fn a_move_stops_the_task_only_for_the_last_changes() {
    let mut cluster = Cluster::backed_up(json!({}), false);
    let task = cluster.only("db");
    cluster.start_move().unwrap();
    cluster.run();
    assert!(cluster.only("db").id == task.id && !cluster.advance(Step::Copy));
    assert!(cluster.advance(Step::Stop));
    cluster.run();
    assert!(cluster.live("db").is_empty() && steps_of_a_move().into_iter().all(|step| cluster.advance(step)));
}

#[test]
fn the_backup_of_one_volume_replaces_another_only_on_request() {
    let mut cluster = Cluster::backed_up(json!({}), false);
    for (target, overwrite, is_accepted) in
        [("rows", false, false), ("rows", true, true), ("new", false, true), ("../x", true, false)]
    {
        let request = StartRestoreJobRequest {
            volume: "cache".into(),
            target_volume: target.into(),
            overwrite,
            ..Default::default()
        };
        assert_eq!(cluster.restore(&request, &[]).is_ok(), is_accepted, "{target}");
    }
}

#[test]
fn volumes_that_were_saved_together_are_restored_together_unless_one_is_gone() {
    let mut cluster = Cluster::backed_up(json!({}), false);
    cluster.deploy("db", &[("rows", true), ("log", true)]);
    cluster.run();
    for (together, target, expected) in [(true, "", "rows log"), (false, "", "rows"), (true, "copy", "copy")]
    {
        let request = StartRestoreJobRequest {
            volume: "rows".into(),
            target_volume: target.into(),
            together,
            ..Default::default()
        };
        let saved = ["deleted", "log", "rows"].map(str::to_owned);
        assert_eq!(cluster.restore(&request, &saved).unwrap().join(" "), expected);
    }
}

#[test]
fn a_history_ends_where_its_installation_was_rebuilt() {
    let cluster = Cluster::backed_up(json!({}), false);
    let first = cluster.machine.state.backup_history();
    let at = Timestamp::from_unix_ms;
    let third = first.clone().descendant(2, at(10)).descendant(3, at(20));
    for (owner, at_ms, in_first, in_third) in [
        (None, 10, true, true),
        (None, 11, true, false),
        (Some(1), 10, true, true),
        (Some(1), 11, true, false),
        (Some(2), 20, false, true),
        (Some(2), 21, false, false),
        (Some(3), 99, false, true),
        (Some(4), 5, false, false),
    ] {
        let found = [&first, &third].map(|history| history.has(owner, at(at_ms)));
        assert_eq!(found, [in_first, in_third], "{owner:?} {at_ms}");
    }
}

#[test]
fn a_drill_stays_one_until_it_takes_over() {
    let mut cluster = Cluster::backed_up(json!({}), false);
    let ancestors = vec![backup::Ancestor { owner: 1, until: cluster.machine.now }];
    let plan = backup::Plan { owner: 2, ancestors, ..cluster.machine.state.backup_plan().unwrap().clone() };
    cluster.machine.must_apply(
        backup::Command::Rebuild(backup::Plan { is_drill: true, enabled_at: None, ..plan }).into(),
    );
    for take_over in [false, true] {
        let request = EnableBackupsRequest { take_over, ..Default::default() };
        let plan = berth_validation::backup::enable(&request, &cluster.machine.state, 3, cluster.machine.now)
            .unwrap();
        assert_eq!((plan.is_drill, plan.owner, plan.ancestors.len()), (!take_over, 2, 1));
    }
}

#[test]
fn a_rebuild_awaits_no_unused_volume_without_a_backup() {
    let mut cluster = Cluster::backed_up(json!({}), false);
    cluster.start_move().unwrap();
    assert!(cluster.advance(Step::Keep("replaced".into())));
    for is_used in [true, false] {
        let mut state = cluster.machine.state.clone();
        for command in recovery::rebuild(&state, state.backup_plan().unwrap().clone()) {
            let envelope =
                berth_state::command::Envelope { command, issued_at: cluster.machine.now, traceparent: None };
            state.apply(state.revision() + 1, &envelope).reply.unwrap();
        }
        let later = cluster.machine.now.plus(MINUTE * 600);
        let all = describe::response(&state, berth_state::backup::view::entries(&state), later).backups;
        let [_installation, rows] = &all[..] else { panic!("{all:?}") };
        assert_eq!((rows.awaits_restore, rows.status == "OVERDUE"), (is_used, is_used));
        assert!(rows.recovery_error.contains("has no backup"));
        cluster.deploy("db", &[]);
    }
}

#[test]
fn a_volume_that_starts_empty_again_begins_a_new_history() {
    let mut cluster = Cluster::with_database();
    let (host, created_at) = (cluster.only("db").instance, cluster.volume().created_at);
    cluster.connect(host, false);
    cluster.release(Some(host)).unwrap();
    assert_eq!(cluster.volume().created_at, created_at);
    cluster.release(None).unwrap();
    assert!(cluster.volume().created_at > created_at);
}

#[test]
fn a_recovery_waits_for_a_host_that_has_announced_its_shutdown() {
    let mut cluster = Cluster::backed_up(json!({"berth.backup.recover": "true"}), true);
    cluster.report("");
    let host = cluster.only("db").instance;
    let report = berth_proto::agent::v1::BootReport { is_shutting_down: true, ..Default::default() };
    let command = berth_state::reboot::view::record(
        cluster.machine.state.instance(host).unwrap(),
        &report,
        berth_state::level::SUPPORTED,
    );
    cluster.machine.must_apply(command.unwrap());
    cluster.connect(host, false);
    assert!(!cluster.recovers_after(MINUTE * 14));
    assert!(cluster.recovers_after(MINUTE * 2));
}
