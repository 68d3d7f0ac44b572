//! Tests of the operations of quarantine, and of its effect on credentials.

use berth_process::token::Signer;
use berth_proto::admin::v1 as pb;
use berth_proto::admin::v1::admin_client::AdminClient;
use berth_proto::admin::v1::quarantines_client::QuarantinesClient;
use berth_proto::agent::v1 as agent;
use berth_proto::guardduty::v1 as guardduty;
use berth_proto::guardduty::v1::guard_duty_client::GuardDutyClient;
use berth_state::command::Command;
use berth_types::core::id::{Ids, TaskId};
use berth_types::core::time::Timestamp;
use berth_types::ecs::quarantine::Command as Step;
use berth_types::ecs::task::TaskStatus;
use berth_validation::guardduty::report;

use super::cases;
use super::controller::{Controller, SignedChannel, exception};
use super::fixture::{id_of, small_definition};
use crate::api::auth::{Claims, TaskRole};

fn client(controller: &Controller) -> QuarantinesClient<SignedChannel> {
    QuarantinesClient::new(controller.signed())
}

/// Turns quarantine on, and returns a running task with a finding, which a filter suppresses if its family is `build`.
async fn suspect(controller: &Controller, family: &str) -> TaskId {
    let (status, mut detectors) = (Some("ENABLED".to_owned()), GuardDutyClient::new(controller.signed()));
    let additional_configuration =
        vec![guardduty::FeatureSetting { name: Some("EC2_AGENT_MANAGEMENT".into()), status: status.clone() }];
    let features = vec![guardduty::Feature {
        name: Some("RUNTIME_MONITORING".into()),
        status,
        additional_configuration,
        ..Default::default()
    }];
    let request = guardduty::CreateDetectorRequest { enable: Some(true), features, ..Default::default() };
    let detector_id = detectors.create_detector(request).await.unwrap().into_inner().detector_id;
    let builds = guardduty::Condition { equals: vec!["family:build".into()], ..Default::default() };
    let criterion = [("resource.ecsClusterDetails.taskDetails.group".to_owned(), builds)].into();
    let filter = guardduty::CreateFilterRequest {
        detector_id,
        name: Some("builds".into()),
        action: Some("ARCHIVE".into()),
        finding_criteria: Some(guardduty::FindingCriteria { criterion }),
        ..Default::default()
    };
    detectors.create_filter(filter).await.unwrap();
    client(controller)
        .update_quarantine(pb::UpdateQuarantineRequest { severity: "HIGH".into() })
        .await
        .unwrap();
    controller.define(small_definition(family)).await;
    let instance = controller.join("a").await;
    let id = id_of(&controller.run(family).await);
    controller.report_status(id, TaskStatus::Running);
    let finding_type = "Execution:Runtime/ReverseShell".to_owned();
    let detections = vec![agent::Detection { finding_type, task_id: id.to_string(), ..Default::default() }];
    let batch = agent::Detections { stream: 1, sequence: 1, detections };
    let now = Timestamp::from_unix_ms(controller.clock.unix_ms());
    let command =
        report::command(instance, None, Some(&batch), &controller.view(), (now, &mut Ids::from_seed(1)));
    controller.consensus.apply(command.unwrap()).unwrap();
    id
}

fn kill(controller: &Controller, task: TaskId) {
    controller.consensus.apply(Command::Quarantine(Step::Kill { task, survivors: Vec::new() })).unwrap();
}

#[tokio::test]
async fn issued_credentials_end_before_the_host_confirms_the_kill() {
    let controller = Controller::start().await;
    let id = suspect(&controller, "web").await;
    let role_arn = "arn:aws:iam::000000000000:role/web".to_owned();
    let task = Some(TaskRole { role_arn, task_id: id.to_string(), region: None, cluster: "default".into() });
    let claims = Claims { task, until_unix_ms: controller.clock.unix_ms() + 600_000, ..Claims::default() };
    let issued = controller.api.authenticator().issue(claims, &berth_process::entropy::Entropy::seeded(1));
    let signer = Signer::new(&issued.access_key_id, &issued.secret, controller.clock.clone())
        .with_session_token(Some(&issued.token));
    let mut as_task = AdminClient::new(SignedChannel::new(controller.channel(), signer));
    as_task.who_am_i(pb::WhoAmIRequest::default()).await.unwrap();
    kill(&controller, id);
    let denied = as_task.who_am_i(pb::WhoAmIRequest::default()).await.unwrap_err();
    assert_eq!(denied.code(), tonic::Code::Unauthenticated);
}

cases!(
    "admin",
    (DescribeQuarantine, Succeeded, a_suppressed_finding_causes_no_quarantine, async |controller| {
        suspect(&controller, "build").await;
        let found = client(&controller).describe_quarantine(pb::DescribeQuarantineRequest::default()).await;
        assert_eq!(found.unwrap().into_inner(), pb::Quarantine { severity: "HIGH".into(), tasks: vec![] });
    }),
    (UpdateQuarantine, Succeeded, turning_it_off_cancels_what_waits, async |controller| {
        suspect(&controller, "web").await;
        let request = pb::UpdateQuarantineRequest { severity: "OFF".into() };
        assert!(client(&controller).update_quarantine(request).await.unwrap().into_inner().tasks.is_empty());
    }),
    (UpdateQuarantine, Rejected, the_severity_is_required, async |controller| {
        let answer = client(&controller).update_quarantine(pb::UpdateQuarantineRequest::default()).await;
        assert_eq!(exception(answer), "InvalidParameterException");
    }),
    (ReleaseQuarantinedTask, Succeeded, a_stopped_task_is_released, async |controller| {
        let id = suspect(&controller, "web").await;
        kill(&controller, id);
        controller.report_status(id, TaskStatus::Stopped);
        let request = pb::ReleaseQuarantinedTaskRequest { task: id.to_string()[..8].to_owned() };
        client(&controller).release_quarantined_task(request).await.unwrap();
        assert_eq!(controller.view().quarantine().status(id), None);
    }),
    (ReleaseQuarantinedTask, Rejected, a_task_that_may_run_is_not_released, async |controller| {
        let id = suspect(&controller, "web").await;
        kill(&controller, id);
        let request = pb::ReleaseQuarantinedTaskRequest { task: id.to_string() };
        let answer = client(&controller).release_quarantined_task(request).await;
        assert_eq!(exception(answer), "InvalidParameterException");
    }),
);
