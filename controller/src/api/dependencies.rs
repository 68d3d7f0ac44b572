//! The traits through which the API uses the rest of the controller. The `wiring` module implements them.

use berth_proto::admin::v1 as admin;
use berth_proto::agent::v1 as agent;
use berth_proto::host::v1::ControllerKeys;
use berth_proto::peer::v1 as peer;
use berth_state::command::{Command, Outcome};
use berth_state::state::View;
use berth_types::core::id::{InstanceId, Revision};
use berth_types::core::time::Timestamp;
use futures::stream::BoxStream;
use tokio::sync::mpsc;
use tonic::{Status, async_trait};

pub use berth_raft::Condition;
use berth_raft::client_connection::ClientConnection;
use berth_raft::feed::{Recording, Views};
use berth_raft::history::History;
pub use berth_raft::proposer::ProposeError;
use berth_raft::unavailable::Unavailable;

use crate::store::metrics::RegionMetrics;

/// The replicated Raft log, and the state that results from applying it.
#[async_trait]
pub trait Consensus: Send + Sync + 'static {
    /// Returns a subscription to this controller's state as the Raft log is applied. The state may lag behind the
    /// leader's.
    fn views(&self) -> Views;

    /// Returns the address at which other controllers reach this one, if it has one.
    fn address(&self) -> &str {
        ""
    }

    /// Returns a state that includes every write that was acknowledged before this call.
    async fn linearized_view(&self) -> Result<View, Unavailable>;

    /// Returns a cluster state against which to validate a write, without a quorum round trip. Returns `None` if no
    /// leader is available.
    async fn basis(&self) -> Option<Basis>;

    /// Returns a cluster state against which to validate a write, without contacting the leader. Returns `None` unless
    /// the local state is probably current.
    async fn local_basis(&self) -> Option<Basis> {
        None
    }

    /// Fails if the command could not be proposed now, because of its feature level, its size or a full disk.
    fn check(&self, command: &Command) -> Result<(), ProposeError>;

    /// Appends a command to the log, and returns its revision and its outcome.
    async fn propose(&self, command: Command) -> Result<(Revision, Outcome), ProposeError>;

    /// Proposes a command only if `condition` holds. If the condition does not hold, fails with
    /// `ProposeError::NoLeader`.
    async fn propose_if(
        &self,
        condition: Condition,
        command: Command,
    ) -> Result<(Revision, Outcome), ProposeError>;

    /// Starts to record each new state that this controller reaches by applying the log. The default implementation
    /// records nothing.
    fn record(&self) -> Recording {
        Recording::default()
    }

    /// Returns the recent revisions, for watches. The default has only the current one.
    fn history(&self) -> History {
        let history = History::default();
        history.reset(self.view());
        history
    }

    /// Returns how many times the Raft cluster has been recovered from a survivor or a backup.
    fn generation(&self) -> u64 {
        0
    }

    /// Returns the newest state that this controller has applied. It may lag behind the leader.
    fn view(&self) -> View {
        self.views().latest()
    }
}

/// A possibly stale cluster state against which a write is validated. If the leader accepts the write under
/// `condition`, the state is known to have included every earlier acknowledged write.
pub struct Basis {
    pub view: View,
    /// The condition that the leader checks before it accepts the write.
    pub condition: Condition,
}

/// The membership of the Raft cluster.
#[async_trait]
pub trait Membership: Send + Sync + 'static {
    /// Lists all controllers, as seen by this controller.
    async fn controllers(&self) -> Result<Vec<admin::Controller>, Unavailable>;

    /// Asks a controller about its disk and its files. Returns `None` if it does not respond.
    async fn inspect(&self, _: &admin::Controller, _: peer::InspectRequest) -> Option<peer::Inspection> {
        None
    }

    /// Remembers which servers of a host cannot start, for this controller's next inspections.
    fn record_start_failures(&self, _: berth_proto::host::v1::ReportStartFailuresRequest) {}

    /// Collects the key status of every controller. `own` is the status of this controller.
    async fn keys(&self, own: ControllerKeys) -> Vec<ControllerKeys> {
        vec![own]
    }

    /// Sets cluster time to the clock of this controller's host. Returns the time before and after.
    async fn reset_time(&self) -> Result<(Timestamp, Timestamp), ProposeError>;

    /// Removes a controller from the Raft cluster permanently.
    async fn remove(&self, controller_id: u64) -> Result<(), RemoveError>;
}

