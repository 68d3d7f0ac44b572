//! What the API needs of the rest of the controller. The wiring gives it.

use berth_model::command::{Command, Outcome};
use berth_model::core::id::{InstanceId, Revision};
use berth_model::core::time::Timestamp;
use berth_model::state::View;
use berth_proto::admin::v1 as admin;
use berth_proto::agent::v1 as agent;
use berth_proto::host::v1::ControllerKeys;
use berth_proto::peer::v1 as peer;
use futures::stream::BoxStream;
use tokio::sync::mpsc;
use tonic::{Status, async_trait};

use crate::error::Unavailable;
use crate::feed::{Recording, Views};
use crate::line::Line;
pub use crate::proposer::ProposeError;
pub use crate::raft::Condition;
use crate::store::metrics::OfRegion;

/// The one log that all controllers share, and the state it leads to.
#[async_trait]
pub trait Consensus: Send + Sync + 'static {
    /// The newest state that this controller has applied, and those to come. May be behind.
    fn views(&self) -> Views;

    /// A state that has everything in it that was acknowledged before this was called.
    async fn linearized_view(&self) -> Result<View, Unavailable>;

    /// What a change can be decided by without asking a majority, if there is a leader at hand.
    async fn basis(&self) -> Option<Basis>;

    /// The same without asking the leader, if the local state is probably current.
    async fn local_basis(&self) -> Option<Basis> {
        None
    }

    /// Puts a command into the log and says what became of it, and at which revision.
    async fn propose(&self, command: Command) -> Result<(Revision, Outcome), ProposeError>;

    /// As [`Self::propose`], and refused as if nobody led if the condition does not hold.
    async fn propose_if(
        &self,
        condition: Condition,
        command: Command,
    ) -> Result<(Revision, Outcome), ProposeError>;

    /// Starts to record the states that this controller applies. By default, the recording stays empty.
    fn record(&self) -> Recording {
        Recording::default()
    }

    /// How often the cluster was begun again from what was left of it.
    fn generation(&self) -> u64 {
        0
    }

    /// The newest state that this controller has applied. May be behind.
    fn view(&self) -> View {
        self.views().latest()
    }
}

/// What a change is decided by. Everything is in it that was acknowledged before, if what is decided is committed on its condition;
/// otherwise it may be old.
pub struct Basis {
    /// The state.
    pub view: View,
    /// What the leader checks.
    pub condition: Condition,
}

/// The controllers of the cluster.
#[async_trait]
pub trait Membership: Send + Sync + 'static {
    /// All of them, as this controller knows them.
    async fn controllers(&self) -> Result<Vec<admin::Controller>, Unavailable>;

    /// The keys of every controller, given those of this one.
    async fn keys(&self, own: ControllerKeys) -> Vec<ControllerKeys> {
        vec![own]
    }

    /// Sets cluster time to the clock of this controller's host. Returns the time before and after.
    async fn reset_time(&self) -> Result<(Timestamp, Timestamp), ProposeError>;

    /// Takes one out for good.
    async fn remove(&self, controller_id: u64) -> Result<(), RemoveError>;
}

/// The reconcilers, which run on the leader.
#[async_trait]
pub trait Reconcilers: Send + Sync + 'static {
    /// What each last did, and why.
    async fn reconcilers(&self) -> Result<Vec<admin::Reconciler>, Unavailable>;
}

/// Where the output of containers comes from: the agent's session, here or on another controller.
#[async_trait]
pub trait LogSource: Send + Sync + 'static {
    /// Opens the stream that `request` describes, on the agent of this instance. Dropping the stream closes it.
    async fn open(
        &self,
        instance: InstanceId,
        request: agent::OpenLogs,
    ) -> Result<BoxStream<'static, Result<agent::LogChunk, Status>>, Unavailable>;
}

/// The way into containers: through their agent's session, here or on another controller.
#[async_trait]
pub trait ConduitSource: Send + Sync + 'static {
    /// Opens the conduit that `request` describes, to the agent of this instance; what comes of it. Dropping that ends it.
    async fn open(
        &self,
        instance: InstanceId,
        request: agent::OpenConduit,
        input: mpsc::Receiver<agent::ConduitInput>,
    ) -> Result<BoxStream<'static, Result<agent::ConduitOutput, Status>>, Unavailable>;

    /// Ends the conduit of this id, wherever it goes through; whether there was one.
    async fn end(&self, request_id: &str) -> bool;

    /// Whether a session of AWS's plugin goes on at another controller.
    async fn has_channel(&self, session_id: &str) -> bool;

    /// Passes on what comes and goes on a line of its client, until either side ends; whether there is such a session.
    async fn resume_channel(&self, session_id: &str, line: Line) -> bool;
}

/// Who knows what containers use: the agent's session, here or on another controller.
#[async_trait]
pub trait UsageSource: Send + Sync + 'static {
    /// Asks the agent of this instance.
    async fn read(
        &self,
        instance: InstanceId,
        question: agent::ReadUsage,
    ) -> Result<agent::Usage, Unavailable>;

    /// What all tasks used lately, as the leader has heard.
    async fn all(&self) -> Result<Vec<agent::TaskSample>, Unavailable>;
}

/// What the leader has heard from proxies.
#[async_trait]
pub trait ProxySource: Send + Sync + 'static {
    /// The health of the targets of a group, or with an empty ARN of all groups. Nothing if the leader does not respond.
    async fn reports(&self, arn: &str) -> Vec<berth_proto::traffic::v1::Report>;
}

/// Metrics, which every controller keeps.
#[async_trait]
pub trait MetricSource: Send + Sync + 'static {
    /// Those of a region, by its name.
    fn of(&self, region: &str) -> OfRegion;

    /// Has all controllers keep minutes. How many there was no room for is the answer.
    async fn put(&self, request: peer::StoreMetricsRequest) -> usize;
}

/// Why a controller was not taken out.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RemoveError {
    /// It is not one of the controllers.
    #[error("There is no controller {0:016x}.")]
    Unknown(u64),
    /// The others would not be enough, as the text says.
    #[error("{0}")]
    Refused(String),
    /// There is nobody to ask right now.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// A registry, and the secret with the name and the password for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registry {
    /// Its URL.
    pub url: String,
    /// A secret as `repositoryCredentials` has it: `{"username": …, "password": …}`.
    pub secret: String,
}
