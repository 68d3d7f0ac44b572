//! Each test shows a whole plan: the differences from what runs, and then the steps.

use self::project::{cluster, files};
use super::*;
use crate::Revision;

mod project;

#[track_caller]
fn check(desired: &Desired, observed: &Observed, progress: Option<&Progress>, expected: &str) {
    let plan = of(desired, observed, progress).unwrap();
    let differences = plan.changes.differences.iter().map(|line| format!("# {line}"));
    let steps = plan.steps.iter().map(|(phase, step)| format!("{:<8}{step}", phase.name().to_lowercase()));
    let shown = Vec::from_iter(differences.chain(steps)).join("\n");
    let expected = Vec::from_iter(expected.trim().lines().map(str::trim)).join("\n");
    assert!(shown == expected, "the plan is:\n{shown}");
}

#[track_caller]
fn check_change(before: &str, after: &str, expected: &str) {
    let after = files(after);
    check(&after, &cluster(&files(before), &after), None, expected);
}

fn progress(due: &[&str], deployed: &[&str]) -> Progress {
    let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    Progress { due: names(due), deployed: names(deployed), ..Default::default() }
}

const SHOP: &str = "
    celery  app:1
    db      db:1  volume=data
    migrate app:1 job after=db
    web     app:1 completed=migrate domain=shop.test";

#[test]
fn unchanged_files_need_no_step() {
    check_change(SHOP, SHOP, "");
}

#[test]
fn one_changed_service_is_deployed_at_once_and_no_value_is_shown() {
    check_change(
        "web app:1 variable=hunter1",
        "web app:1 variable=hunter2",
        "# web: variable KEY changed
        prepare register task definition web
        switch  deploy web",
    );
}

#[test]
fn only_what_a_migration_depends_on_changes_before_it() {
    check_change(
        SHOP,
        &SHOP.replace(":1", ":2"),
        "# celery: image app:1 -> app:2
        # db: image db:1 -> db:2
        # migrate: image app:1 -> app:2
        # web: image app:1 -> app:2
        prepare register task definition celery
        prepare register task definition db
        prepare register task definition migrate
        prepare register task definition web
        prepare check the images and secrets of celery, db, migrate, web
        prepare find the volumes of db
        migrate deploy db
        migrate wait for db to become healthy
        migrate deploy migrate
        migrate wait for migrate to complete
        switch  deploy celery
        switch  deploy web",
    );
}

#[test]
fn a_release_command_is_a_migration_and_other_secrets_change_after_it() {
    check_change(
        "celery app:1 secret=a \n web app:1 command secret=a",
        "celery app:2 secret=b \n web app:2 command secret=b",
        "# celery: image app:1 -> app:2
        # web: image app:1 -> app:2
        # secret celery changed
        # secret web changed
        prepare register task definition celery
        prepare register task definition web
        prepare check the images and secrets of celery, web
        migrate update secret web
        migrate deploy web
        migrate wait for the release command of web
        switch  update secret celery
        switch  deploy celery",
    );
}

#[test]
fn new_services_come_first_and_nothing_is_removed_before_the_new_versions_serve() {
    check_change(
        "old app:1 \n web app:1 port=8000 domain=shop.test",
        "web app:1 port=8001 \n worker app:1",
        "# web: port 8001 added
        # web: port 8000 removed
        # web: domain shop.test removed
        # worker: added
        # old: removed
        prepare register task definition worker
        prepare check the images and secrets of web, worker
        add     deploy worker
        switch  deploy web
        remove  wait for web to become stable
        remove  wait for worker to become stable
        remove  remove shop.test from web
        remove  close port 8000 of web
        remove  delete old",
    );
}

#[test]
fn a_domain_moves_once_its_new_service_serves() {
    check_change(
        "web app:1 domain=shop.test",
        "web app:1 \n front app:1 domain=shop.test",
        "# web: domain shop.test removed
        # front: added
        prepare register task definition front
        prepare check the images and secrets of web, front
        add     deploy front
        add     wait for front to become stable
        add     move shop.test from web to front
        switch  deploy web",
    );
}

#[test]
fn a_port_and_a_volume_are_freed_just_before_their_successor() {
    check_change(
        "db db:1 volume=data \n web app:1 port=8000",
        "pg db:1 volume=data \n front app:1 port=8000 after=pg",
        "# pg: added
        # front: added
        # db: removed
        # web: removed
        prepare register task definition pg
        prepare register task definition front
        prepare check the images and secrets of pg, front
        prepare find the volumes of pg
        add     delete db
        add     wait for db to stop
        add     deploy pg
        add     wait for pg to become healthy
        add     close port 8000 of web
        add     deploy front
        remove  wait for pg to become stable
        remove  wait for front to become stable
        remove  delete web",
    );
}

#[test]
fn a_leaving_service_goes_at_once_if_a_new_task_needs_its_room() {
    let after = files("front app:1");
    let mut observed = cluster(&files("front app:1 \n web app:1"), &after);
    observed.facts.get_mut("front").unwrap().lacks_room = true;
    let expected = "# web: removed \n switch  delete web";
    check(&after, &observed, Some(&progress(&["front", "web"], &["front"])), expected);
}

#[test]
fn after_an_election_only_the_remaining_steps_of_the_first_plan_are_left() {
    let after = files("celery app:2 \n db db:1 \n web app:2 command");
    let observed = cluster(&files("celery app:1 \n db hotfix \n web app:2 command"), &after);
    check(
        &after,
        &observed,
        Some(&progress(&["celery", "web"], &["web"])),
        "# celery: image app:1 -> app:2
        # db: image hotfix -> db:1
        prepare register task definition celery
        prepare register task definition db
        migrate wait for the release command of web
        switch  deploy celery",
    );
}

#[test]
fn an_unchanged_migration_runs_again_after_a_restore() {
    let shop = files(SHOP);
    let mut observed = cluster(&shop, &shop);
    observed.facts.values_mut().for_each(|facts| facts.is_restored_since_migration = true);
    check(
        &shop,
        &observed,
        None,
        "# migrate: migrates again, because the project's data has been replaced
        migrate wait for db to become healthy
        migrate deploy migrate with new tasks
        migrate wait for migrate to complete",
    );
}

#[test]
fn a_rollback_registers_nothing_runs_no_command_and_returns_to_the_digest_that_ran() {
    let mut back = Desired { is_rollback: true, ..files("db db:1 \n web app:stable command") };
    let mut observed = cluster(&files("cache cache:1 \n db db:1 \n web app:stable command"), &back);
    let digests = |digest: &str| [("main".to_owned(), format!("sha256:{digest}"))].into();
    for (name, then, now) in [("db", "aa", "aa"), ("web", "bb", "cc")] {
        back.revisions.insert(
            name.to_owned(),
            Revision { task_definition: format!("{name}:1"), images: digests(then) },
        );
        observed.facts.get_mut(name).unwrap().images = digests(now);
    }
    check(
        &back,
        &observed,
        None,
        "# web: digest of main cc -> bb
        # cache: removed
        prepare check the images and secrets of web
        switch  deploy web with its earlier image
        remove  wait for web to become stable
        remove  delete cache",
    );
}
