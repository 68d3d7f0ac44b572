//! Decides the next actions for the containers of one task.
//!
//! [`next_step`] makes the whole decision. The agent collects its observations, calls the function, carries out the
//! step, and calls it again after any change. The function is stateless, so an agent that restarts during a launch
//! resumes from the containers' actual state.
//!
//! Invariants: a container is created only when all its dependencies are satisfied, containers stop in reverse
//! dependency order, nothing is launched once the task is stopping, and a container with an operation in progress is
//! left alone (except that a pull can be abandoned).

/// The status that the controller requires a task to reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DesiredStatus {
    /// Launch the containers that are not running yet.
    Running,
    /// Stop the running containers, and launch no others.
    Stopped,
}

/// The state that a dependency must reach before the dependent container is created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// The dependency has been created, which is enough to mount its volumes.
    Create,
    /// The dependency has been started.
    Start,
    /// The dependency has exited, with any exit code.
    Complete,
    /// The dependency has exited with 0.
    Success,
    /// The dependency passes its health check.
    Healthy,
}

/// An edge in the start-up dependency graph of a task's containers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dependency {
    /// The index of the container to wait for.
    pub on: usize,
    /// The state that the awaited container must reach.
    pub condition: Condition,
}

/// The rules for restarting an exited container in place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestartPolicy {
    /// A container that ran for less than this time is not restarted.
    pub period_ms: i64,
    /// Exit codes after which the container is not restarted.
    pub ignored_exit_codes: Vec<i32>,
}

/// The settings from a container definition that control when the container starts and stops.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Container {
    /// The task stops when this container does.
    pub essential: bool,
    /// The dependencies that must be satisfied before the container is created.
    pub depends_on: Vec<Dependency>,
    /// How long dependent containers wait for this container to complete, succeed or become healthy.
    pub start_timeout_ms: Option<i64>,
    /// The container's restart policy. `None` if the container is never restarted after it exits.
    pub restart_policy: Option<RestartPolicy>,
}

/// The desired state of a task.
#[derive(Clone, Copy, Debug)]
pub struct Desired<'a> {
    pub status: DesiredStatus,
    /// The task's containers, in task definition order.
    pub containers: &'a [Container],
}

/// A container's lifecycle stage. The stage moves backwards in only two cases: the container restarts in place, or it
/// is recreated because its chosen host ports were already taken.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// The container's image has not been pulled yet.
    #[default]
    Waiting,
    /// The container's image is on the host.
    Pulled,
    /// The container exists but has never been started.
    Created,
    Running,
    /// The container has exited, or will never be launched.
    Stopped,
}

/// The result of a container's health check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Health {
    /// There is no result yet, or no health check.
    #[default]
    Unknown,
    Healthy,
    /// The health check has failed and used up its retries.
    Unhealthy,
}

/// The state of one container as the agent observes it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObservedContainer {
    pub stage: Stage,
    /// The operation in progress on the container, if any.
    pub busy: Option<Action>,
    pub health: Health,
    /// Whether pulling the image, or creating or starting the container, failed.
    pub failed: bool,
    /// The container's exit code, if known.
    pub exit_code: Option<i32>,
    /// When the container last started.
    pub started_at_ms: Option<i64>,
    /// When the container last exited.
    pub exited_at_ms: Option<i64>,
}

/// The state of a task as the agent observes it.
#[derive(Clone, Copy, Debug)]
pub struct Observed<'a> {
    /// The task's containers, in task definition order.
    pub containers: &'a [ObservedContainer],
    /// Whether the agent has received and recorded a [`Step::Stop`].
    pub stopping: bool,
    pub now_ms: i64,
}

/// An operation to perform on one container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Pull the container's image.
    Pull,
    Create,
    /// Start or restart the container.
    Start,
    /// Signal the container to stop, and kill it if it does not.
    Stop,
    /// Abandon a container that never started. Either the task is stopping, or the container is not essential and its
    /// dependencies can never be satisfied.
    Discard,
}

/// Why a task has to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopCause {
    /// The task's desired status is STOPPED.
    Desired,
    /// The essential container at this index exited.
    EssentialExited(usize),
    /// The essential container at this index could not be launched.
    FailedToStart(usize),
    /// The essential container at this index has a dependency that can never be satisfied.
    Unresolvable(usize),
}

