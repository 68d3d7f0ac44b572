//! The job that checks whether each service could start another task, and records the obstacles
//! (docs/design/events-and-status.md).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use berth_planners::ecs::image_check::{Finding, Origin, Schedule, Subject};
use berth_process::compute;
use berth_proto::agent::v1::conduit_target::Target;
use berth_proto::agent::v1::{ImageAvailability, ImageCheck};
use berth_proto::convention::IMAGE_CHECKS;
use berth_state::command::Command;
use berth_state::ecs::view::fargate;
use berth_state::ecs::view::fault::can_host;
use berth_state::ecs::view::fit::Conditions;
use berth_state::state::{State, View};
use berth_types::core::id::{InstanceId, Region, ServiceKey};
use berth_types::core::time::Timestamp;
use berth_types::ecs::limits::IMAGE_CHECK_SPACING;
use berth_types::ecs::service::Service;
use berth_types::ecs::service::obstacle::{self, ImageFault, Obstacle, ObstacleCause, UnavailableImage};
use berth_types::ecs::task_definition::TaskDefinition;
use futures::future::join_all;
use parking_lot::Mutex;

use super::credentials::{self, Credentials};
use super::hosts;
use super::survey::{self, Needs, Version};
use crate::background::{Job, Outcome, Settings, WholeRegion, Worker};

/// How often all services are surveyed. A new leader has more urgent work, so it waits as long before the first time.
const SURVEY_INTERVAL: Duration = Duration::from_secs(30);
/// The most registries that are asked at the same time. The others are asked in the next round.
const REGISTRIES_PER_ROUND: usize = 8;
const OBSTACLES_PER_COMMAND: usize = 200;

pub(crate) struct Monitor {
    job: Job,
    memory: Mutex<Memory>,
}

struct Memory {
    surveyed_at: Timestamp,
    needs: Vec<Needs>,
    schedule: Schedule,
}

type Changes = BTreeMap<Option<Region>, Vec<(ServiceKey, Option<Obstacle>)>>;

impl Worker for Monitor {
    type Key = WholeRegion;

    fn new(job: &Job) -> Self {
        let memory = Memory { surveyed_at: job.now(), needs: Vec::new(), schedule: Schedule::default() };
        Self { job: job.clone(), memory: Mutex::new(memory) }
    }

    fn settings(&self) -> Settings {
        Settings::new("start-checks", IMAGE_CHECK_SPACING)
    }

    /// A drill must not use up the rate limits of its original.
    fn keys(&self, view: &View, _: Timestamp) -> Vec<WholeRegion> {
        if view.level() < obstacle::LEVEL || view.is_drill() { Vec::new() } else { vec![WholeRegion] }
    }

    async fn round(&self, _: WholeRegion, now: Timestamp) -> Outcome {
        let whole = self.job.feed.view();
        let is_survey_due = now.since(self.memory.lock().surveyed_at) >= SURVEY_INTERVAL;
        if is_survey_due {
            self.survey(&whole, now).await;
        }
        let mut due = self.memory.lock().schedule.due(now);
        due.truncate(REGISTRIES_PER_ROUND);
        if !is_survey_due && due.is_empty() {
            return Outcome::quiescent("no check is due");
        }
        let answers = join_all(due.iter().map(|subject| self.check(&whole, subject))).await;
        for (subject, answer) in due.iter().zip(answers) {
            self.memory.lock().schedule.record(subject, answer, now);
        }
        let changes = self.memory.lock().changes(&whole, is_survey_due);
        for (region, obstacles) in changes {
            for batch in obstacles.chunks(OBSTACLES_PER_COMMAND) {
                let command = Command::SetObstacles(batch.to_vec()).in_region(region.as_ref());
                if let Err(error) = self.job.proposer.propose(command).await {
                    return Outcome::failed(error);
                }
            }
        }
        Outcome::quiescent(format!("checked images: {}", due.len()))
    }
}

// === impl Monitor ===

impl Monitor {
    async fn survey(&self, whole: &View, now: Timestamp) {
        let shared = Arc::clone(self.job.handlers.shared());
        let surveyed = whole.clone();
        let all = compute::run(move || survey::all(&shared, &surveyed)).await;
        let mut subjects = BTreeMap::new();
        for needs in &all {
            let view = whole.in_region(needs.region.as_ref());
            let recorded = view.service(&needs.service).and_then(|service| service.obstacle()?.image());
            for (_, subject) in &needs.images {
                let suspect: &mut Option<InstanceId> = subjects.entry(subject.clone()).or_default();
                *suspect = suspect.or(recorded.and_then(|image| image.host));
            }
        }
        let mut memory = self.memory.lock();
        memory.schedule.follow(subjects, now);
        memory.needs = all;
        memory.surveyed_at = now;
    }

    async fn check(&self, whole: &View, subject: &Subject) -> Option<(InstanceId, ImageAvailability)> {
        let (host, check) = {
            let memory = self.memory.lock();
            memory.needs.iter().find_map(|needs| self.prepare(whole, needs, subject, &memory.schedule))?
        };
        let shared = Arc::clone(self.job.handlers.shared());
        Some((host, hosts::ask(shared, host, Target::ImageCheck(check)).await?))
    }

