//! The routing settings of a service's domains, for `berth up` and `berth domain route`.

use std::time::Duration;

use berth_client::deploy::deployed;
use berth_client::domain::{change_routing, merged_routing, path_target, timeout_seconds};
use berth_proto::admin::v1 as pb;
use berth_proto::ecs::v1::Service;
use clap::Args;

use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::time::parse_duration;
use crate::view::service::primary;
use crate::wait::service::until_all_deployed;

/// The routing settings to change
#[derive(Debug, Default, PartialEq, Args)]
pub(crate) struct RoutingArgs {
    /// How long a request or a WebSocket may be silent; 0 restores the default of 60s
    #[arg(long, value_parser = parse_duration, value_name = "TIME")]
    request_timeout: Option<Duration>,
    /// Send a path of the domains, and all below it, to SERVICE, PORT or SERVICE:PORT
    #[arg(long, value_parser = routed_path, value_name = "PATH=TARGET")]
    path: Vec<(String, pb::PathTarget)>,
    /// Serve a path, and all below it, without a login
    #[arg(long, value_name = "PATH")]
    public_path: Vec<String>,
    /// Undo --path and --public-path for a path
    #[arg(long, value_name = "PATH")]
    remove_path: Vec<String>,
    /// Serve plain HTTP at the domains, instead of redirecting it to HTTPS
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    allow_http: Option<bool>,
}

/// Reports the targets that have got a deployment since they were read. With a timeout, waits for them.
pub(crate) async fn until_targets_deployed(
    context: &Context,
    session: &Session,
    before: &[Service],
    timeout: Option<Duration>,
) -> Result<(), Failure> {
    let mut started = Vec::new();
    for old in before {
        let Some(new) = deployed::service(session, old.service_name()).await? else { continue };
        if primary(old).map(|it| &it.id) != primary(&new).map(|it| &it.id) {
            context.output.note(&format!("Deploying {} for its paths.", new.service_name()));
            started.push((new.service_name().to_owned(), primary(&new).cloned()));
        }
    }
    if let Some(timeout) = timeout.filter(|_| !started.is_empty()) {
        Box::pin(until_all_deployed(context, session, started, timeout)).await?;
    }
    Ok(())
}

// === impl RoutingArgs ===

impl RoutingArgs {
    /// Changes the settings. With a timeout, waits for the deployments that this starts.
    pub(crate) async fn apply(
        &self,
        context: &Context,
        session: &Session,
        service: &str,
        timeout: Option<Duration>,
    ) -> Result<pb::DomainsResponse, Failure> {
        let before = self.targets(session, service).await?;
        let response = change_routing(session, service, &self.changes().unwrap_or_default()).await?;
        until_targets_deployed(context, session, &before, timeout).await?;
        Ok(response)
    }

    /// Returns `None` if no flag is given.
    pub(crate) fn changes(&self) -> Option<pb::DomainRoutingChanges> {
        (*self != Self::default()).then(|| pb::DomainRoutingChanges {
            timeout_seconds: self.request_timeout.map(timeout_seconds),
            paths: self.path.iter().cloned().collect(),
            public_paths: self.public_path.clone(),
            removed_paths: self.remove_path.clone(),
            allow_http: self.allow_http,
        })
    }

    /// Reads the services to which the paths of `service` will go.
    pub(crate) async fn targets(&self, session: &Session, service: &str) -> Result<Vec<Service>, Failure> {
        let known = deployed::find(session, super::list(session, service)).await?.unwrap_or_default();
        let routing = merged_routing(known, &self.changes().unwrap_or_default());
        let names =
            routing.paths.values().map(|it| if it.service.is_empty() { service } else { &it.service });
        deployed::named(session, names.map(str::to_owned).collect()).await
    }
}

fn routed_path(text: &str) -> Result<(String, pb::PathTarget), String> {
    let (path, target) = text.split_once('=').ok_or("expected PATH=TARGET, such as /api=api:3000")?;
    Ok((path.to_owned(), path_target(target)?))
}
