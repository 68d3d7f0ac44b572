//! Applications that are broken, or that only look so. A container behaves as the version that its image names.

use std::time::Duration;

use berth_proto::agent::v1 as pb;
use berth_proto::ecs::v1 as ecs;
use tokio::time::Instant;

use super::{Agent, Host, exit};

/// The port on which every version should listen.
pub(crate) const PORT: u16 = 80;
/// The other port of a service that has two.
pub(crate) const SECOND_PORT: u16 = 81;
const SLOW_START: Duration = Duration::from_secs(40);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Version {
    Good,
    StartsSlowly,
    /// Answers 503, except to the load balancer's check.
    Maintenance,
    /// A worker that exits with 0 after ten seconds.
    FinishesWork,
    ExitsAtOnce,
    /// Exits at once, and its agent finds its volumes unchanged.
    ExitsBeforeWriting,
    /// Serves, and exits after eight seconds.
    ExitsSoon,
    /// Serves, and exits after 25 seconds.
    ExitsLate,
    RunsOutOfMemory,
    /// Listens, and fails its container's health check.
    FailsItsCheck,
    ListensOnLoopback,
    /// Serves its first port, and has its second on the loopback address.
    HidesSecondPort,
    /// Answers 500, except to the load balancer's check.
    AnswersErrors,
    /// A job that exits with 0 after four seconds, and one that exits with 1.
    Migrates,
    FailsToMigrate,
}

/// A running container of a [`Version`].
#[derive(Clone, Copy)]
pub(crate) struct Container {
    pub(crate) version: Version,
    started_at: Instant,
}

// === impl Version ===

impl Version {
    /// The versions of a server.
    pub(crate) const ALL: [Self; 12] = [
        Self::Good,
        Self::StartsSlowly,
        Self::Maintenance,
        Self::FinishesWork,
        Self::ExitsAtOnce,
        Self::ExitsSoon,
        Self::ExitsLate,
        Self::RunsOutOfMemory,
        Self::FailsItsCheck,
        Self::ListensOnLoopback,
        Self::HidesSecondPort,
        Self::AnswersErrors,
    ];

    /// Returns the name of an image. Any tag may follow it.
    pub(crate) fn image(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// Returns after how many seconds a container exits, and with which code.
    const fn exit(self) -> Option<(u64, i32)> {
        match self {
            Self::FinishesWork => Some((10, 0)),
            Self::Migrates => Some((4, 0)),
            Self::ExitsAtOnce | Self::ExitsBeforeWriting | Self::FailsToMigrate => Some((0, 1)),
            Self::ExitsSoon => Some((8, 1)),
            Self::ExitsLate => Some((25, 1)),
            Self::RunsOutOfMemory => Some((1, 137)),
            _ => None,
        }
    }
}

// === impl Container ===

impl Container {
    pub(super) fn of(task: &pb::ManifestTask) -> Option<Self> {
        let image =
            task.task_definition.as_ref()?.container_definitions.first()?.image().split([':', '@']).next()?;
        let others = [Version::ExitsBeforeWriting, Version::Migrates, Version::FailsToMigrate];
        let mut versions = Version::ALL.into_iter().chain(others);
        let version = versions.find(|version| version.image() == image)?;
        Some(Self { version, started_at: Instant::now() })
    }

    pub(crate) fn is_listening(self, port: u16) -> bool {
        match self.version {
            Version::ExitsAtOnce
            | Version::ExitsBeforeWriting
            | Version::RunsOutOfMemory
            | Version::ListensOnLoopback => false,
            Version::StartsSlowly => self.started_at.elapsed() >= SLOW_START,
            Version::HidesSecondPort => port == PORT,
            _ => true,
        }
    }

    /// Returns the status that a client gets.
    pub(crate) const fn status(self) -> u16 {
        match self.version {
            Version::Maintenance => 503,
            Version::AnswersErrors | Version::FailsItsCheck => 500,
            _ => 200,
        }
    }

    /// Brings a task's report up to date. Returns whether it has changed.
    fn update(self, report: &mut pb::TaskReport) -> bool {
        let (before, age) = (report.clone(), self.started_at.elapsed().as_secs());
        if let Some((_, code)) = self.version.exit().filter(|(after, _)| age >= *after) {
            exit(report);
            report.containers[0].exit_code = Some(code);
            report.containers[0].evidence = Some(pb::Evidence {
                out_of_memory: code == 137,
                left_volumes_unchanged: self.version == Version::ExitsBeforeWriting,
                ..Default::default()
            });
            return true;
        }
        if age >= 4 {
            let addresses = match self.version {
                Version::ListensOnLoopback => vec![format!("127.0.0.1:{PORT}")],
                Version::HidesSecondPort => {
                    vec![format!("0.0.0.0:{PORT}"), format!("127.0.0.1:{SECOND_PORT}")]
                }
                _ => Vec::new(),
            };
            let is_open = [PORT, SECOND_PORT].into_iter().all(|port| self.is_listening(port));
            let listeners = (!is_open).then_some(pb::Listeners { addresses });
            report.containers[0].evidence = Some(pb::Evidence { listeners, ..Default::default() });
        }
        if self.version == Version::FailsItsCheck && age >= 6 {
            report.set_health_status(ecs::HealthStatus::Unhealthy);
            report.containers[0].set_health_status(ecs::HealthStatus::Unhealthy);
        }
        report.version += u64::from(*report != before);
        *report != before
    }
}

// === impl Agent ===

impl Agent {
    pub(crate) fn with_health_checks(mut self) -> Self {
        let names =
            ["ecs.capability.container-health-check", "com.amazonaws.ecs.capability.docker-remote-api.1.29"];
        let attribute = |name: &str| ecs::Attribute { name: Some(name.to_owned()), ..Default::default() };
        self.hello.attributes.extend(names.map(attribute));
        self
    }

    /// Returns the running containers of a group such as `service:web`, each with its port bindings.
    pub(crate) fn containers(&self, group: Option<&str>) -> Vec<(Container, Vec<ecs::NetworkBinding>)> {
        let host = self.host.borrow();
        let running = host.containers.iter().filter_map(|(id, container)| {
            let (own, report) = host.tasks.get(id).filter(|(_, report)| report.last_status == "RUNNING")?;
            group
                .is_none_or(|group| group == own)
                .then(|| (*container, report.containers[0].network_bindings.clone()))
        });
        running.collect()
    }
}

// === impl Host ===

impl Host {
    /// Lets time pass for the containers.
    pub(super) fn run_containers(&mut self) {
        let mut changed = Vec::new();
        self.containers.retain(|id, container| {
            let Some((_, report)) =
                self.tasks.get_mut(id).filter(|(_, report)| report.last_status == "RUNNING")
            else {
                return false;
            };
            if container.update(report) {
                changed.push(report.clone());
            }
            true
        });
        self.report(changed);
    }
}
