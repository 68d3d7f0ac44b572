//! Tests of dry runs. `tests/e2e/compose_commands/dry_run.sh` has their permissions.

use berth_proto::admin::v1::DryRunRequest;
use berth_proto::admin::v1::dry_runs_client::DryRunsClient;
use berth_proto::ecs::v1 as ecs;
use futures::{TryStreamExt as _, stream};
use tonic::Code;

use super::cases;
use super::controller::exception;
use super::fixture::web_definition;

fn call(operation: &str, request: &impl prost::Message) -> DryRunRequest {
    DryRunRequest {
        request_type: format!("berth.ecs.v1.{operation}Request"),
        request: request.encode_to_vec(),
    }
}

cases!(
    "admin",
    (DryRun, Succeeded, a_call_sees_the_earlier_ones_and_nothing_is_stored, async |controller| {
        let (before, web) = (controller.view().revision(), || Some("web".to_owned()));
        let create = ecs::CreateServiceRequest {
            service_name: web(),
            task_definition: web(),
            desired_count: Some(1),
            ..Default::default()
        };
        let calls = [
            DryRunRequest::default(),
            call("CreateService", &create),
            call("RegisterTaskDefinition", &web_definition()),
            call("CreateService", &create),
            call("ExecuteCommand", &ecs::ExecuteCommandRequest::default()),
        ];
        let responses = DryRunsClient::new(controller.signed()).dry_run(stream::iter(calls)).await.unwrap();
        let codes: Vec<Code> =
            responses.into_inner().map_ok(|it| Code::from(it.code)).try_collect().await.unwrap();
        assert_ne!(codes[0], Code::Ok);
        assert_eq!(codes[1..], [Code::Ok, Code::Ok, Code::Unimplemented]);
        assert_eq!(controller.view().revision(), before);
    }),
    (DryRun, Succeeded, a_call_fails_if_an_older_controller_would_make_it_fail, async |controller| {
        controller.consensus.limit_level(0);
        let mut definition = web_definition();
        definition.container_definitions[0].docker_options =
            Some(ecs::DockerOptions { pids_limit: Some(9), ..Default::default() });
        let calls = [DryRunRequest::default(), call("RegisterTaskDefinition", &definition)];
        let responses = DryRunsClient::new(controller.signed()).dry_run(stream::iter(calls)).await.unwrap();
        let response = responses.into_inner().message().await.unwrap().unwrap();
        assert!(response.message.contains("Upgrade all controllers"), "{response:?}");
    }),
    (DryRun, Rejected, the_first_message_carries_no_call, async |controller| {
        let calls = stream::iter([call("RegisterTaskDefinition", &web_definition())]);
        assert_eq!(
            exception(DryRunsClient::new(controller.signed()).dry_run(calls).await),
            "InvalidParameterException"
        );
    }),
);
