//! Derives task ids from RunTask's client token, to make the call idempotent.
//!
//! The upper half of a task's id is a hash of the cluster, the token and the task's index in the call. The lower half
//! is a hash of the request parameters. The ids of one call therefore have different prefixes, which users and
//! container names rely on to distinguish tasks.
//!
//! The tasks themselves are the record of the call. A retry finds them, and a call with other parameters detects the
//! mismatch. Two concurrent calls propose the same ids, and `apply` accepts each id only once. A token is remembered
//! for as long as one of its tasks can be described.

use berth_proto::ecs::v1 as pb;
use berth_state::state::{Installation, State};
use berth_types::core::arn::fnv128;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::id::{ClusterName, Ids, TaskId};
use berth_types::ecs::limits::TASKS_PER_RUN;
use prost::Message;

/// The maximum length of a client token. Source: ECS API, `RunTask.clientToken`.
const TOKEN_LENGTH: usize = 64;

/// The identity of an idempotent RunTask call, from which its task ids are derived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IdempotencyKey {
    /// A hash of the cluster, its region and the client token.
    token: u128,
    /// A hash of the request parameters. It forms the lower half of the id of every task that the call starts.
    parameters: u128,
}

// === impl IdempotencyKey ===

impl IdempotencyKey {
    /// Returns the hashes that identify a RunTask request and its retries, or `None` if it has no client token.
    pub fn of(
        request: &pb::RunTaskRequest,
        cluster: &ClusterName,
        view: &State,
        installation: &Installation,
    ) -> Result<Option<Self>, ApiError> {
        let Some(token) = request.client_token.as_deref().filter(|token| !token.is_empty()) else {
            return Ok(None);
        };
        if token.len() > TOKEN_LENGTH || !token.is_ascii() {
            return Err(ApiError::invalid(format!(
                "clientToken must have at most {TOKEN_LENGTH} ASCII characters."
            )));
        }
        let region = view.region().map(|region| format!("\0{region}")).unwrap_or_default();
        // Only the default region's hash includes the installation's id. The hash must stay stable, so that a retry
        // finds the same tasks across an upgrade.
        let id = if view.region().is_none() { installation.cluster_id() } else { "" };
        let name = format!("{id}\0{cluster}\0{token}{region}");
        let parameters = mix_hash(fnv128(&request.encode_to_vec())) >> 64;
        Ok(Some(Self { token: fnv128(name.as_bytes()), parameters }))
    }

    /// Returns the id of the task at index `place` in the call.
    pub fn id(self, place: usize) -> TaskId {
        TaskId::new(self.id_upper_half(place) | self.parameters)
    }

    /// Returns the upper 64 bits of the task id for the call's task number `place`. They do not depend on the request
    /// parameters.
    fn id_upper_half(self, place: usize) -> u128 {
        let place = u128::try_from(place).unwrap_or(u128::MAX);
        mix_hash(self.token.wrapping_add(place)) << 64
    }

    /// Returns the tasks that this call has already started, or a conflict error if the token was used with other
    /// parameters.
    pub fn started_tasks(self, view: &State, cluster: &ClusterName) -> Result<Vec<TaskId>, ApiError> {
        let of_place = |place: usize| {
            let first = self.id_upper_half(place);
            let range = TaskId::new(first)..=TaskId::new(first | u128::from(u64::MAX));
            view.tasks.range(range).map(|(id, _)| *id)
        };
        let (same, others): (Vec<TaskId>, Vec<TaskId>) = (0..TASKS_PER_RUN)
            .flat_map(of_place)
            .partition(|id| id.number() & u128::from(u64::MAX) == self.parameters);
        if others.is_empty() {
            return Ok(same);
        }
        let arns = others.into_iter().map(|id| view.scope().task(cluster, id)).collect();
        let message = "The clientToken was already used with different parameters. Use a new one.";
        Err(ApiError::new(Exception::Conflict, message).about(arns))
    }
}

/// Mixes a hash so that every output bit depends on every input bit.
fn mix_hash(hash: u128) -> u128 {
    Ids::from_seed(hash).number()
}
