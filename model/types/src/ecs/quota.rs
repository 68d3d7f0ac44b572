//! Quotas on the CPU, memory and tasks of a cluster, and the arithmetic that decides whether one more task may start.
//!
//! A task counts from its placement until it is STOPPED, except while its instance is lost.

use berth_proto::convention::phrase;
use serde::{Deserialize, Serialize};

use crate::core::id::ClusterName;
use crate::ecs::resource::Requirements;

/// The feature level that adds quotas.
pub const LEVEL: u32 = 22;

/// What a task without a reservation counts for, so that omitting one does not avoid the quota. Source: the smallest
/// Fargate task.
const UNRESERVED_CPU_UNITS: u32 = 256;
const UNRESERVED_MEMORY_MIB: u32 = 512;

/// The limits of a cluster. `None` is unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterQuota {
    pub cpu_units: Option<u32>,
    pub memory_mib: Option<u32>,
    pub tasks: Option<u32>,
}

/// A resource that a quota can limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum QuotaResource {
    Cpu,
    Memory,
    Tasks,
}

/// Sets or removes some limits of a cluster, and keeps the others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateQuota {
    pub cluster: ClusterName,
    pub limits: Vec<(QuotaResource, Option<u32>)>,
}

/// What some tasks count for, indexed by [`QuotaResource`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage([u64; 3]);

/// A cluster's quota with its usage. A planner adds the tasks that it places to its own copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Budget {
    pub quota: ClusterQuota,
    pub used: Usage,
}

/// A limit that one more task would exceed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct QuotaExcess {
    pub resource: QuotaResource,
    pub limit: u32,
    pub used: u64,
    pub needed: u32,
}

// === impl ClusterQuota ===

impl ClusterQuota {
    pub fn is_unlimited(self) -> bool {
        self == Self::default()
    }

    pub const fn limit(self, resource: QuotaResource) -> Option<u32> {
        match resource {
            QuotaResource::Cpu => self.cpu_units,
            QuotaResource::Memory => self.memory_mib,
            QuotaResource::Tasks => self.tasks,
        }
    }

    pub const fn with(self, resource: QuotaResource, limit: Option<u32>) -> Self {
        match resource {
            QuotaResource::Cpu => Self { cpu_units: limit, ..self },
            QuotaResource::Memory => Self { memory_mib: limit, ..self },
            QuotaResource::Tasks => Self { tasks: limit, ..self },
        }
    }
}

// === impl QuotaResource ===

impl QuotaResource {
    pub const ALL: [Self; 3] = [Self::Cpu, Self::Memory, Self::Tasks];

    /// Returns the name in the API and the CLI.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Cpu => "cpu",
            Self::Memory => "memory",
            Self::Tasks => "tasks",
        }
    }

    /// Returns the reason in the `failures` of RunTask.
    pub const fn failure_code(self) -> &'static str {
        match self {
            Self::Cpu => "QUOTA:CPU",
            Self::Memory => "QUOTA:MEMORY",
            Self::Tasks => "QUOTA:TASKS",
        }
    }

    pub const fn unit(self) -> &'static str {
        match self {
            Self::Cpu => "CPU units",
            Self::Memory => "MiB of memory",
            Self::Tasks => "tasks",
        }
    }

    const fn charge(self, needs: &Requirements) -> u32 {
        match self {
            Self::Cpu if needs.cpu_units == 0 => UNRESERVED_CPU_UNITS,
            Self::Cpu => needs.cpu_units,
            Self::Memory if needs.memory_mib == 0 => UNRESERVED_MEMORY_MIB,
            Self::Memory => needs.memory_mib,
            Self::Tasks => 1,
        }
    }
}

// === impl Usage ===

impl Usage {
    pub const fn of(self, resource: QuotaResource) -> u64 {
        self.0[resource as usize]
    }

    pub fn add_task(&mut self, needs: &Requirements) {
        self.add_tasks(needs, 1);
    }

    pub fn add_tasks(&mut self, needs: &Requirements, count: u32) {
        for (used, resource) in self.0.iter_mut().zip(QuotaResource::ALL) {
            *used += u64::from(resource.charge(needs)) * u64::from(count);
        }
    }

    pub fn remove_task(&mut self, needs: &Requirements) {
        for (used, resource) in self.0.iter_mut().zip(QuotaResource::ALL) {
            *used = used.saturating_sub(resource.charge(needs).into());
        }
    }
}

// === impl Budget ===

impl Budget {
    /// Returns the first limit that one more task would exceed.
    pub fn excess(&self, needs: &Requirements) -> Option<QuotaExcess> {
        QuotaResource::ALL.into_iter().find_map(|resource| {
            let (limit, used, needed) =
                (self.quota.limit(resource)?, self.used.of(resource), resource.charge(needs));
            (used + u64::from(needed) > u64::from(limit)).then_some(QuotaExcess {
                resource,
                limit,
                used,
                needed,
            })
        })
    }

    /// Counts one more task if the quota has room for it, and returns whether it has.
    pub fn admit(&mut self, needs: &Requirements) -> bool {
        let has_room = self.excess(needs).is_none();
        if has_room {
            self.used.add_task(needs);
        }
        has_room
    }
}

// === impl QuotaExcess ===

impl QuotaExcess {
    /// Names the limit. The usage is left out, so that a service event is not repeated whenever that changes.
    pub fn summary(self) -> String {
        format!(
            "the cluster's {} of {} {} would be exceeded",
            phrase::QUOTA,
            self.limit,
            self.resource.unit()
        )
    }

    pub fn detail(self) -> String {
        format!("{} ({} in use, {} more needed)", self.summary(), self.used, self.needed)
    }

    /// Returns the service event. It begins like ECS's events about placement, which tools match on.
    pub fn event(self, service: &str) -> String {
        format!(
            "(service {service}) was unable to place a task because {}. Stop other tasks, or ask an administrator to \
             raise the quota.",
            self.summary()
        )
    }
}
