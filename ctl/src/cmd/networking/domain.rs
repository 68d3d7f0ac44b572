//! `berth domain`, and the domain options of `berth up`.

use std::time::Duration;

use berth_client::domain::{add, advice, list, settle};
use berth_proto::admin::v1 as pb;
use clap::{Args, Subcommand};
use tokio::time::Instant;

use crate::context::{Context, Session};
use crate::failure::{Exit, Failure};
use crate::subject::{Access, complete_names};
use crate::time::parse_duration;
use crate::wait::service::until_deployed;

mod maintenance;
pub(crate) mod routing;
mod view;

use maintenance::Maintenance;
use routing::RoutingArgs;

/// Serve services over HTTPS at your own names
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Run `berth acme enable` once for certificates that browsers trust. See docs/network/domains.md.

Examples:
  berth domain add web shop.example.com
  berth domain add web www.example.com --redirect-to shop.example.com
  berth domain route web --path /api=api --request-timeout 5m
  berth domain maintenance shop.example.com on --page back-soon.html
  berth domain list
  berth domain remove web shop.example.com")]
pub(crate) enum Domain {
    /// List domains, their certificates and missing DNS records
    #[command(visible_alias = "ls")]
    List {
        /// Only the domains of this service
        service: Option<String>,
    },
    /// Add domains to a service, or retry their certificates
    Add(Add),
    /// Change the paths and the timeout of a service's domains
    Route {
        /// The service
        service: String,
        #[command(flatten)]
        routing: RoutingArgs,
        /// Do not wait for the deployments of the paths' services
        #[arg(short, long)]
        detach: bool,
        /// Maximum time to wait; exits with 4 on timeout
        #[arg(long, value_parser = parse_duration, default_value = "10m", value_name = "TIME")]
        timeout: Duration,
    },
    /// Show a maintenance page at a service's domains, or end that
    Maintenance(Maintenance),
    /// Remove domains from a service
    #[command(visible_alias = "rm")]
    Remove {
        /// The service
        service: String,
        /// The domains
        #[arg(required = true)]
        names: Vec<String>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Add {
    /// The service
    service: String,
    /// Names such as shop.example.com or '*.example.com'
    #[arg(required = true)]
    names: Vec<String>,
    /// Container port [default: the service's only port]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Validate with DNS-01, for hosts that the CA cannot reach
    #[arg(long)]
    dns_validation: bool,
    /// Redirect the names to this one; '' serves them again
    #[arg(long, value_name = "NAME")]
    redirect_to: Option<String>,
    /// Do not wait for the certificates
    #[arg(short, long)]
    detach: bool,
    /// Maximum time to wait; exits with 4 on timeout
    #[arg(long, value_parser = parse_duration, default_value = "10m", value_name = "TIME")]
    timeout: Duration,
}

/// The domains to add to a service that is being deployed
#[derive(Debug, Default, Args)]
pub(crate) struct DomainArgs {
    /// Serve HTTPS at this name, and redirect HTTP. Adds to the current domains
    #[arg(long = "domain", value_name = "NAME")]
    domain_names: Vec<String>,
    /// Validate the domains with DNS-01, for hosts that the CA cannot reach
    #[arg(long, requires = "domain_names")]
    dns_validation: bool,
    /// Redirect this name to the first --domain
    #[arg(long, requires = "domain_names", value_name = "NAME")]
    redirect: Vec<String>,
    #[command(flatten)]
    pub(crate) routing: RoutingArgs,
}

/// Returns the URLs of a service's domains, or none if they cannot be read, as from older controllers.
pub(crate) async fn urls(session: &Session, service: &str) -> Vec<String> {
    let found = session.client.call(list(session, service)).await.unwrap_or_default();
    found
        .domains
        .into_iter()
        .filter(|domain| domain.redirect_to.is_empty())
        .map(|domain| domain.url)
        .collect()
}

// === impl Domain ===

impl Domain {
    pub(crate) async fn run(mut self, context: &Context) -> Result<Exit, Failure> {
        let session = context.connect()?;
        let output = &context.output;
        let (service, access) = match &mut self {
            Self::List { service } => (service.as_mut_slice(), Access::Read),
            Self::Add(Add { service, .. })
            | Self::Route { service, .. }
            | Self::Maintenance(Maintenance { service, .. })
            | Self::Remove { service, .. } => (std::slice::from_mut(service), Access::Change),
        };
        Box::pin(complete_names(context, &session, service, access)).await?;
        match self {
            Self::List { service } => {
                let request = list(&session, &service.unwrap_or_default());
                let found =
                    session.client.call(pb::ListDomainsRequest { check_dns: true, ..request }).await?;
                let text = || {
                    let empty = "No domains found. Add one with `berth domain add SERVICE NAME`.";
                    let table = output.table(&view::table(&found.domains, context.now_unix_ms()), empty);
                    let advice = [view::routing(&found), advice(&found.domains)].concat().join("\n");
                    if advice.is_empty() { table } else { format!("{table}\n{advice}\n") }
                };
                output.result(&found, || found.domains.iter().map(|it| it.name.clone()).collect(), text)?;
            }
            Self::Add(add) => Box::pin(add.run(context, &session)).await?,
            Self::Maintenance(maintenance) => Box::pin(maintenance.run(context, &session)).await?,
            Self::Route { service, routing, detach, timeout } => {
                let found =
                    Box::pin(routing.apply(context, &session, &service, (!detach).then_some(timeout)))
                        .await?;
                output.result(&found, Vec::new, || {
                    view::routing(&found).into_iter().map(|line| line + "\n").collect()
                })?;
            }
            Self::Remove { service, names } => {
                let request = pb::RemoveDomainsRequest {
                    cluster: session.cluster.clone(),
                    service,
                    names: names.clone(),
                };
                let left = session.client.call(request).await?;
                output.result(&left, || names.clone(), || format!("Removed {}.\n", names.join(", ")))?;
            }
        }
        Ok(Exit::Success)
    }
}

// === impl Add ===

impl Add {
    async fn run(self, context: &Context, session: &Session) -> Result<(), Failure> {
        let Self { service, names, port, dns_validation, redirect_to, detach, timeout } = self;
        let request = DomainArgs { domain_names: names.clone(), dns_validation, ..DomainArgs::default() }
            .request(session, &service);
        let deployment = async || {
            let found = crate::api::services(session, std::slice::from_ref(&service)).await?.services;
            Ok::<_, Failure>(
                found.first().and_then(crate::view::service::primary).cloned().unwrap_or_default(),
            )
        };
        let (began, before) = (Instant::now(), deployment().await?);
        add(session, pb::AddDomainsRequest { port: port.map_or(0, u32::from), redirect_to, ..request })
            .await?;
        let after = deployment().await?;
        if after.id != before.id {
            context.output.note(&format!("Deploying {service} behind the gateway."));
            if !detach {
                Box::pin(until_deployed(context, session, &service, Some(&after), timeout)).await?;
            }
        }
        let left = (!detach).then(|| timeout.saturating_sub(began.elapsed()));
        let found = Box::pin(settle(context, session, &service, &names, left)).await?;
        let text = || found.domains.iter().map(|domain| domain.url.clone() + "\n").collect();
        context.output.result(&found, || names.clone(), text)
    }
}

// === impl DomainArgs ===

impl DomainArgs {
    /// Waits for the certificates if there is a timeout, and returns the URLs of all domains of the service.
    pub(crate) async fn finish(
        &self,
        context: &Context,
        session: &Session,
        service: &str,
        timeout: Option<Duration>,
    ) -> Result<Vec<String>, Failure> {
        if !self.domain_names.is_empty() {
            let names = [&self.domain_names[..], &self.redirect[..]].concat();
            Box::pin(settle(context, session, service, &names, timeout)).await?;
        }
        Ok(urls(session, service).await)
    }

    pub(crate) fn requests(&self, session: &Session, service: &str) -> Vec<pb::AddDomainsRequest> {
        let served =
            pb::AddDomainsRequest { redirect_to: Some(String::new()), ..self.request(session, service) };
        let redirect_to = self.domain_names.first().cloned();
        let redirected =
            pb::AddDomainsRequest { names: self.redirect.clone(), redirect_to, ..served.clone() };
        [served, redirected].into_iter().filter(|request| !request.names.is_empty()).collect()
    }

    fn request(&self, session: &Session, service: &str) -> pb::AddDomainsRequest {
        pb::AddDomainsRequest {
            cluster: session.cluster.clone(),
            service: service.to_owned(),
            names: self.domain_names.clone(),
            dns_validation: self.dns_validation,
            ..pb::AddDomainsRequest::default()
        }
    }
}
