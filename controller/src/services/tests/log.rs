//! Tests of the log group operations.

use berth_proto::logs::v1 as pb;
use berth_proto::logs::v1::logs_client::LogsClient;

use super::controller::Controller;

#[tokio::test]
async fn describe_log_groups_reports_stored_bytes() {
    let controller = Controller::start().await;
    let mut logs = LogsClient::new(controller.signed());
    let log_group_name = Some("/ecs/web".to_owned());
    logs.create_log_group(pb::CreateLogGroupRequest { log_group_name, ..Default::default() }).await.unwrap();
    let described = logs.describe_log_groups(pb::DescribeLogGroupsRequest::default()).await.unwrap();
    let [group] = &described.into_inner().log_groups[..] else { panic!("there is one") };
    assert_eq!(group.stored_bytes, Some(super::admin::LOG_BYTES));
}