/// The agent's next step for a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Do nothing until a container changes or `until_ms` is reached.
    Wait {
        /// When the earliest start timeout expires, if any.
        until_ms: Option<i64>,
    },
    /// Perform these actions concurrently. Each is paired with its container's index.
    Act(Vec<(usize, Action)>),
    /// Record that the task is stopping, and why. Then call [`next_step`] again.
    Stop(StopCause),
    /// All containers have stopped, so the task is finished.
    Finish,
}

/// Returns the agent's next step for a task, given its desired and observed state.
#[must_use]
pub fn next_step(desired: Desired<'_>, observed: Observed<'_>) -> Step {
    if observed.stopping {
        return stop_step(desired.containers, observed.containers);
    }
    if let Some(cause) = stop_cause(desired, observed) {
        return Step::Stop(cause);
    }
    let acts = indexed(desired, observed).filter_map(|(at, container, seen)| {
        // Only a non-essential container can be abandoned here: for an essential one, `stop_cause` has already stopped
        // the task.
        let is_given_up = has_unsatisfiable_dependency(container, seen, desired, observed);
        let action =
            if is_given_up { discard_action(seen) } else { launch_action(container, seen, observed) };
        action.map(|action| (at, action))
    });
    let acts: Vec<_> = acts.collect();
    if acts.is_empty() { Step::Wait { until_ms: next_timeout(desired, observed) } } else { Step::Act(acts) }
}

/// Returns whether every dependency refers to another container of the task, and the dependencies have no cycle.
#[must_use]
pub fn is_valid_graph(containers: &[Container]) -> bool {
    let in_range = |container: &Container| container.depends_on.iter().all(|edge| edge.on < containers.len());
    if !containers.iter().all(in_range) {
        return false;
    }
    let mut ordered = vec![false; containers.len()];
    // Each iteration orders at least one more container, unless the remaining containers are blocked by a cycle.
    for _ in 0..containers.len() {
        for (at, container) in containers.iter().enumerate() {
            ordered[at] = ordered[at] || container.depends_on.iter().all(|edge| ordered[edge.on]);
        }
    }
    ordered.into_iter().all(|is_ordered| is_ordered)
}

/// Returns whether the container has exited and its restart policy requires a restart.
#[must_use]
pub fn restarts(container: &Container, observed_container: &ObservedContainer) -> bool {
    let (Some(policy), Some(code)) = (&container.restart_policy, observed_container.exit_code) else {
        return false;
    };
    let (Some(started), Some(exited)) = (observed_container.started_at_ms, observed_container.exited_at_ms)
    else {
        return false;
    };
    observed_container.stage == Stage::Stopped
        && !observed_container.failed
        && !policy.ignored_exit_codes.contains(&code)
        && exited.saturating_sub(started) >= policy.period_ms
}

fn indexed<'a>(
    desired: Desired<'a>,
    observed: Observed<'a>,
) -> impl Iterator<Item = (usize, &'a Container, &'a ObservedContainer)> {
    desired
        .containers
        .iter()
        .zip(observed.containers)
        .enumerate()
        .map(|(at, (container, seen))| (at, container, seen))
}

fn stop_cause(desired: Desired<'_>, observed: Observed<'_>) -> Option<StopCause> {
    if desired.status == DesiredStatus::Stopped {
        return Some(StopCause::Desired);
    }
    let ended = |container: &Container, seen: &ObservedContainer| {
        container.essential && seen.stage == Stage::Stopped && !restarts(container, seen)
    };
    let essential = indexed(desired, observed).find(|(_, container, seen)| ended(container, seen));
    if let Some((at, _, seen)) = essential {
        return Some(if seen.failed { StopCause::FailedToStart(at) } else { StopCause::EssentialExited(at) });
    }
    indexed(desired, observed)
        .find(|(_, container, seen)| {
            container.essential && has_unsatisfiable_dependency(container, seen, desired, observed)
        })
        .map(|(at, _, _)| StopCause::Unresolvable(at))
}

/// Returns whether a container will never be created, because one of its dependencies can never be satisfied.
fn has_unsatisfiable_dependency(
    container: &Container,
    observed_container: &ObservedContainer,
    desired: Desired<'_>,
    observed: Observed<'_>,
) -> bool {
    observed_container.stage < Stage::Created
        && container.depends_on.iter().any(|edge| is_unsatisfiable(*edge, desired, observed))
}

