//! Renders services as API messages.

use berth_proto::ecs::v1 as pb;
use berth_state::state::State;
use berth_types::core::arn::uuid;
use berth_types::core::id::Ids;
use berth_types::ecs::service::{Service, ServiceEvent};

use super::{Tags, count, text};

mod deployment;
pub(crate) mod task_set;

pub(crate) use deployment::Counts;
pub(crate) use task_set::task_set;

/// Renders a service, with its newest events first.
pub(crate) fn service(service: &Service, view: &State, shown: Tags) -> pb::Service {
    pb::Service {
        events: service.events.iter().rev().map(event).collect(),
        sleep_obstacle: view.sleep_obstacle(service).map(str::to_owned),
        capacity_obstacle: berth_state::ecs::view::room::obstacle(view, service, &Default::default())
            .filter(|_| !berth_scheduler::room::is_coming(view, service))
            .map(|it| it.to_string()),
        placement_failure: berth_state::ecs::view::room::placement_failure(view, service),
        failing_check: berth_scheduler::service::causes::failing_check(view, service),
        ..summary(service, view, shown)
    }
}

/// Renders a service without its events, and without the diagnoses that depend on the whole cluster.
pub(crate) fn summary(service: &Service, view: &State, shown: Tags) -> pb::Service {
    let scope = view.scope();
    let counts = Counts::of(service, view);
    let total = counts.total();
    let mut spec = service.spec.to_owned_message();
    if service.uses_codedeploy() {
        // CodeDeploy reports the deployment settings of a service that it controls, so omit them here.
        spec.load_balancers.iter_mut().for_each(|balancer| balancer.advanced_configuration = None);
        spec.deployment_configuration =
            spec.deployment_configuration.map(|own| pb::DeploymentConfiguration {
                maximum_percent: own.maximum_percent,
                minimum_healthy_percent: own.minimum_healthy_percent,
                ..pb::DeploymentConfiguration::default()
            });
    }
    spec.load_balancers = view.user_balancers(&service.key, &spec.load_balancers);
    let lifetime = view.autoscaling().lifetime(&service.key);
    pb::Service {
        service_arn: Some(scope.service(&service.key)),
        service_name: Some(service.key.name.to_string()),
        cluster_arn: Some(scope.cluster(&service.key.cluster)),
        status: Some(service.status.as_str().to_owned()),
        desired_count: Some(count(service.desired_count)),
        running_count: Some(count(total.running)),
        pending_count: Some(count(total.pending)),
        steady: Some(service.steady),
        passed_image_health_check: service.records.has_passed_image_check.then_some(true),
        on_trial: service.open_trial().map(|_| true),
        generation: i64::try_from(service.generation).ok(),
        priority: Some(berth_types::ecs::priority::of_service(service)).filter(|it| *it != 0),
        idle_seconds: lifetime.idle_s.map(count),
        expires_at: lifetime.expires_at.map(|at| at.to_message()),
        sleeping: view.autoscaling().is_asleep(&service.key).then_some(true),
        lost_count: (total.lost > 0).then(|| count(total.lost)),
        // A service that uses task sets has no task definition until it has a primary task set.
        task_definition: (service.task_definition.revision > 0)
            .then(|| scope.task_definition(&service.task_definition)),
        task_sets: if service.uses_codedeploy() {
            task_set::of_codedeploy(service, &counts, view)
        } else {
            service.task_sets.iter().map(|set| task_set(service, set, view, shown)).collect()
        },
        current_service_deployment: service
            .records
            .current()
            .map(|current| scope.service_deployment(&service.key, current.id)),
        current_service_revisions: deployment::revisions(service, &counts, scope),
        deployments: deployment::deployments(service, &spec, &counts, view),
        created_at: Some(service.created_at.to_message()),
        outage: service.availability.outage.as_ref().map(|outage| pb::ServiceOutage {
            cause: text(outage.cause.as_str()),
            reason: text(&outage.reason),
            since: Some(outage.since.to_message()),
        }),
        created_by: text(&service.created_by),
        tags: shown.filter(spec.tags.clone()),
        service_connect_configuration: None,
        monitoring: None,
        volume_configurations: Vec::new(),
        ..spec
    }
}

/// Renders a service event. Its id is a UUID, as on AWS, and is the same on every call.
fn event(event: &ServiceEvent) -> pb::ServiceEvent {
    let (revision, place) = event.id;
    let number = Ids::from_seed(u128::from(revision) << 32 | u128::from(place)).number();
    pb::ServiceEvent {
        id: Some(uuid(number)),
        created_at: Some(event.created_at.to_message()),
        message: Some(event.message.clone()),
    }
}
