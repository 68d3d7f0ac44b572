//! The operations of scheduled jobs.

use berth_proto::jobs::v1 as jobs;
use berth_proto::jobs::v1::jobs_client::JobsClient;

use super::{MAX_RESPONSE_BYTES, Operation, ResponseFuture, RetrySafety, SignedChannel, never, safe};
use crate::json::HasDescriptor;

operations! { jobs, JobsClient:
    ListJobsRequest => ListJobsResponse by list_jobs, safe;
    DescribeJobRequest => DescribeJobResponse by describe_job, safe;
    PutJobRequest => PutJobResponse by put_job, safe;
    UpdateJobRequest => UpdateJobResponse by update_job, safe;
    RunJobRequest => RunJobResponse by run_job, never;
    DeleteJobRequest => DeleteJobResponse by delete_job, never;
}
described! { "berth.jobs.v1", jobs:
    ListJobsRequest, ListJobsResponse, DescribeJobRequest, DescribeJobResponse, PutJobRequest, PutJobResponse,
    UpdateJobRequest, UpdateJobResponse, RunJobRequest, RunJobResponse, DeleteJobRequest, DeleteJobResponse,
}
