//! Why a task or a version does not work, as data (docs/design/deployments.md).
//!
//! Agents report [`Evidence`], `state::ecs::view::diagnosis` derives a [`Cause`] from it, and `describe` adds the words. A
//! cause holds none of a container's output, so it may be sent to a chat.

use core::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::core::id::{DeploymentId, TaskId};

mod describe;

/// The feature level from which evidence is stored.
pub const LEVEL: u32 = 33;

/// What an agent has found out about a container that may not work.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Evidence {
    /// Whether the kernel killed it for its use of memory.
    pub is_out_of_memory: bool,
    /// The architecture of its image, if it has failed on a host of another one.
    pub foreign_architecture: Option<String>,
    /// The addresses at which it accepts TCP connections. `None` if those include all its ports, or if nobody has looked.
    pub listeners: Option<Vec<SocketAddr>>,
    /// The latest run of its health check, if that failed and the container is not healthy.
    pub failed_check: Option<FailedCheck>,
    /// Whether it has exited, and no file in the task's persistent volumes has changed since it first started.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub left_volumes_unchanged: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedCheck {
    /// `None` if the command timed out.
    pub exit_code: Option<i32>,
    /// Whether the command or its shell is missing, or is not executable.
    pub cannot_run: bool,
    pub output: Vec<String>,
}

/// A cause, and where it was found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Diagnosis {
    pub deployment: DeploymentId,
    pub task: Option<TaskId>,
    /// Empty if the cause is not that of one container.
    pub container: String,
    pub cause: Cause,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    Exited {
        code: i32,
    },
    OutOfMemory {
        limit_mib: Option<u32>,
    },
    /// The reason is in the words of ECS and of the container runtime.
    FailedToStart {
        reason: String,
    },
    WrongArchitecture {
        image: String,
        host: String,
    },
    /// It listens on the right port, but only on a loopback address.
    LoopbackAddress {
        address: SocketAddr,
    },
    OtherPort {
        port: u16,
        listeners: Vec<SocketAddr>,
    },
    NotListening {
        port: u16,
    },
    HealthCheckCannotRun {
        exit_code: Option<i32>,
    },
    HealthCheckFails {
        exit_code: Option<i32>,
        /// Whether the check is the image's HEALTHCHECK.
        is_inherited: bool,
    },
    LoadBalancerCheckFails {
        port: u16,
        /// Empty for a check that only connects.
        path: String,
        /// The HTTP status, if there was a response.
        status: Option<u32>,
        /// The error, in the words of Elastic Load Balancing.
        error: String,
    },
    /// This many of the version's responses were 500, 502 or 504.
    ServerErrors {
        errors: u64,
        responses: u64,
    },
}

// === impl Cause ===

impl Cause {
    /// Returns the name of the cause in the API.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Exited { .. } => "EXITED",
            Self::OutOfMemory { .. } => "OUT_OF_MEMORY",
            Self::FailedToStart { .. } => "FAILED_TO_START",
            Self::WrongArchitecture { .. } => "WRONG_ARCHITECTURE",
            Self::LoopbackAddress { .. } => "LOOPBACK_ADDRESS",
            Self::OtherPort { .. } => "OTHER_PORT",
            Self::NotListening { .. } => "NOT_LISTENING",
            Self::HealthCheckCannotRun { .. } => "HEALTH_CHECK_CANNOT_RUN",
            Self::HealthCheckFails { .. } => "HEALTH_CHECK_FAILS",
            Self::LoadBalancerCheckFails { .. } => "LOAD_BALANCER_CHECK_FAILS",
            Self::ServerErrors { .. } => "SERVER_ERRORS",
        }
    }
}
