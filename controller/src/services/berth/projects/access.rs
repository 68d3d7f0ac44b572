//! Who may read and change a project. It has no actions of its own, so that policies written for services and stacks suffice.

use std::sync::Arc;

use berth_proto::cloudformation::v1 as stacks;
use berth_proto::ecs::v1 as ecs;
use berth_proto::operation::Operation;
use berth_state::ecs::view::name;
use berth_state::project::view::find;
use berth_state::state::{RegionView, State};
use berth_types::core::error::{ApiError, Exception};
use berth_types::project::{Key, Project, Release};
use tonic::{Extensions, Status};

use super::calls::Calls;
use crate::api::authorization::probe::Probe;
use crate::api::error::{Error, IntoStatus as _, Unauthenticated};
use crate::api::handlers::{Handlers, note_cluster};
use crate::config::region::SelectedRegion;

/// The caller of one request.
pub(super) struct Access {
    pub(super) calls: Calls,
    probe: Probe,
}

pub(super) fn invalid(message: String) -> Status {
    ApiError::invalid(message).into_status()
}

// === impl Access ===

impl Access {
    pub(super) fn new(handlers: &Handlers, extensions: &Extensions, cluster: &str) -> Result<Self, Status> {
        let probe =
            extensions.get::<Probe>().cloned().ok_or(Error::Unauthenticated(Unauthenticated::NoPrincipal))?;
        let region = SelectedRegion::of(extensions).cloned();
        let view = handlers.shared().parts.consensus.view().in_region(region.as_ref());
        let cluster = name::cluster(Some(cluster).filter(|it| !it.is_empty()), &view).map_err(Error::from)?;
        note_cluster(Some(cluster.as_str()));
        Ok(Self {
            calls: Calls::new(handlers, probe.operations(), probe.principal().clone(), region, cluster),
            probe,
        })
    }

    pub(super) async fn view(&self) -> Result<RegionView, Status> {
        Ok(self.calls.shared.linearized_view(self.calls.region.as_ref()).await?)
    }

    pub(super) fn arn(&self, view: &State) -> String {
        self.probe.principal().arn(view.scope())
    }

    /// Finds a project. One that the caller may not read looks like one that does not exist.
    pub(super) fn project<'a>(
        &self,
        view: &'a State,
        name: &str,
    ) -> Result<Option<(&'a Key, &'a Arc<Project>)>, Status> {
        match find(view, &self.calls.cluster, name) {
            Some((key, project)) if project.releases.iter().rev().any(|it| self.may_read(it)) => {
                Ok(Some((key, project)))
            }
            _ => self.require_listing().map(|()| None),
        }
    }

    /// Returns the release of this number, or the newest for 0.
    pub(super) fn release<'a>(
        &self,
        view: &'a State,
        name: &str,
        number: i32,
    ) -> Result<(&'a Key, &'a Arc<Project>, &'a Arc<Release>), Status> {
        let (key, project) = self.project(view, name)?.ok_or_else(|| {
            invalid(format!("Project {name:.255} has no releases in cluster {}.", self.calls.cluster))
        })?;
        let number = if number == 0 { project.newest_number() } else { number };
        let release = project.release(number).ok_or_else(|| {
            invalid(format!("Project {name} has no release {number}, or no longer keeps it."))
        })?;
        self.require(self.may_read(release), "ecs:DescribeServices or cloudformation:DescribeStacks")?;
        Ok((key, project, release))
    }

    pub(super) fn require_listing(&self) -> Result<(), Status> {
        self.require(
            self.allows(&ecs::ListServicesRequest { cluster: self.cluster(), ..Default::default() }),
            "ecs:ListServices",
        )
    }

    pub(super) fn may_read(&self, release: &Release) -> bool {
        let service = |name: &String| {
            self.allows(&ecs::DescribeServicesRequest {
                cluster: self.cluster(),
                services: vec![name.clone()],
                ..Default::default()
            })
        };
        let stack = |name: &String| {
            self.allows(&stacks::DescribeStacksRequest { stack_name: Some(name.clone()), next_token: None })
        };
        release.services.iter().all(|(name, _)| service(name))
            && release.stacks.iter().all(stack)
            && (release.members().next().is_some() || self.require_listing().is_ok())
    }

    /// Fails unless the caller may change some part of the release. Each change is authorised when it is made; this check only
    /// keeps viewers from ending releases and from writing history.
    pub(super) fn require_change(&self, release: &Release) -> Result<(), Status> {
        let service = |name: &String| {
            self.allows(&ecs::UpdateServiceRequest {
                cluster: self.cluster(),
                service: Some(name.clone()),
                ..Default::default()
            })
        };
        let stack = |name: &String| {
            self.allows(&stacks::UpdateStackRequest { stack_name: Some(name.clone()), ..Default::default() })
                || self.allows(&stacks::CreateStackRequest {
                    stack_name: Some(name.clone()),
                    ..Default::default()
                })
        };
        let is_own = release.generation > 0 && release.created_by == self.arn(&self.calls.view());
        let may_change = is_own
            || release.services.iter().any(|(name, _)| service(name))
            || release.stacks.iter().any(stack);
        self.require(
            may_change,
            if release.stacks.is_empty() { "ecs:UpdateService" } else { "cloudformation:UpdateStack" },
        )
    }

    fn allows<R: Operation + 'static>(&self, request: &R) -> bool {
        self.probe.allows(R::PATH, request)
    }

    fn cluster(&self) -> Option<String> {
        Some(self.calls.cluster.to_string())
    }

    fn require(&self, is_allowed: bool, action: &str) -> Result<(), Status> {
        if is_allowed {
            return Ok(());
        }
        let text = format!(
            "User: {} is not authorized to perform: {action} in cluster {}",
            self.arn(&self.calls.view()),
            self.calls.cluster
        );
        Err(ApiError::new(Exception::AccessDenied, text).into_status())
    }
}
