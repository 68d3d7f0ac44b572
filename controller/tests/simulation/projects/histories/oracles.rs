//! What must hold after each action of a history.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tonic::Status;

use super::{Action, History};
use crate::agent::has_command;
use crate::agent::registry::Running;
use crate::agent::version::Version;
use crate::api::items;
use crate::projects::files::Files;
use crate::world::until;

const SERVERS: [&str; 5] = ["db", "cache", "worker", "web", "front"];

/// What a project runs at one moment.
#[derive(Clone, Debug)]
pub(super) struct Seen {
    /// The tasks of each server that works, by its key.
    tasks: BTreeMap<&'static str, Vec<Running>>,
    /// The key of the service that has the domain.
    domain: Option<&'static str>,
    /// The group and task id of each job and release command that has ever started.
    migrations: Vec<String>,
    worker_has_volume: bool,
}

impl Seen {
    /// Returns the key of the site that serves.
    pub(super) fn site(&self) -> &'static str {
        if self.tasks.contains_key("web") { "web" } else { "front" }
    }

    /// Returns the revisions and digests of a server's tasks.
    fn versions(&self, key: &str) -> Vec<(&str, &str)> {
        let tasks = self.tasks.get(key).into_iter().flatten();
        tasks.map(|task| (task.task_definition.as_str(), task.digest.as_str())).collect()
    }

    fn images(&self, key: &str) -> Vec<&str> {
        self.tasks.get(key).into_iter().flatten().map(|task| task.image.as_str()).collect()
    }
}

