//! A small installation in simulated time: three machines, a web service, a database, backups, a certificate and a chat.
//!
//! The validators and planners are the real ones. Agents, the backup store and the CA are simulated.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Duration;

use berth_planners::Policy;
use berth_planners::condition::{Check, plan};
use berth_proto::acm::v1::CertificateDetail;
use berth_proto::admin::v1::{Controller, ListConditionsResponse};
use berth_proto::agent::v1::HostSample;
use berth_proto::peer::v1::Inspection;
use berth_state::command::Command;
use berth_state::fixture::{self, Machine};
use berth_types::backup::{self, Point, Work};
use berth_types::core::id::{Ids, InstanceId};
use berth_types::core::time::Timestamp;
use berth_types::core::wire::Wire;
use berth_types::ecs::task::{
    ContainerObservation, ContainerStatus, DesiredStatus, Health, Task, TaskStatus,
};
use berth_types::events::inbox::EventPayload;
use berth_types::events::outbox::{Attempt, Origin};
use berth_types::events::{self, CONDITION_TYPE, NOTIFY_NAME};
use berth_types::{acm, ecs, retention, sns, volume};
use berth_validation::Admission;
use berth_validation::condition::{Observed, assess};
use serde_json::{Value as Json, json};

use crate::tests::json::message;
use crate::tests::world::{World, with};

pub(super) const MINUTE: Duration = Duration::from_secs(60);
pub(super) const HOUR: Duration = Duration::from_secs(3_600);
pub(super) const DAY: Duration = Duration::from_secs(86_400);

pub(super) struct Site {
    machine: Machine,
    requests: World,
    ids: Ids,
    pub(super) observed: Observed,
    /// The messages that no test has expected yet.
    pub(super) chat: Vec<String>,
    /// The family whose tasks exit with an error.
    pub(super) crashing: &'static str,
    /// Whether tasks report an image from no registry.
    pub(super) has_local_images: bool,
    pub(super) store_error: &'static str,
    pub(super) ca_error: &'static str,
}

impl Site {
    pub(super) fn new() -> Self {
        let (machine, requests, ids) = (Machine::new(), World::new(), Ids::from_seed(7));
        let observed = Observed {
            state_bytes: (1, 100),
            acme_directory: Some("https://ca.example".into()),
            ..Observed::default()
        };
        let mut site = Self {
            machine,
            requests,
            ids,
            observed,
            chat: Vec::new(),
            crashing: "",
            has_local_images: false,
            store_error: "",
            ca_error: "",
        };
        site.commit(Command::RaiseLevel(berth_state::level::SUPPORTED));
        site.state.grace = berth_types::access::grace::Grace::Ended;
        (1..=3).for_each(|number| site.add_machine(number));
        site.add_chat();
        let plan = json!({
            "url": "store", "sealed": [], "owner": 1, "enabled_at": site.now, "interval_seconds": 3_600,
            "verify_interval_seconds": 604_800, "keep_daily": 7, "keep_weekly": 4, "keep_monthly": 6,
        });
        site.commit(Command::Backup(Box::new(backup::Command::PutPlan(
            serde_json::from_value(plan).unwrap(),
        ))));
        site.issue(site.now);
        site.create("web", 2, json!({}));
        site.create("db", 1, json!({"mountPoints": [{"sourceVolume": "rows", "containerPath": "/rows"}]}));
        site.run(HOUR);
        assert_eq!(site.listed().conditions, []);
        site.expect(&[]);
        site
    }

    fn add_machine(&mut self, number: u128) {
        let mut host = fixture::instance(number, "a", 1_000, 1_000);
        host.spec = Wire::new(message(
            &json!({"ec2InstanceId": format!("m{number}"), "versionInfo": {"agentVersion": "1"}}),
        ));
        let apis = (17..=32).map(|minor| format!("com.amazonaws.ecs.capability.docker-remote-api.1.{minor}"));
        let own = [
            volume::CAPABILITY,
            "ecs.capability.docker-plugin.local",
            "com.amazonaws.ecs.capability.ecr-auth",
            ecs::task_definition::DOCKER_OPTIONS,
            ecs::task_definition::SECRET_FILES,
        ];
        apis.chain(own.map(str::to_owned)).for_each(|name| host.attributes.put(&name, None));
        self.observed.samples.insert(host.id, HostSample::default());
        self.register(host);
        self.observed.inspections.insert(number.to_string(), Inspection::default());
        self.observed.controllers.push(Controller {
            controller_id: number.to_string(),
            address: format!("m{number}:7400"),
            voter: true,
            leader: number == 1,
            reachable: true,
            clock_offset_ms: Some(0),
            state_differs: Some(false),
            version: "1".into(),
            ..Controller::default()
        });
    }