fn discard_action(observed_container: &ObservedContainer) -> Option<Action> {
    matches!(observed_container.busy, None | Some(Action::Pull)).then_some(Action::Discard)
}

fn launch_action(
    container: &Container,
    observed_container: &ObservedContainer,
    observed: Observed<'_>,
) -> Option<Action> {
    if observed_container.busy.is_some() {
        return None;
    }
    match observed_container.stage {
        Stage::Waiting => Some(Action::Pull),
        Stage::Pulled => {
            let ready = container.depends_on.iter().all(|edge| satisfied(*edge, observed));
            ready.then_some(Action::Create)
        }
        Stage::Created => Some(Action::Start),
        Stage::Running => None,
        Stage::Stopped => restarts(container, observed_container).then_some(Action::Start),
    }
}

fn satisfied(edge: Dependency, observed: Observed<'_>) -> bool {
    let Some(target) = observed.containers.get(edge.on) else { return false };
    let ended = target.stage == Stage::Stopped && !target.failed;
    match edge.condition {
        Condition::Create => ended || matches!(target.stage, Stage::Created | Stage::Running),
        Condition::Start => ended || target.stage == Stage::Running,
        Condition::Complete => ended,
        Condition::Success => ended && target.exit_code == Some(0),
        Condition::Healthy => target.stage == Stage::Running && target.health == Health::Healthy,
    }
}

/// Returns whether the dependency is unsatisfied and can never be satisfied.
fn is_unsatisfiable(edge: Dependency, desired: Desired<'_>, observed: Observed<'_>) -> bool {
    let (Some(container), Some(target)) = (desired.containers.get(edge.on), observed.containers.get(edge.on))
    else {
        return true;
    };
    if satisfied(edge, observed) {
        return false;
    }
    let over = target.stage == Stage::Stopped && !restarts(container, target);
    // An unhealthy container has used up its health check retries, so the result is treated as final.
    let is_sick = edge.condition == Condition::Healthy && target.health == Health::Unhealthy;
    over || is_sick || deadline(edge, container, target).is_some_and(|deadline| deadline <= observed.now_ms)
}

/// Returns when dependent containers stop waiting for `container`, or `None` if no start timeout applies.
fn deadline(edge: Dependency, container: &Container, target: &ObservedContainer) -> Option<i64> {
    match edge.condition {
        Condition::Create | Condition::Start => None,
        Condition::Complete | Condition::Success | Condition::Healthy => {
            Some(target.started_at_ms?.saturating_add(container.start_timeout_ms?))
        }
    }
}

fn next_timeout(desired: Desired<'_>, observed: Observed<'_>) -> Option<i64> {
    indexed(desired, observed)
        .filter(|(_, _, seen)| seen.stage < Stage::Created)
        .flat_map(|(_, container, _)| &container.depends_on)
        .filter(|edge| !satisfied(**edge, observed))
        .filter_map(|edge| {
            deadline(*edge, desired.containers.get(edge.on)?, observed.containers.get(edge.on)?)
        })
        .min()
}

fn stop_step(containers: &[Container], seen: &[ObservedContainer]) -> Step {
    if seen.iter().all(|seen| seen.stage == Stage::Stopped) {
        return Step::Finish;
    }
    let acts: Vec<_> = seen
        .iter()
        .enumerate()
        .filter_map(|(at, _)| stop_action(at, containers, seen).map(|action| (at, action)))
        .collect();
    if acts.is_empty() { Step::Wait { until_ms: None } } else { Step::Act(acts) }
}

fn stop_action(at: usize, containers: &[Container], seen: &[ObservedContainer]) -> Option<Action> {
    match (seen[at].stage, seen[at].busy) {
        (Stage::Stopped, _) => None,
        // Do not wait for an image pull: it may take hours, and no existing container depends on its result.
        (Stage::Waiting, None | Some(Action::Pull)) | (Stage::Pulled | Stage::Created, None) => {
            Some(Action::Discard)
        }
        (Stage::Running, None) => {
            let needed = containers.iter().zip(seen).any(|(container, seen)| {
                seen.stage != Stage::Stopped && container.depends_on.iter().any(|edge| edge.on == at)
            });
            (!needed).then_some(Action::Stop)
        }
        (Stage::Waiting | Stage::Pulled | Stage::Created | Stage::Running, Some(_)) => None,
    }
}

#[cfg(test)]
mod tests;
