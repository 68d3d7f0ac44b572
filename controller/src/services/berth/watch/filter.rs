//! Selects the events that one watcher has asked for, and may see.

use std::sync::Arc;

use berth_proto::admin::v1::resource_event::Resource;
use berth_proto::admin::v1::{
    ResourceEvent, ResourceEventType as Type, ResourceKind as Kind, WatchResourcesRequest,
};
use berth_proto::ecs::v1 as ecs;
use berth_proto::operation::Operation;
use berth_raft::history::Step;
use berth_state::ecs::view::name;
use berth_state::state::{RegionView, State, View};
use berth_state::watch::view;
use berth_types::condition;
use berth_types::core::error::ApiError;
use berth_types::core::id::{ClusterName, Region, ServiceKey, TaskId};
use berth_types::iam::access_key::Role;
use berth_types::watch::{Key, Subject};
use tonic::Request;

use super::super::conditions::visibility;
use super::describe;
use super::tasks::Tasks;
use crate::api::authorization::probe::Probe;
use crate::api::error::{Error, Unauthenticated};
use crate::config::region::SelectedRegion;

const KINDS: [Kind; 5] = [Kind::Task, Kind::Service, Kind::Deployment, Kind::Host, Kind::Condition];

pub(super) struct Filter {
    kinds: Vec<Kind>,
    region: Option<Region>,
    cluster: Option<ClusterName>,
    service: Option<ServiceKey>,
    tasks: Option<Tasks>,
    probe: Probe,
}

// === impl Filter ===

impl Filter {
    pub(super) fn new(request: &Request<WatchResourcesRequest>, whole: &View) -> Result<Self, Error> {
        let probe = request
            .extensions()
            .get::<Probe>()
            .cloned()
            .ok_or(Error::Unauthenticated(Unauthenticated::NoPrincipal))?;
        let (view, request) = (whole.in_region(SelectedRegion::of(request.extensions())), request.get_ref());
        if request.kinds().filter(|kind| KINDS.contains(kind)).count() != request.kinds.len() {
            return Err(ApiError::invalid("kinds has an unknown value.").into());
        }
        let cluster = (!request.cluster.is_empty())
            .then(|| name::cluster(Some(&request.cluster), &view))
            .transpose()?;
        let service = match (&cluster, request.service.as_str()) {
            (_, "") => None,
            (Some(cluster), service) => Some(name::service(service, cluster, &view)?),
            (None, _) => return Err(ApiError::invalid("service needs a cluster.").into()),
        };
        let kinds = KINDS
            .into_iter()
            .filter(|kind| request.kinds.is_empty() || request.kinds().any(|it| it == *kind));
        let tasks = request.task_filter.as_ref().map(Tasks::new).transpose()?;
        Ok(Self { kinds: kinds.collect(), region: view.region().cloned(), cluster, service, tasks, probe })
    }

    pub(super) fn keys(&self, whole: &View) -> Vec<Key> {
        let region = whole.in_region(self.region.as_ref());
        let keys = self.kinds.iter().flat_map(|kind| view::keys(*kind, whole, &region));
        keys.filter(|key| !matches!(key, Key::Task(id) if !self.admits(*id, &region)))
            .filter(|key| view::subject(key, whole, &region).is_some_and(|it| self.selects(&it)))
            .collect()
    }

    pub(super) fn list(&self, keys: &[Key], whole: &View) -> Vec<ResourceEvent> {
        let region = whole.in_region(self.region.as_ref());
        let all = keys.iter().flat_map(|key| describe::resources(key, whole, &region));
        all.filter(|(subject, event)| self.may_see(subject, event, whole)).map(|(_, event)| event).collect()
    }

    /// Consumes the step, so that a stream cannot keep it.
    pub(super) fn changes(&self, step: Arc<Step>) -> Vec<ResourceEvent> {
        let wanted = KINDS.iter().zip(&step.events).filter(|(kind, _)| self.kinds.contains(kind));
        let all = wanted.flat_map(|(kind, events)| {
            events.get_or_init(|| describe::changes(*kind, &step.before, &step.after))
        });
        let own = all.filter(|(subject, _)| self.selects(subject)).filter_map(|(subject, event)| {
            // A changed tag can show or hide a resource, and a task can enter or leave the filter.
            let shows = |whole| self.matches(subject, event, whole) && self.may_see(subject, event, whole);
            let saw = event.r#type() != Type::Added && shows(&step.before);
            let sees = event.r#type() != Type::Removed && shows(&step.after);
            let kind = match (saw, sees) {
                (false, false) => return None,
                (false, true) => Type::Added,
                (true, true) => Type::Modified,
                (true, false) => Type::Removed,
            };
            let is_hidden =
                !sees && event.r#type() == Type::Modified && !self.may_see(subject, event, &step.after);
            Some(ResourceEvent {
                r#type: kind.into(),
                id: event.id.clone(),
                resource: event.resource.clone().filter(|_| !is_hidden),
            })
        });
        own.collect()
    }

    fn selects(&self, subject: &Subject) -> bool {
        subject.region == self.region
            && (self.cluster.is_none() || subject.cluster == self.cluster)
            && (self.service.is_none() || subject.service == self.service)
    }

    fn matches(&self, subject: &Subject, event: &ResourceEvent, whole: &View) -> bool {
        match (&event.resource, &subject.resource) {
            (Some(Resource::Task(_)), condition::Resource::Task(_, id)) if self.tasks.is_some() => {
                self.admits(*id, &whole.in_region(self.region.as_ref()))
            }
            _ => true,
        }
    }

    fn admits(&self, id: TaskId, region: &State) -> bool {
        self.tasks.as_ref().is_none_or(|tasks| region.task(id).is_some_and(|task| tasks.contains(task)))
    }

    fn may_see(&self, subject: &Subject, event: &ResourceEvent, whole: &View) -> bool {
        if self.probe.principal().role == Role::Admin {
            return true;
        }
        let view = whole.in_region(self.region.as_ref());
        let (cluster, ids) = (subject.cluster.as_ref().map(ToString::to_string), vec![event.id.clone()]);
        match event.resource {
            Some(Resource::Task(_)) => {
                self.allows(&view, &ecs::DescribeTasksRequest { cluster, tasks: ids, ..Default::default() })
            }
            Some(Resource::Service(_)) => self.allows(
                &view,
                &ecs::DescribeServicesRequest { cluster, services: ids, ..Default::default() },
            ),
            Some(Resource::Deployment(_)) => {
                self.allows(&view, &ecs::DescribeServiceDeploymentsRequest { service_deployment_arns: ids })
            }
            Some(Resource::Host(_)) => self.allows(
                &view,
                &ecs::DescribeContainerInstancesRequest {
                    cluster,
                    container_instances: ids,
                    ..Default::default()
                },
            ),
            Some(Resource::Condition(_)) | None => visibility::allows(&self.probe, &view, &subject.resource),
        }
    }

    fn allows<R: Operation>(&self, view: &RegionView, request: &R) -> bool {
        self.probe.allows_at(view, R::PATH, request)
    }
}