impl History<'_> {
    pub(super) async fn see(&self) -> Seen {
        let works = |task: &Running| {
            [Version::Good, Version::StartsSlowly].iter().any(|good| task.image.starts_with(&good.image()))
        };
        let mut tasks = BTreeMap::new();
        for key in SERVERS {
            let running =
                Vec::from_iter(self.shop.agent.tasks_of(&self.files.name(key)).into_iter().filter(works));
            tasks.extend((!running.is_empty()).then_some((key, running)));
        }
        let listed = self.shop.call("admin.ListDomains", json!({})).await.unwrap();
        let domain = items(&listed["domains"]).iter().find(|domain| domain["name"] == self.files.domain());
        let mut starts = self.shop.agent.starts();
        starts.retain(|start| start.task.group.contains(&self.files.name("")));
        let is_job = |group: &str| group.ends_with("-migrate") || group.ends_with("-seed");
        let worker = tasks
            .get("worker")
            .and_then(|tasks| starts.iter().find(|start| start.task.task_id == tasks[0].id));
        Seen {
            worker_has_volume: worker
                .is_some_and(|start| !start.task.task_definition.as_ref().unwrap().volumes.is_empty()),
            domain: domain
                .and_then(|domain| SERVERS.into_iter().find(|key| domain["service"] == self.files.name(key))),
            migrations: starts
                .iter()
                .filter(|start| is_job(&start.task.group) || has_command(&start.task))
                .map(|start| format!("{} {}", start.task.group, start.task.task_id))
                .collect(),
            tasks,
        }
    }

    /// No needless wait: every deployment ends, and leaves one task for each server.
    pub(super) async fn until_steady(&self) {
        let names = SERVERS.map(|key| self.files.name(key));
        until("every deployment has ended", async || {
            let found = self.shop.api.call("ecs.DescribeServices", json!({"services": names})).await?;
            for service in items(&found["services"]).iter().filter(|service| service["status"] != "INACTIVE")
            {
                let tasks = self.shop.agent.tasks_of(service["service_name"].as_str().unwrap());
                let has_failed =
                    !service["diagnosis"]["outcome"].is_null() && items(&service["deployments"]).len() == 1;
                let is_steady = service["steady"] == true
                    && items(&service["deployments"]).len() == 1
                    && tasks.len() == 1;
                let is_over = service["status"] == "ACTIVE"
                    && (is_steady || (has_failed && service["diagnosis"]["outcome"] != "ROLLED_BACK"));
                anyhow::ensure!(is_over, "{}: {service}", self.story());
            }
            Ok(())
        })
        .await;
    }

    /// No false success: a release that has succeeded runs what it was given, and nothing that it has removed.
    pub(super) fn check_success(&self, files: &Files, only: Option<&str>, release: &Value, seen: &Seen) {
        let story = format!("{}: {release}\n{seen:#?}", self.story());
        assert_eq!(release["status"], "SUCCEEDED", "{story}");
        assert_eq!(seen.images("worker"), [&files.worker_image], "{story}");
        if only.is_none() {
            assert_eq!(seen.images(files.site), [&files.site_image], "{story}");
            assert_eq!(seen.tasks.len(), 3 + usize::from(files.has_cache), "{story}");
            assert_eq!(seen.domain, files.has_domain.then_some(files.site), "{story}");
        }
    }

    /// No harm: after a failed release, all that worked still works, and a broken step has changed nothing behind it.
    pub(super) fn check_failure(
        &self,
        action: Action,
        release: &Value,
        is_undone: bool,
        (before, after): (&Seen, &Seen),
    ) {
        let story = format!("{}: {release}\n{before:#?}\n{after:#?}", self.story());
        assert_eq!(release["status"], "FAILED", "a false success: {story}");
        let is_site_broken = action != Action::MistypedDatabase;
        for key in before.tasks.keys().filter(|key| is_site_broken || ["db", "worker"].contains(key)) {
            assert!(after.tasks.contains_key(key), "{key} no longer runs: {story}");
        }
        assert!(
            before.domain.is_none() || after.domain.is_some_and(|key| after.tasks.contains_key(key)),
            "the domain is lost: {story}"
        );
        assert_eq!(before.tasks["db"], after.tasks["db"], "the database was restarted: {story}");
        if matches!(action, Action::FailingJob | Action::FailingCommand | Action::MissingSecret) {
            assert_eq!(before.tasks, after.tasks, "an application has changed: {story}");
        }
        if is_undone {
            // A version that has started on a volume stays.
            for key in SERVERS.into_iter().filter(|key| *key != "worker" || !after.worker_has_volume) {
                assert_eq!(before.versions(key), after.versions(key), "{key} was not rolled back: {story}");
            }
            if before.versions("worker") != after.versions("worker") {
                self.count("a rollback that leaves a version on its volume");
            }
        }
    }

    /// No acknowledged change is lost to the rollback of another caller.
    pub(super) fn check_other_caller(&self, good: &Files, (before, after): (&Seen, &Seen)) {
        let story = format!("{}\n{before:#?}\n{after:#?}", self.story());
        assert_eq!(after.images("worker"), [&good.worker_image], "the other release was undone: {story}");
        for key in SERVERS.into_iter().filter(|key| *key != "worker") {
            assert_eq!(before.tasks.get(key), after.tasks.get(key), "{key} was restarted: {story}");
        }
    }

    /// A rollback leaves exactly what ran then, restarts only what differs, runs no job, and drops no volume.
    /// `number` is the release that was asked for, or 0. `result` has the newest release, and the notes of the response.
    pub(super) fn check_rollback(
        &self,
        number: u64,
        result: Result<(Value, String), Status>,
        (before, after): (&Seen, &Seen),
    ) {
        let story = format!("{}: {result:?}\n{before:#?}\n{after:#?}", self.story());
        assert_eq!(before.migrations, after.migrations, "a rollback has run a job: {story}");
        assert!(after.worker_has_volume || !before.worker_has_volume, "a volume was dropped: {story}");
        let (release, notes) = match result {
            Ok(accepted) => accepted,
            Err(refusal) => {
                let causes = ["has its data at", "no earlier good release"];
                assert!(causes.iter().any(|cause| refusal.message().contains(cause)), "{story}");
                assert_eq!(before.tasks, after.tasks, "a refused rollback has changed something: {story}");
                return self.count("a refused rollback");
            }
        };
        assert_eq!(release["status"], "SUCCEEDED", "{story}");
        // A rollback that has nothing to change adds no release, so the newest one may have another target.
        let target = Some(number).filter(|number| *number != 0).or_else(|| release["rollback_to"].as_u64());
        let Some(then) = target.and_then(|number| self.after.get(&number)) else { return };
        for key in SERVERS {
            if notes.contains(&format!("Service {} stays as it is", self.files.name(key))) {
                assert!(!then.tasks.contains_key(key), "{key} has worked then: {story}");
                self.count("a rollback that leaves out a failed version");
                continue;
            }
            assert_eq!(after.versions(key), then.versions(key), "{key} is not what ran: {story}\n{then:#?}");
            if before.versions(key) == then.versions(key) {
                assert_eq!(before.tasks.get(key), after.tasks.get(key), "{key} was restarted: {story}");
            }
        }
        assert_eq!(after.domain, then.domain, "{story}");
        self.count("a checked rollback");
    }

    pub(super) fn check_no_job_was_stopped(&self) {
        let group = format!("service:{}", self.files.name("migrate"));
        assert!(
            !self.shop.agent.has_interrupted(&group),
            "a migration was stopped halfway: {}",
            self.story()
        );
    }
}
