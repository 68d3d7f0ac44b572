//! The service definition of CloudWatch.

use berth_proto::cloudwatch::v1 as pb;

use super::reconcile;
use crate::api::scope::request_scope;
use crate::background;
use crate::services::definition::{AwsService, Definition, routes};

pub(crate) static SERVICE: Definition = Definition {
    package: "berth.cloudwatch.v1",
    aws: Some(AwsService {
        signing_name: "monitoring",
        target_prefix: "GraniteServiceVersion20100801",
        query_version: "2010-08-01",
        is_strict: false,
        is_global: false,
    }),
    is_throttled: false,
    routes: routes![
        pb::alarms_server::AlarmsServer,
        pb::dashboards_server::DashboardsServer,
        pb::metrics_server::MetricsServer
    ],
    permissions: super::permissions::declare,
    reconcilers: &[reconcile::start_alarms],
    jobs: &[
        background::start::<super::alarm_action::AlarmActions>,
        background::start::<super::collect::Collector>,
        background::start::<super::remote_write::RemoteWrite>,
    ],
};

request_scope! {
    region:
    PutMetricDataRequest,
    ListMetricsRequest,
    GetMetricDataRequest,
    GetMetricStatisticsRequest,
    PutMetricAlarmRequest,
    PutCompositeAlarmRequest,
    DescribeAlarmsRequest,
    DescribeAlarmsForMetricRequest,
    DescribeAlarmHistoryRequest,
    SetAlarmStateRequest,
    DeleteAlarmsRequest,
    EnableAlarmActionsRequest,
    DisableAlarmActionsRequest,
    PutAlarmMuteRuleRequest,
    GetAlarmMuteRuleRequest,
    DeleteAlarmMuteRuleRequest,
    ListAlarmMuteRulesRequest,
    TagResourceRequest,
    UntagResourceRequest,
    ListTagsForResourceRequest,
    PutDashboardRequest,
    GetDashboardRequest,
    ListDashboardsRequest,
    DeleteDashboardsRequest,
}