    /// Does what `berth notify add` does.
    fn add_chat(&mut self) {
        let topic = sns::topic_arn(self.state.scope(), NOTIFY_NAME);
        let pattern =
            json!({"source": ["aws.ecs"], "detail-type": ["none"], "detail": {"eventName": ["LOST"]}})
                .to_string();
        let rule = json!({"Name": NOTIFY_NAME, "EventPattern": pattern, "Description": "Managed by `berth notify`."});
        let mut admission = self.admission();
        self.commit(
            berth_validation::events::rule::put(&message(&rule), &self.state, &mut admission).unwrap().1,
        );
        let targets = json!({"Rule": NOTIFY_NAME, "Targets": [{"Id": "topic", "Arn": topic}]});
        self.commit(
            berth_validation::events::target::put(&message(&targets), &self.state, &mut admission).unwrap().1,
        );
        let subscription = sns::Subscription {
            arn: format!("{topic}:1"),
            protocol: sns::Protocol::Chat,
            endpoint: "https://chat.example".into(),
            sealed: Vec::new(),
            is_confirmed: true,
            attributes: Default::default(),
            generation: 1,
        };
        self.state.sns.subscriptions.insert(subscription.arn.clone(), Arc::new(subscription));
    }

    pub(super) fn admission(&mut self) -> Admission {
        Admission { now: self.now, ..self.requests.admission() }
    }

    pub(super) fn commit(&mut self, command: impl Into<Option<Command>>) {
        command.into().into_iter().for_each(|command| drop(self.apply(command).unwrap()));
    }

    /// Registers a revision as `berth apply` does. `container` changes its only container.
    pub(super) fn define(&mut self, family: &str, container: Json) {
        let volumes = Vec::from_iter(container.get("mountPoints").map(|mounts| {
            let name = &mounts[0]["sourceVolume"];
            let docker = json!({"scope": "shared", "autoprovision": true, "labels": {"berth.volume": name}});
            json!({"name": name, "dockerVolumeConfiguration": docker})
        }));
        let container = with(&json!({"name": "app", "image": "app", "memory": 50}), container);
        let request = json!({"family": family, "volumes": volumes, "containerDefinitions": [container], "tags": [{"key": retention::TAG, "value": "true"}]});
        let admission = self.admission();
        self.commit(
            berth_validation::ecs::task_definition::register(&message(&request), &self.state, &admission)
                .unwrap()
                .1,
        );
    }

    pub(super) fn create(&mut self, name: &str, count: u32, container: Json) {
        self.define(name, container);
        let (request, mut admission) =
            (json!({"serviceName": name, "taskDefinition": name, "desiredCount": count}), self.admission());
        self.commit(
            berth_validation::ecs::service::create(&message(&request), &self.state, &mut admission)
                .unwrap()
                .1,
        );
    }

    pub(super) fn deploy(&mut self, name: &str, container: Json) {
        self.define(name, container);
        self.update(name, json!({"taskDefinition": name}));
    }

    pub(super) fn update(&mut self, name: &str, changes: Json) {
        let (request, mut admission) = (with(&json!({"service": name}), changes), self.admission());
        self.commit(
            berth_validation::ecs::service::update(&message(&request), &self.state, &mut admission)
                .unwrap()
                .1,
        );
    }

    /// Creates or replaces the schedule `job`, which runs the first revision of that family.
    pub(super) fn schedule(&mut self, expression: &str, timezone: &str) {
        self.define("job", json!({}));
        let request = json!({"name": "job", "expression": expression, "timezone": timezone, "replace": true, "task": {"taskDefinition": "job:1"}});
        let mut admission = self.admission();
        self.commit(
            berth_validation::schedules::job::put(&message(&request), &self.state, &mut admission).unwrap().1,
        );
    }

