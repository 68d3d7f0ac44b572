//! `berth domain maintenance`: turns the maintenance page of a service's domains on and off.

use berth_client::domain::list;
use berth_proto::admin::v1 as pb;
use berth_proto::ecs::v1::Service;
use clap::{Args, ValueEnum};

use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::subject::{Access, Subject};

#[derive(Debug, Args)]
pub(crate) struct Maintenance {
    /// The service, one of its domains, or its project
    pub(super) service: String,
    /// Whether visitors get the page
    state: Switch,
    /// Your own HTML page, of up to 64 KiB, with its styles and images inside it
    #[arg(long, value_name = "FILE")]
    page: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Switch {
    On,
    Off,
}

// === impl Maintenance ===

impl Maintenance {
    pub(super) async fn run(self, context: &Context, session: &Session) -> Result<(), Failure> {
        let enabled = self.state == Switch::On;
        let request = pb::UpdateDomainMaintenanceRequest {
            page: self.read_page()?,
            cluster: session.cluster.clone(),
            service: self.find_service(session).await?,
            enabled,
        };
        let found = session.client.call(request).await?;
        let served = || found.domains.iter().filter(|domain| domain.redirect_to.is_empty());
        let state = if enabled { "shows the maintenance page" } else { "is served again" };
        let text = || served().map(|domain| format!("{} {state}.\n", domain.url)).collect();
        context.output.result(&found, || served().map(|domain| domain.name.clone()).collect(), text)
    }

    fn read_page(&self) -> Result<String, Failure> {
        let Some(path) = &self.page else { return Ok(String::new()) };
        if self.state == Switch::Off {
            return Err(Failure::usage("--page applies only to `on`"));
        }
        let page = berth_client::input::read_text(path)?;
        if page.trim().is_empty() {
            return Err(Failure::usage(format!("{path} is empty")));
        }
        Ok(page)
    }

    /// The name of a service has no dot.
    async fn find_service(&self, session: &Session) -> Result<String, Failure> {
        if !self.service.contains('.') {
            return self.find_by_name(session).await;
        }
        let domains = session.client.call(list(session, "")).await?.domains;
        let found = domains.into_iter().find(|domain| domain.name.eq_ignore_ascii_case(&self.service));
        found.map(|domain| domain.service).ok_or_else(|| {
            Failure::usage(format!("no service has the domain {}", self.service))
                .hint("see `berth domain list`")
        })
    }

    /// A project stands for its one service with a domain.
    async fn find_by_name(&self, session: &Session) -> Result<String, Failure> {
        let mut subject = Box::pin(Subject::find(session, Some(&self.service), Access::Change)).await?;
        if let Subject::Project(project) = &mut subject {
            let domains = session.client.call(list(session, "")).await?.domains;
            let has_domain =
                |service: &Service| domains.iter().any(|domain| domain.service == service.service_name());
            if project.services.iter().any(has_domain) {
                project.services.retain(has_domain);
            }
        }
        Ok(subject.only_service()?.service_name().to_owned())
    }
}
