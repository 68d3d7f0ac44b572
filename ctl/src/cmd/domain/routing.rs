//! The routing settings of a service's domains, for `berth up` and `berth domain route`.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_client::domain::{path_target, timeout_seconds};
use berth_proto::admin::v1 as pb;
use clap::Args;

use crate::api;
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
        let known = session.client.call(super::list(session, service)).await?;
        if known.domains.is_empty() && !self.path.is_empty() {
            return Err(Failure::usage(format!("--path needs a domain, and {service} has none"))
                .hint(format!("add one with `berth domain add {service} NAME`")));
        }
        let routing = self.merged_onto(known.routing.into_values().next().unwrap_or_default());
        if routing.from_file {
            return Err(Failure::rejected(format!("the routing of {service} comes from a Compose file"))
                .hint("change its `x-berth`, and deploy the project again"));
        }
        let targets =
            routing.paths.values().map(|it| if it.service.is_empty() { service } else { &it.service });
        let targets = Vec::from_iter(targets.map(str::to_owned).collect::<BTreeSet<_>>());
        let before = api::services(session, &targets).await?.services;
        let (cluster, service) = (session.cluster.clone(), service.to_owned());
        let response = session
            .client
            .call(pb::UpdateDomainRoutingRequest { cluster, service, routing: Some(routing) })
            .await?;
        let mut started = Vec::new();
        for (old, new) in before.iter().zip(&api::services(session, &targets).await?.services) {
            if primary(old).map(|it| &it.id) != primary(new).map(|it| &it.id) {
                context.output.note(&format!("Deploying {} for its paths.", new.service_name()));
                started.push((new.service_name().to_owned(), primary(new).cloned()));
            }
        }
        if let Some(timeout) = timeout.filter(|_| !started.is_empty()) {
            Box::pin(until_all_deployed(context, session, started, timeout)).await?;
        }
        Ok(response)
    }

    fn merged_onto(&self, mut routing: pb::DomainRouting) -> pb::DomainRouting {
        routing.paths.retain(|path, _| !self.remove_path.contains(path));
        routing.paths.extend(self.path.iter().cloned());
        routing
            .public_paths
            .retain(|path| !self.remove_path.contains(path) && !self.public_path.contains(path));
        routing.public_paths.extend(self.public_path.iter().cloned());
        routing.timeout_seconds = self.request_timeout.map_or(routing.timeout_seconds, timeout_seconds);
        routing.allow_http = self.allow_http.unwrap_or(routing.allow_http);
        routing
    }
}

fn routed_path(text: &str) -> Result<(String, pb::PathTarget), String> {
    let (path, target) = text.split_once('=').ok_or("expected PATH=TARGET, such as /api=api:3000")?;
    Ok((path.to_owned(), path_target(target)?))
}