    /// Stores a certificate for 90 days from `begin`.
    pub(super) fn issue(&mut self, begin: Timestamp) {
        let (not_before, not_after) = (Some(begin.to_message()), Some(begin.plus(90 * DAY).to_message()));
        let spec = Wire::new(CertificateDetail {
            domain_name: Some("shop.example".into()),
            not_before,
            not_after,
            ..Default::default()
        });
        let certificate = acm::Certificate {
            id: "1".into(),
            spec,
            body_pem: "issued".into(),
            imported_at: self.now,
            request: Some(acm::Request::default()),
            ..Default::default()
        };
        self.state.certificates.insert("1".into(), Arc::new(certificate));
    }

    pub(super) fn database_host(&self) -> u128 {
        (1..=3)
            .find(|number| self.state.volumes().any(|it| it.host == Some(InstanceId::new(*number))))
            .unwrap()
    }

    /// Connects or cuts off a machine, with its controller.
    pub(super) fn power(&mut self, number: u128, is_on: bool) {
        self.commit(Command::SetInstanceConnected { id: InstanceId::new(number), connected: is_on });
        self.observed.controllers[number as usize - 1].reachable = is_on;
    }

    /// Fills the first host's disk of 40 GiB.
    pub(super) fn fill(&mut self, percent: f64) {
        let disk_available_bytes = Some(((100.0 - percent) * 409.6) as u64 * (1 << 20));
        self.observed.samples.insert(
            InstanceId::new(1),
            HostSample { disk: percent, disk_available_bytes, ..HostSample::default() },
        );
    }

    pub(super) fn listed(&self) -> ListConditionsResponse {
        assess(&self.state, &self.observed, &|_, _| true, self.now).into_response(&self.state, self.now)
    }

    /// Asserts how the messages since the last call begin.
    #[track_caller]
    pub(super) fn expect(&mut self, beginnings: &[&str]) {
        let chat = std::mem::take(&mut self.chat);
        let is_same = chat.len() == beginnings.len()
            && chat.iter().zip(beginnings).all(|(text, start)| text.starts_with(start));
        assert!(
            is_same,
            "expected {beginnings:?} on day {}: {chat:#?}",
            self.now.since(fixture::START).as_secs() / 86_400
        );
    }

    /// Lets time pass, in steps that grow while nothing happens.
    pub(super) fn run(&mut self, duration: Duration) {
        const SHORTEST: Duration = Duration::from_secs(5);
        let (end, mut pause) = (self.now.plus(duration), SHORTEST);
        while self.now < end {
            let revision = self.revision;
            self.run_services();
            let is_busy = self.revision != revision;
            let wake = self.run_schedules();
            self.run_jobs();
            self.check(false);
            let is_calm =
                self.state.conditions.records.is_empty() && self.state.services().all(|it| it.steady);
            pause = if is_busy {
                SHORTEST
            } else if is_calm {
                HOUR
            } else {
                (pause * 3).min(HOUR)
            };
            self.now = self.now.plus(pause).min(end).min(wake.unwrap_or(end));
        }
    }

    /// Does what the leader's job does, and delivers the messages.
    pub(super) fn check(&mut self, was_interrupted: bool) {
        let found = assess(&self.state, &self.observed, &|_, _| true, self.now);
        found.conditions.iter().for_each(super::cures::assert_is_filled_in);
        self.commit(plan(
            &self.state,
            Check { conditions: &found.conditions, unknown: &found.unknown, was_interrupted },
            self.now,
        ));
        for entry in std::mem::take(&mut self.state.events.inbox).entries().values() {
            if let EventPayload::Notice { detail_type, detail, .. } = &entry.fact
                && detail_type == CONDITION_TYPE
            {
                self.chat.push(
                    serde_json::from_str::<Json>(detail).unwrap()["reason"].as_str().unwrap().to_owned(),
                );
            }
        }
    }

    fn run_services(&mut self) {
        let policy = Policy::default();
        for key in Vec::from_iter(self.state.services().map(|it| it.key.clone())) {
            let commands =
                crate::service::plan(&self.machine.state, &key, self.machine.now, &policy, &mut self.ids)
                    .commands;
            commands.into_iter().for_each(|command| drop(self.apply(command)));
            let live =
                self.state.tasks_of(&key).filter(|task| !task.is_stopped() && self.state.is_reachable(task));
            for task in Vec::from_iter(live.cloned()) {
                match (task.desired, task.is_running()) {
                    (DesiredStatus::Stopped, _) => self.report(&task, Some(0)),
                    (_, false) => self.report(&task, None),
                    _ if key.name.as_str() == self.crashing => self.report(&task, Some(1)),
                    _ => {}
                }
            }
        }
        let outages = crate::service::outage::plan(&self.state, &Default::default(), self.now, &policy);
        outages.commands.into_iter().for_each(|command| self.commit(command));
    }