/// The reconcilers, which run on the leader.
#[async_trait]
pub trait Reconcilers: Send + Sync + 'static {
    /// Returns the status of each reconciler: what it last did, and why.
    async fn reconcilers(&self) -> Result<Vec<admin::Reconciler>, Unavailable>;
}

/// Streams container output from an agent, whose session may be on this controller or on another.
#[async_trait]
pub trait LogSource: Send + Sync + 'static {
    /// Opens the log stream that `request` describes on the agent of `instance`. Dropping the stream closes it.
    async fn open(
        &self,
        instance: InstanceId,
        request: agent::OpenLogs,
    ) -> Result<BoxStream<'static, Result<agent::LogChunk, Status>>, Unavailable>;
}

/// Opens exec streams (conduits) into containers through an agent, whose session may be on this controller or on
/// another.
#[async_trait]
pub trait ExecStreamSource: Send + Sync + 'static {
    /// Opens the exec stream that `request` describes on the agent of `instance`, and returns its output. Dropping the
    /// output ends the stream.
    async fn open(
        &self,
        instance: InstanceId,
        request: agent::OpenConduit,
        input: mpsc::Receiver<agent::ConduitInput>,
    ) -> Result<BoxStream<'static, Result<agent::ConduitOutput, Status>>, Unavailable>;

    /// Ends the exec stream with this id, on whichever controller it runs. Returns whether it existed.
    async fn terminate(&self, request_id: &str) -> bool;

    /// Returns whether another controller serves this Session Manager session.
    async fn has_channel(&self, session_id: &str) -> bool;

    /// Relays a client's connection to the controller that serves its session, until either side closes. Returns
    /// whether the session was found.
    async fn resume_channel(&self, session_id: &str, line: ClientConnection) -> bool;
}

/// Reads the resource usage of containers from agents, whose sessions may be on this controller or on another.
#[async_trait]
pub trait UsageSource: Send + Sync + 'static {
    /// Queries the agent of `instance` for resource usage.
    async fn read(
        &self,
        instance: InstanceId,
        question: agent::ReadUsage,
    ) -> Result<agent::Usage, Unavailable>;

    /// Returns the recent usage samples of all tasks, as reported to the leader.
    async fn all(&self) -> Result<Vec<agent::TaskSample>, Unavailable>;

    /// Returns the recent usage samples of all hosts, as reported to the leader.
    async fn hosts(&self) -> Result<Vec<agent::HostSample>, Unavailable>;
}

/// The proxy reports that the leader has received.
#[async_trait]
pub trait ProxySource: Send + Sync + 'static {
    /// Returns the target health reports for a target group, or for all groups if `arn` is empty. The result is empty
    /// if the leader does not respond.
    async fn reports(&self, arn: &str) -> Vec<berth_proto::traffic::v1::Report>;
}

/// The metric store, of which every controller has a copy.
#[async_trait]
pub trait MetricSource: Send + Sync + 'static {
    /// Returns the metrics of the region with this name.
    fn for_region(&self, region: &str) -> RegionMetrics;

    /// Stores per-minute data points on all controllers. Returns how many were dropped for lack of room.
    async fn put(&self, request: peer::StoreMetricsRequest) -> usize;
}

/// The reason why a controller could not be removed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RemoveError {
    #[error("There is no controller {0:016x}.")]
    Unknown(u64),
    /// Too few controllers would remain. The text has the details.
    #[error("{0}")]
    Rejected(String),
    /// The leader or a quorum is unreachable.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// An external image registry, and the secret that holds its username and password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registry {
    pub url: String,
    /// The name or ARN of a secret in the format of `repositoryCredentials`: `{"username": …, "password": …}`.
    pub secret: String,
}
