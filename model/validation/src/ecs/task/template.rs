//! The template for all tasks of one RunTask or StartTask request.

use std::borrow::Cow;
use std::sync::Arc;

use berth_proto::ecs::v1 as pb;
use berth_state::ecs::view::launch::{assign, restrict_to_pool};
use berth_state::ecs::view::{fargate, name};
use berth_state::state::State;
use berth_types::core::enums;
use berth_types::core::error::ApiError;
use berth_types::core::id::{ClusterName, InstanceId, TaskId};
use berth_types::core::tag::{self, Tag};
use berth_types::core::time::Timestamp;
use berth_types::core::wire::Wire;
use berth_types::ec2::network::AwsvpcConfig;
use berth_types::ecs::capacity_provider::Distribution;
use berth_types::ecs::placement::{Decision, PlacementRules};
use berth_types::ecs::resource::Requirements;
use berth_types::ecs::task::{DesiredStatus, Observed, Owner, Scheduling, Task, tags};
use berth_types::ecs::task_definition::{Facts, TaskDefinition};
use berth_types::volume::{Attachment, Claim, Source, task_volume_name};

use super::overrides;
use crate::Admission;
use crate::ecs::launch::{self, Launch};
use crate::ecs::task_definition::size::Sizes;

const GROUP_LENGTH: usize = 255;
const REFERENCE_LENGTH: usize = 1024;

/// The request fields that RunTask and StartTask share.
pub struct TaskParams<'a> {
    pub task_definition: Option<&'a str>,
    pub launch: Launch<'a>,
    pub group: Option<&'a str>,
    pub started_by: Option<&'a str>,
    /// The maximum length of `started_by`, in characters.
    pub started_by_length: usize,
    pub reference_id: Option<&'a str>,
    pub overrides: Option<&'a pb::TaskOverride>,
    pub tags: &'a [pb::Tag],
    pub propagate_tags: Option<i32>,
    pub managed_tags: Option<bool>,
    pub execute_command: Option<bool>,
    pub volumes: &'a [pb::TaskVolumeConfiguration],
    pub constraints: &'a [pb::PlacementConstraint],
    pub strategy: &'a [pb::PlacementStrategy],
}

/// All properties of a new task except its id and instance.
pub struct Template<'a> {
    pub cluster: &'a ClusterName,
    /// The requirements and settings derived from the task definition, with the overrides applied.
    pub facts: Facts,
    pub needs: Requirements,
    pub group: Arc<str>,
    /// The placement rules, without the constraint that confines a task to its capacity provider.
    pub rules: PlacementRules,
    pub is_fargate: bool,
    /// The capacity provider strategy that divides the tasks between providers. Empty if there is none.
    providers: Vec<pb::CapacityProviderStrategyItem>,
    pub definition: &'a TaskDefinition,
    started_by: Option<Arc<str>>,
    overrides: Option<Wire<pb::TaskOverride>>,
    tags: Vec<Tag>,
    /// Request fields that are only echoed in responses. `None` if there are no such fields.
    spec: Option<Wire<pb::Task>>,
    traceparent: Option<Arc<str>>,
    /// The placement rules to store with each task. `None` if there are no rules.
    stored_rules: Option<Arc<PlacementRules>>,
    network: Option<Arc<AwsvpcConfig>>,
    /// The `configuredAtLaunch` volume that outlives the task as a persistent volume.
    retained_volume: Option<String>,
    now: Timestamp,
}

// === impl TaskParams ===