    /// Reports that a task runs, or has exited.
    fn report(&mut self, task: &Task, exit_code: Option<i32>) {
        let container = ContainerObservation {
            name: "app".to_owned(),
            runtime_id: String::new(),
            image_digest: if self.has_local_images { "" } else { "sha256:1" }.to_owned(),
            last_status: if exit_code.is_some() {
                ContainerStatus::Stopped
            } else {
                ContainerStatus::Running
            },
            exit_code,
            reason: String::new(),
            bindings: Vec::new(),
            health: Health::Unknown,
            last_log_lines: Vec::new(),
            evidence: None,
        };
        let now = self.now;
        self.observe(task.id, |observed| {
            observed.last_status =
                if exit_code.is_some() { TaskStatus::Stopped } else { TaskStatus::Running };
            (observed.started_at, observed.stopped_at) =
                (observed.started_at.or(Some(now)), exit_code.map(|_| now));
            observed.containers = vec![container];
        });
    }

    /// Fires the schedule, runs its task to the end, and returns when it fires next.
    fn run_schedules(&mut self) -> Option<Timestamp> {
        let key = berth_state::schedules::view::keys(&self.state).pop_first()?;
        loop {
            let plan = berth_planners::schedules::plan(&self.state, &key, self.now);
            if plan.commands.is_empty() {
                return plan.next_wake;
            }
            plan.commands.into_iter().for_each(|command| self.commit(command));
            for origin in Vec::from_iter(self.state.events.outbox.queues().keys().cloned()) {
                let (request, mut admission) =
                    (message(&json!({"taskDefinition": "job:1"})), self.admission());
                let start = crate::run_task::run(&request, &self.state, &mut admission).unwrap();
                self.commit(start.command);
                let task = self.state.task(start.tasks[0]).unwrap().clone();
                self.settle(&origin, Attempt::Delivered(vec![format!("task/default/{}", task.id)]));
                self.report(&task, Some((self.crashing == "job").into()));
            }
        }
    }

    /// Ends the oldest delivery of `origin`.
    pub(super) fn settle(&mut self, origin: &Origin, attempt: Attempt) {
        let (slot, delivery) = self.state.events.outbox.queues()[origin].pending.get_min().unwrap().clone();
        let result =
            events::AttemptResult { origin: origin.clone(), slot, token: delivery.token.clone(), attempt };
        self.commit(Command::from(events::Command::Settle(vec![result])));
    }

    fn run_jobs(&mut self) {
        let now = self.now;
        let due =
            berth_state::backup::view::entries(&self.state).filter(|entry| entry.is_due(Work::Backup, now));
        let reports = Vec::from_iter(due.map(|entry| {
            let is_cut_off = entry
                .volume
                .and_then(|(region, it)| region.instance(it.host?))
                .is_some_and(|host| !host.connected);
            let error = if is_cut_off { "its host is not connected" } else { self.store_error }.to_owned();
            let point = error.is_empty().then(|| Point { at: now, ..Point::default() });
            backup::Command::Report {
                subject: entry.subject,
                work: Work::Backup,
                url: "store".into(),
                served: entry.status.backup.requested,
                point,
                error,
            }
        }));
        reports.into_iter().for_each(|report| self.commit(Command::Backup(Box::new(report))));
        if self.state.certificates().any(|it| it.is_due(now)) {
            let failure = acm::Failure { reason: self.ca_error.to_owned(), retry_after: None };
            Arc::make_mut(self.state.certificates.get_mut("1").unwrap()).request.as_mut().unwrap().failure =
                Some(failure);
            if self.ca_error.is_empty() {
                self.issue(now);
            }
        }
    }
}

impl Deref for Site {
    type Target = Machine;

    fn deref(&self) -> &Machine {
        &self.machine
    }
}

impl DerefMut for Site {
    fn deref_mut(&mut self) -> &mut Machine {
        &mut self.machine
    }
}
