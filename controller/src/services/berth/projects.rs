//! The handlers of projects. `berth-release` plans and executes, and `worker` runs it on the leader
//! (docs/design/releases.md).

use std::sync::Arc;
use std::time::Duration;

use berth_client::failure::to_status;
use berth_proto::admin::v1 as pb;
use berth_proto::admin::v1::projects_server::Projects;
use berth_state::command::Command;
use berth_state::state::View;
use berth_types::project::limits::{REQUEST_BYTES, SERVICES};
use berth_types::project::{Edit, Ending, Status as ReleaseStatus};
use prost::Message as _;
use tonic::{Request, Response};

use self::access::{Access, invalid};
use self::submission::{Mode, Submission};
use crate::api::handlers::{Handlers, RpcResult};
use crate::services::aws::ecs::diagnosis::Reader;

mod access;
mod bake;
mod calls;
mod facts;
mod journal;
mod origin;
mod record;
mod render;
mod repository;
mod rollback;
mod submission;
pub(crate) mod worker;

// The CLI refuses a larger project before it builds anything.
const _: () = assert!(SERVICES == berth_proto::convention::PROJECT_SERVICES);

/// How long DescribeRelease waits for a change. Clients time out after 30 seconds.
const WAIT_FOR_CHANGE: Duration = Duration::from_secs(10);

impl Projects for Handlers {
    async fn deploy_project(
        &self,
        request: Request<pb::DeployProjectRequest>,
    ) -> RpcResult<pb::DeployProjectResponse> {
        let (_, extensions, request) = request.into_parts();
        let access = Access::new(self, &extensions, &request.cluster)?;
        if request.encoded_len() > REQUEST_BYTES {
            return Err(invalid(format!(
                "The project is larger than {REQUEST_BYTES} bytes. Split it into several projects."
            )));
        }
        if request.content.as_ref().is_none_or(|it| it.express.is_none() && it.stacks.is_none()) {
            access.require_listing()?;
        }
        let (mode, token) = (Mode::of(request.plan_only, request.dry_run), request.client_token().to_owned());
        let read =
            berth_process::compute::run_for_request(|| berth_release::content::read(request, SERVICES));
        let submission = Submission::new(access, read.await.map_err(to_status)?, token);
        Box::pin(submission.run(mode)).await.map(Response::new)
    }

    async fn roll_back_project(
        &self,
        request: Request<pb::RollBackProjectRequest>,
    ) -> RpcResult<pb::DeployProjectResponse> {
        let (_, extensions, request) = request.into_parts();
        let submission =
            Box::pin(Submission::of_rollback(Access::new(self, &extensions, &request.cluster)?, &request))
                .await?;
        Box::pin(submission.run(Mode::of(false, request.dry_run))).await.map(Response::new)
    }

    async fn cancel_release(
        &self,
        request: Request<pb::CancelReleaseRequest>,
    ) -> RpcResult<pb::CancelReleaseResponse> {
        let (_, extensions, request) = request.into_parts();
        let access = Access::new(self, &extensions, &request.cluster)?;
        loop {
            let view = access.view().await?;
            let (key, project, _) = access.release(&view, &request.project, request.release)?;
            let open: Vec<_> =
                project.open().filter(|it| [0, it.number].contains(&request.release)).collect();
            let mut commands = Vec::new();
            for release in &open {
                access.require_change(release)?;
                let reason = format!("release {} was cancelled by {}", release.number, access.arn(&view));
                let ending = Ending {
                    status: ReleaseStatus::Cancelled,
                    at: self.shared().now(),
                    reason,
                    ..Ending::default()
                };
                commands.push(record::edit(key, release.number, vec![Edit::End(ending)]));
            }
            if commands.is_empty() {
                return Ok(Response::new(pb::CancelReleaseResponse::default()));
            }
            if let Some(after) = access.calls.commit(Command::Together(commands)).await? {
                let ended = open.iter().filter_map(|it| after.projects.get(key)?.release(it.number));
                let releases = ended.map(|it| render::release(key, it, &after)).collect();
                return Ok(Response::new(pb::CancelReleaseResponse { releases }));
            }
        }
    }

    async fn describe_release(
        &self,
        request: Request<pb::DescribeReleaseRequest>,
    ) -> RpcResult<pb::DescribeReleaseResponse> {
        let reader = Reader::of(&request);
        let (_, extensions, request) = request.into_parts();
        let access = Access::new(self, &extensions, &request.cluster)?;
        let view = access.view().await?;
        let (key, _, first) = access.release(&view, &request.project, request.release)?;
        let (mut release, mut views) = (Arc::clone(first), self.shared().parts.consensus.views());
        let has_changed = |whole: &View| {
            let region = whole.in_region(access.calls.region.as_ref());
            let Some(now) = region.projects.get(key).and_then(|it| it.release(first.number)) else {
                return true;
            };
            release = Arc::clone(now);
            now.ending.is_some() || now.generation > request.after_generation.try_into().unwrap_or(0)
        };
        // Without a change, the response is the release as it is.
        drop(tokio::time::timeout(WAIT_FOR_CHANGE, views.wait_for(has_changed)).await);
        let release = Some(render::diagnosed(key, &release, &access.calls.view(), &reader));
        Ok(Response::new(pb::DescribeReleaseResponse { release }))
    }

    async fn list_releases(
        &self,
        request: Request<pb::ListReleasesRequest>,
    ) -> RpcResult<pb::ListReleasesResponse> {
        let reader = Reader::of(&request);
        let (_, extensions, request) = request.into_parts();
        let access = Access::new(self, &extensions, &request.cluster)?;
        let (view, mut releases) = (access.view().await?, Vec::new());
        if let Some((key, project)) = access.project(&view, &request.project)? {
            let visible = project.releases.iter().rev().filter(|it| access.may_read(it));
            releases.extend(visible.map(|it| pb::Release {
                notes: Vec::new(),
                found: Vec::new(),
                left: Vec::new(),
                ..render::diagnosed(key, it, &view, &reader)
            }));
        }
        Ok(Response::new(pb::ListReleasesResponse { releases }))
    }
}