    /// Returns the host and the request with which this service would check the image, if it uses it and can.
    fn prepare(
        &self,
        whole: &View,
        needs: &Needs,
        subject: &Subject,
        schedule: &Schedule,
    ) -> Option<(InstanceId, ImageCheck)> {
        let (container, _) = needs.images.iter().find(|(_, needed)| needed == subject)?;
        let view = whole.in_region(needs.region.as_ref());
        let service = view.service(&needs.service)?;
        let version = Version::of(&view, service)?;
        let wanted = version.images().find(|wanted| wanted.container.name() == container)?;
        if wanted.reference() != subject.reference {
            return None;
        }
        let credentials = match credentials::of(self.job.handlers.shared(), &view, wanted) {
            Credentials::OfHost => None,
            Credentials::Login(login) => Some(login),
            Credentials::Withheld => return None,
        };
        let host = schedule.host(subject, &candidates(&view, service, version.definition))?;
        let check = ImageCheck {
            image: subject.reference.clone(),
            is_local_only: subject.origin == Origin::Host,
            is_registry_only: subject.origin == Origin::Registry,
            credentials,
        };
        Some((host, check))
    }
}

// === impl Memory ===

impl Memory {
    /// Compares what is known with what is recorded. Only a fresh survey knows all services.
    fn changes(&self, whole: &View, is_fresh: bool) -> Changes {
        let mut changes = Changes::new();
        for view in whole.every_region() {
            let of_region = self.needs.iter().filter(|needs| needs.region.as_ref() == view.region());
            let surveyed = BTreeMap::from_iter(of_region.map(|needs| (&needs.service, needs)));
            for service in view.services() {
                let obstacle = match surveyed.get(&service.key) {
                    Some(needs) => self.obstacle(view, service, needs),
                    None if is_fresh => None,
                    None => continue,
                };
                // A registry's words can differ each time, and must not fill the log.
                let essence = |obstacle: &Obstacle| (obstacle.deployment, obstacle.cause.clone());
                if obstacle.as_ref().map(essence) != service.records.obstacle.as_deref().map(essence) {
                    changes.entry(view.region().cloned()).or_default().push((service.key.clone(), obstacle));
                }
            }
        }
        changes
    }

    fn obstacle(&self, view: &State, service: &Service, needs: &Needs) -> Option<Obstacle> {
        let of_image = |(_, subject): &(String, Subject)| match self.schedule.finding(subject) {
            Finding::Available => None,
            Finding::Unknown => {
                let recorded = service.records.obstacle.as_deref()?;
                let image = recorded.image()?;
                let is_same = image.reference == subject.reference && image.login == subject.login;
                is_same.then(|| Obstacle { deployment: needs.deployment, ..recorded.clone() })
            }
            Finding::Unavailable { host, fault, reason } => {
                let name = view.instance(*host).filter(|host| host.cluster == subject.cluster);
                let name = name.map_or("a host", |host| host.host_name());
                let image = UnavailableImage {
                    reference: subject.reference.clone(),
                    login: subject.login.clone(),
                    host: Some(*host),
                    fault: *fault,
                };
                let detail = format!("{}: {reason}", describe(subject, *fault, name));
                Some(Obstacle { deployment: needs.deployment, cause: ObstacleCause::Image(image), detail })
            }
        };
        needs.obstacle.clone().or_else(|| needs.images.iter().find_map(of_image))
    }
}

/// Returns the hosts that could run the service and can check an image. Those without a task of it come first.
fn candidates(view: &State, service: &Service, definition: &TaskDefinition) -> Vec<InstanceId> {
    let facts = &definition.facts;
    let conditions = Conditions::new(facts, &service.placement.constraints).in_state(
        view,
        &service.key.cluster,
        Some(service),
        facts,
    );
    let own = Vec::from_iter(
        view.tasks_of(&service.key).filter(|task| task.is_running()).map(|task| task.instance),
    );
    let mut hosts: Vec<InstanceId> = fargate::hosts_of(view, service)
        .filter(|host| host.takes_tasks() && host.has_attribute(IMAGE_CHECKS))
        .filter(|host| own.contains(&host.id) || can_host(view, &conditions, host))
        .map(|host| host.id)
        .collect();
    hosts.sort_by_key(|host| own.contains(host));
    hosts
}

fn describe(subject: &Subject, fault: ImageFault, host: &str) -> String {
    let image = &subject.reference;
    match fault {
        ImageFault::Gone if subject.origin == Origin::Registry => {
            format!("the registry no longer has its image {image}")
        }
        ImageFault::Gone => format!("its image {image} is not on {host}, which cannot pull it"),
        ImageFault::Denied => format!("the registry denies {host} the pull of its image {image}"),
        ImageFault::Unreachable => format!("the registry of its image {image} does not serve {host}"),
    }
}