impl TaskParams<'_> {
    pub fn template<'a>(
        &self,
        cluster: &'a ClusterName,
        view: &'a State,
        admission: &Admission,
    ) -> Result<Template<'a>, ApiError> {
        self.check()?;
        let definition = name::usable_task_definition(self.task_definition, view)?;
        let launched = self.launch.check(definition, view)?;
        crate::volume::writers::check_task(cluster, definition, view)?;
        let rules =
            launch::rules(launched.is_fargate(), self.constraints, self.strategy, self.launch.network)?;
        let strategy = launched.is_fargate().then_some(&*launched.strategy);
        let rules = fargate::placement(Cow::Owned(rules), strategy, view.cluster(cluster)).into_owned();
        let facts = overrides::facts(definition, self.overrides)?;
        if launched.is_fargate() {
            check_size(&facts, Sizes::of(&definition.tags))?;
        }
        let mut spec = launched.shown(&definition.definition);
        spec.enable_execute_command = (self.execute_command == Some(true)).then_some(true);
        let group = match self.group.filter(|group| !group.is_empty()) {
            None => format!("family:{}", definition.key.family),
            Some(group) => group.to_owned(),
        };
        let overridden = self.overrides.map(|given| overrides::normalized(given, &facts));
        let overridden = overridden.filter(|overrides| *overrides != pb::TaskOverride::default());
        Ok(Template {
            cluster,
            needs: facts.one_off_requirements(),
            facts,
            group: group.into(),
            definition,
            started_by: self.started_by.filter(|text| !text.is_empty()).map(Arc::from),
            overrides: overridden.map(Wire::new),
            tags: self.tags(cluster, definition)?,
            spec: (spec != pb::Task::default()).then(|| Wire::new(spec)),
            is_fargate: launched.is_fargate(),
            providers: launched.strategy,
            traceparent: admission.traceparent.as_deref().map(Arc::from),
            stored_rules: (rules != PlacementRules::default()).then(|| Arc::new(rules.clone())),
            rules,
            network: AwsvpcConfig::of(self.launch.network).map(Arc::new),
            retained_volume: crate::volume::launch::check_task(self.volumes, definition, admission)?,
            now: admission.now,
        })
    }

    fn check(&self) -> Result<(), ApiError> {
        let lengths = [
            ("group", self.group, GROUP_LENGTH),
            ("startedBy", self.started_by, self.started_by_length),
            ("referenceId", self.reference_id, REFERENCE_LENGTH),
        ];
        for (member, text, length) in lengths {
            if text.is_some_and(|text| text.chars().count() > length) {
                return Err(ApiError::invalid(format!("{member} must have at most {length} characters.")));
            }
        }
        if self.group.is_some_and(|group| group.starts_with("service:")) {
            return Err(ApiError::invalid(
                "Invalid group: the prefix service: is reserved for the tasks of services.",
            ));
        }
        Ok(())
    }

    fn tags(&self, cluster: &ClusterName, definition: &TaskDefinition) -> Result<Vec<Tag>, ApiError> {
        let own = tag::parse(self.tags)?;
        let propagated: &[Tag] = match enums::member("propagateTags", self.propagate_tags)? {
            Some(pb::PropagateTags::TaskDefinition) => &definition.tags,
            Some(pb::PropagateTags::Service) => {
                let message =
                    "Invalid value for propagateTags: only the tasks of a service can inherit its tags.";
                return Err(ApiError::invalid(message));
            }
            None | Some(pb::PropagateTags::None | pb::PropagateTags::Unspecified) => &[],
        };
        let managed = if self.managed_tags == Some(true) { tags::managed(cluster, None) } else { Vec::new() };
        let all = tags::of_task(&own, propagated, &managed);
        crate::ecs::priority::check(&all)?;
        Ok(all)
    }
}

/// Checks that the task's CPU and memory are still a valid Fargate size after overrides.
fn check_size(facts: &Facts, sizes: Sizes) -> Result<(), ApiError> {
    let size = facts.task_cpu_units.zip(facts.task_memory_mib);
    if size.is_some_and(|(cpu_units, memory_mib)| sizes.allows(cpu_units, memory_mib)) {
        return Ok(());
    }
    Err(ApiError::client("No Fargate configuration exists for given values."))
}

// === impl Template ===

impl Template<'_> {
    /// Returns a `Distribution`, which chooses the capacity provider for each successive task.
    pub fn division(&self) -> Distribution<'_> {
        Distribution::new(&self.providers, [])
    }

    /// Returns the placement rules for a task that must run on the instances of the capacity provider `pool`.
    pub fn rules_in(&self, pool: Option<&str>) -> Cow<'_, PlacementRules> {
        restrict_to_pool(Cow::Borrowed(&self.rules), pool)
    }

    /// Builds a task that is assigned to a capacity provider, but not yet to an instance.
    pub fn unplaced(&self, id: TaskId, provider: Option<&str>, view: &State) -> Task {
        let mut task = self.task(id, InstanceId::UNPLACED, None);
        assign(view, &mut task, provider);
        if let Some(pool) = task.pool() {
            let rules = self.rules_in(Some(pool)).into_owned();
            task.scheduling.rules = Some(Arc::new(rules));
        }
        task
    }

    pub fn task(&self, id: TaskId, instance: InstanceId, decision: Option<Decision>) -> Task {
        let decision = decision.map(Arc::new);
        let retained = self.retained_volume.iter().map(|volume| {
            let name = task_volume_name(&id.to_string(), volume);
            let claim = Claim { source: Source::Docker(name.clone()), name, is_writable: true };
            Attachment { claim, epoch: 0, must_exist: false }
        });
        Task {
            id,
            cluster: self.cluster.clone(),
            instance,
            definition: self.definition.key.clone(),
            owner: Owner::Standalone,
            group: Arc::clone(&self.group),
            started_by: self.started_by.clone(),
            overrides: self.overrides.clone(),
            tags: self.tags.clone(),
            spec: self.spec.clone(),
            traceparent: self.traceparent.clone(),
            created_at: self.now,
            needs: self.needs.clone(),
            held: Requirements::default(),
            desired: DesiredStatus::Running,
            stop: None,
            observed: Observed::default(),
            scheduling: Scheduling {
                rules: self.stored_rules.clone(),
                decision,
                volumes: retained.collect(),
                ..Scheduling::default()
            },
            version: 1,
            images: None,
            unhealthy_at: None,
            standing: None,
            first_served_at: None,
            network: self.network.clone(),
        }
    }
}
