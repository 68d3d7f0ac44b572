//! Finds the services that a restored installation still has to start.

use berth_proto::admin::v1::ListConditionsRequest;

use crate::api;
use crate::client::Client;
use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::profile::Profiles;
use crate::view::service::primary;

/// Returns a line for each service that lacks tasks, and whether a task that has not failed before is starting.
pub(super) async fn services(context: &Context) -> Result<(Vec<String>, bool), Failure> {
    let mut connection = Profiles::load(&context.home)?.connection(&context.overrides, &context.home)?;
    let listed = Client::new(&connection, &context.clock).for_waits().call(ListConditionsRequest {}).await?;
    let (mut lines, mut is_starting) = (Vec::new(), false);
    for condition in listed.conditions.into_iter().filter(|it| it.kind == "service-unhealthy") {
        connection.region = Some(condition.region);
        let session = Session {
            client: Client::new(&connection, &context.clock).for_waits(),
            cluster: condition.cluster,
        };
        // A service stays on the list for some seconds after its last task has started.
        let found = api::services(&session, &[condition.resource]).await?.services;
        if let Some(service) =
            found.iter().find(|it| it.running_count() - it.lost_count() < it.desired_count())
        {
            is_starting |= service.pending_count() > 0
                && primary(service).is_some_and(|it| it.last_failure_reason.is_none());
            lines.push(condition.cause);
        }
    }
    Ok((lines, is_starting))
}
