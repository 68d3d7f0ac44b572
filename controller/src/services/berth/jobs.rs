//! The handlers of the jobs API, Berth's own API for schedules and scheduled rules.

use berth_proto::jobs::v1 as pb;
use berth_proto::jobs::v1::jobs_server::Jobs;
use berth_state::command::Outcome;
use berth_validation::schedules::job as validate;
use tonic::Request;

use crate::api::handlers::{Handlers, Reply};

pub(crate) mod definition;
mod permissions;
mod render;

impl Jobs for Handlers {
    fn list_jobs(&self, request: Request<pb::ListJobsRequest>) -> Reply<'_, pb::ListJobsResponse> {
        self.read(request, |request, view| {
            let page = validate::list(request, view)?;
            let jobs = page.items.iter().map(|key| render::job(key, view)).collect();
            Ok(pb::ListJobsResponse { jobs, next_token: page.next_token.unwrap_or_default() })
        })
    }

    fn describe_job(&self, request: Request<pb::DescribeJobRequest>) -> Reply<'_, pb::DescribeJobResponse> {
        self.read(request, |request, view| {
            let key = validate::describe(request, view)?;
            let runs =
                view.schedules().history(&key).into_iter().flat_map(|history| history.runs.values().rev());
            Ok(pb::DescribeJobResponse {
                job: Some(render::job(&key, view)),
                runs: runs.map(|run| render::run(run)).collect(),
            })
        })
    }

    fn put_job(&self, request: Request<pb::PutJobRequest>) -> Reply<'_, pb::PutJobResponse> {
        self.decide(request, validate::put, |done| {
            let is_changed = done.outcome != Outcome::Unchanged;
            Ok(pb::PutJobResponse { job: Some(render::job(&done.subject, &done.view)), is_changed })
        })
    }

    fn update_job(&self, request: Request<pb::UpdateJobRequest>) -> Reply<'_, pb::UpdateJobResponse> {
        self.change(request, validate::update, |key, view| {
            Ok(pb::UpdateJobResponse { job: Some(render::job(&key, view)) })
        })
    }

    fn run_job(&self, request: Request<pb::RunJobRequest>) -> Reply<'_, pb::RunJobResponse> {
        self.change(request, validate::run, |run, _| Ok(pb::RunJobResponse { run: Some(render::run(&run)) }))
    }

    fn delete_job(&self, request: Request<pb::DeleteJobRequest>) -> Reply<'_, pb::DeleteJobResponse> {
        self.change(request, validate::delete, |(), _| Ok(pb::DeleteJobResponse {}))
    }
}
