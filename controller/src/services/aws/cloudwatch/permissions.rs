//! The IAM permissions that each CloudWatch operation requires.

use berth_proto::cloudwatch::v1 as pb;
use berth_state::state::State;
use berth_types::cloudwatch::dashboard;
use berth_validation::cloudwatch::alarm::tags_of;

use crate::api::authorization::{Needs, Operations, Resource, declare};

pub(super) fn declare(operations: &mut Operations) {
    operations.prefix("cloudwatch");
    operations.any_resource(&[
        "ListMetrics",
        "GetMetricData",
        "GetMetricStatistics",
        "DescribeAlarmsForMetric",
        "ListAlarmMuteRules",
        "ListDashboards",
    ]);
    declare!(operations, PutMetricDataRequest, |request, needs| {
        needs.key("cloudwatch:namespace", request.namespace());
    });
    alarms(operations);
    dashboards(operations);
    declare!(operations, PutAlarmMuteRuleRequest, |request, needs| {
        let view = needs.view;
        request_tags(&request.tags, needs);
        needs.on(tagged(&view.scope().alarm_mute_rule(request.name()), view));
        if let Some(targets) = &request.mute_targets {
            needs.on_each(&targets.alarm_names, |name| alarm(name, view));
        }
    });
    declare!(operations, GetAlarmMuteRuleRequest | DeleteAlarmMuteRuleRequest, |request, needs| {
        needs.on(tagged(&needs.view.scope().alarm_mute_rule(request.alarm_mute_rule_name()), needs.view));
    });
    declare!(operations, TagResourceRequest, |request, needs| {
        request_tags(&request.tags, needs);
        needs.on(tagged(request.resource_arn(), needs.view));
    });
    declare!(operations, UntagResourceRequest, |request, needs| {
        needs.tag_keys(&request.tag_keys);
        needs.on(tagged(request.resource_arn(), needs.view));
    });
    declare!(operations, ListTagsForResourceRequest, |request, needs| {
        needs.on(tagged(request.resource_arn(), needs.view));
    });
}

fn alarms(operations: &mut Operations) {
    declare!(operations, PutMetricAlarmRequest | PutCompositeAlarmRequest, |request, needs| {
        let actions = request.alarm_actions.iter().chain(&request.ok_actions);
        needs.keys("cloudwatch:AlarmActions", actions.chain(&request.insufficient_data_actions));
        request_tags(&request.tags, needs);
        needs.on(alarm(request.alarm_name(), needs.view));
    });
    declare!(operations, SetAlarmStateRequest, |request, needs| needs
        .on(alarm(request.alarm_name(), needs.view)));
    declare!(operations, DescribeAlarmHistoryRequest, |request, needs| {
        let name = Some(request.alarm_name()).filter(|name| !name.is_empty());
        needs.on(alarm(name.unwrap_or("*"), needs.view));
    });
    declare!(operations, DescribeAlarmsRequest, |request, needs| {
        let view = needs.view;
        let is_related = request.children_of_alarm_name.is_some() || request.parents_of_alarm_name.is_some();
        if request.alarm_names.is_empty() || is_related {
            needs.on(alarm("*", view));
        }
        needs.on_each(&request.alarm_names, |name| alarm(name, view));
    });
    declare!(
        operations,
        DeleteAlarmsRequest | EnableAlarmActionsRequest | DisableAlarmActionsRequest,
        |request, needs| {
            let view = needs.view;
            needs.on_each(&request.alarm_names, |name| alarm(name, view));
        }
    );
}

fn dashboards(operations: &mut Operations) {
    fn named(name: &str, view: &State) -> Resource {
        tagged(&dashboard::arn(name, view.scope()), view)
    }
    declare!(operations, PutDashboardRequest, |request, needs| {
        request_tags(&request.tags, needs);
        needs.on(named(request.dashboard_name(), needs.view));
    });
    declare!(operations, GetDashboardRequest, |request, needs| needs
        .on(named(request.dashboard_name(), needs.view)));
    declare!(operations, DeleteDashboardsRequest, |request, needs| {
        let view = needs.view;
        needs.on_each(&request.dashboard_names, |name| named(name, view));
    });
}

fn alarm(name: &str, view: &State) -> Resource {
    let tags = view.cloudwatch().alarm(name).into_iter().flat_map(|alarm| &alarm.tags);
    Resource::new(view.scope().alarm(name)).tags(tags)
}

fn tagged(arn: &str, view: &State) -> Resource {
    let tags = tags_of(arn, view).unwrap_or_default();
    Resource::new(arn).tags(tags.iter().map(|tag| (tag.key(), tag.value())))
}

fn request_tags(tags: &[pb::Tag], needs: &mut Needs<'_>) {
    needs.request_tags(tags.iter().map(|tag| (tag.key(), tag.value())));
}
