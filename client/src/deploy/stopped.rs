//! Stops, starts and removes a service. A tag remembers what to restore. It is written first and removed last, so either step can
//! be repeated after an interruption.

use berth_proto::convention::primary;
use berth_proto::ecs::v1 as ecs;

use super::deployed::{self, is_daemon, needs_new_deployment, new_tag, tag};
use super::ports;
use super::scaling::CurrentScaling;
use crate::context::{Context, Session};
use crate::failure::Failure;

/// The tag of a stopped service: its desired count, followed by those of [`SUSPENSIONS`] that it already had.
const STOPPED: &str = "berth:stopped";
const SUSPENSIONS: [&str; 3] = ["in", "out", "scheduled"];
/// A daemon service has no desired count, so a constraint that no host meets stops it.
const NO_HOST: &str = "attribute:berth.stopped exists";

pub fn is_stopped(service: &ecs::Service) -> bool {
    tag(&service.tags, STOPPED).is_some()
}

/// Returns the desired count that a stopped replica service had.
pub fn former_count(service: &ecs::Service) -> Option<i32> {
    if is_daemon(service) {
        return None;
    }
    tag(&service.tags, STOPPED)?.split(' ').next()?.parse().ok()
}

/// Makes a new service begin as a stopped one.
pub(super) fn from_the_start(service: &mut super::manifest::DesiredService) -> Result<(), Failure> {
    let request = &mut service.request;
    let has_hooks = request
        .deployment_configuration
        .as_ref()
        .is_some_and(|configuration| !configuration.lifecycle_hooks.is_empty());
    // A daemon service has no count.
    let count = match request.desired_count.replace(0) {
        Some(count) if !has_hooks && service.scaling.is_none() => count,
        _ => {
            let name = request.service_name();
            let message = format!("{name} is global or has a release command, so creating it would start it");
            return Err(Failure::usage(message).hint("use `berth compose up`"));
        }
    };
    request.tags.push(new_tag(STOPPED, &count.to_string()));
    service.depends_on.clear();
    Ok(())
}

pub async fn stop(session: &Session, service: &ecs::Service) -> Result<(), Failure> {
    let count = service.desired_count().max(i32::from(service.sleeping()));
    let scaling = CurrentScaling::load(session, service.service_name()).await?;

    // A service that has completed gets no tag, which would make the next apply run it again.
    if !is_stopped(service) && (count > 0 || is_daemon(service) || scaling.is_enabled()) {
        let mut words = vec![count.to_string()];
        for (word, is_suspended) in SUSPENSIONS.into_iter().zip(scaling.suspended()) {
            if is_suspended {
                words.push(word.to_owned());
            }
        }
        let tags = vec![new_tag(STOPPED, &words.join(" "))];
        let request = ecs::TagResourceRequest { resource_arn: service.service_arn.clone(), tags };
        session.client.call(request).await?;
    }

    scaling.suspend(session, [true; 3]).await?;
    let mut request = update(session, service, 0);
    if let Some(constraints) = &mut request.placement_constraints {
        constraints.items.push(ecs::PlacementConstraint {
            r#type: Some(ecs::PlacementConstraintType::MemberOf.into()),
            expression: Some(NO_HOST.to_owned()),
        });
    }
    session.client.call(request).await.map(drop)
}

/// Starts a service that was stopped, or whose restart policy gave up. With `repeat`, one that has completed runs again
/// too. Returns whether anything was started.
pub async fn start(session: &Session, service: &ecs::Service, repeat: bool) -> Result<bool, Failure> {
    let exited = match primary(service) {
        Some(deployment) if repeat => deployment.abandoned_count() + deployment.completed_count(),
        Some(deployment) => deployment.abandoned_count(),
        None => 0,
    };
    if !is_stopped(service) && exited == 0 {
        return Ok(false);
    }

    let count = service.desired_count().max(former_count(service).unwrap_or(0)) + exited;
    let mut request = update(session, service, count);
    request.force_new_deployment = needs_new_deployment(service).then_some(true);
    session.client.call(request).await?;
    clear(session, service).await?;
    Ok(true)
}

/// Resumes the auto scaling of a stopped service that has its count again, and removes the tag.
pub async fn clear(session: &Session, service: &ecs::Service) -> Result<(), Failure> {
    let Some(saved) = tag(&service.tags, STOPPED) else { return Ok(()) };
    let before = SUSPENSIONS.map(|name| saved.split(' ').any(|word| word == name));
    CurrentScaling::load(session, service.service_name()).await?.suspend(session, before).await?;

    let request = ecs::UntagResourceRequest {
        resource_arn: service.service_arn.clone(),
        tag_keys: vec![STOPPED.to_owned()],
    };
    session.client.call(request).await.map(drop)
}

/// Deletes a service with its load balancers and its auto scaling.
pub async fn remove(context: &Context, session: &Session, name: &str) -> Result<(), Failure> {
    let known = deployed::service(session, name).await?;
    ports::send(session, ports::request(session, name, &[]), known.as_ref()).await?;
    CurrentScaling::load(session, name).await?.reduce_to(session, None).await?;

    let request = ecs::DeleteServiceRequest {
        cluster: session.cluster(),
        service: Some(name.to_owned()),
        force: Some(true),
    };
    session.client.call(request).await?;
    context.reporter.note(&format!("Deleted service {name}."));
    Ok(())
}

/// Returns the request that sets a replica service's count, or gives a daemon service its own constraints.
fn update(session: &Session, service: &ecs::Service, count: i32) -> ecs::UpdateServiceRequest {
    let items = service
        .placement_constraints
        .iter()
        .filter(|constraint| constraint.expression() != NO_HOST)
        .cloned()
        .collect();
    ecs::UpdateServiceRequest {
        cluster: session.cluster(),
        service: service.service_name.clone(),
        desired_count: (!is_daemon(service)).then_some(count),
        placement_constraints: is_daemon(service).then_some(ecs::PlacementConstraintList { items }),
        ..Default::default()
    }
}
