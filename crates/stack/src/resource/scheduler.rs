//! EventBridge Scheduler: schedules and their groups.

use serde_json::{Value, json};

use super::spec::Part::Update;
use super::spec::Source::Path;
use super::spec::{BASE, Call, Delete, Find, Read, Spec, named, reusable_name};
use super::step::Step;
use super::tag;

pub(super) const TYPES: &[Spec] = &[SCHEDULE, SCHEDULE_GROUP];

const SCHEDULER: Spec = Spec { service: "scheduler", ..BASE };

const SCHEDULE: Spec = Spec {
    name: "AWS::Scheduler::Schedule",
    naming: reusable_name("Name", 64),
    mutable: "Description EndDate FlexibleTimeWindow KmsKeyArn ScheduleExpression ScheduleExpressionTimezone StartDate \
        State Target",
    // The API cannot move a schedule to another group.
    immutable: "GroupName",
    required: "FlexibleTimeWindow ScheduleExpression Target",
    updates_in_place: |property, old, new| {
        property == "GroupName" && [old, new].iter().all(|it| it.is_null() || *it == "default")
    },
    find: Find::ByName(Read::At(Call("GetSchedule", by_name), "Arn")),
    create: Some(Read::At(Call("CreateSchedule", |r| r.except("", by_name(r))), "ScheduleArn")),
    attributes: &[("Arn", Path(""))],
    parts: &[Update("*", Call("UpdateSchedule", |r| r.except("", by_name(r))))],
    delete: Delete::Once(Call("DeleteSchedule", by_name)),
    ..SCHEDULER
};

const SCHEDULE_GROUP: Spec = Spec {
    name: "AWS::Scheduler::ScheduleGroup",
    naming: named("Name", 64),
    mutable: "Tags",
    find: Find::ByName(Read::At(Call("GetScheduleGroup", by_name), "Arn")),
    create: Some(Read::At(
        Call("CreateScheduleGroup", |r| json!({"Name": r.name(), "Tags": r.tags()})),
        "ScheduleGroupArn",
    )),
    attributes: &[("Arn", Path(""))],
    tags: Some(tag::BY_ARN),
    delete: Delete::Once(Call("DeleteScheduleGroup", by_name)),
    ..SCHEDULER
};

fn by_name(r: Step<'_>) -> Value {
    r.only("GroupName", json!({"Name": r.name()}))
}
