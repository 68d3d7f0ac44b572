//! Tests of what retains an image, and of how its space is freed.

use berth_proto::events::v1::EcsParameters;
use berth_types::ecr::{RETENTION_LEVEL, ROLLBACK_TAG};
use berth_types::events::target::{Destination, Target};
use berth_types::events::{Rule, RuleKey, RuleSpec, RuleTarget};

use super::*;

fn upgraded() -> Machine {
    let mut machine = machine();
    machine.must_apply(berth_state::command::Command::RaiseLevel(RETENTION_LEVEL));
    machine
}

/// Creates a service that has run the images 1 to `last` in turn, and returns its revisions.
fn deploy(machine: &mut Machine, last: u8) -> Vec<ServiceRevision> {
    let mut revisions = Vec::new();
    for number in 1..=last {
        push(machine, number, None);
        let task_definition = define(machine, number.into(), &format!("@{}", digest(number))).key;
        let (id, created_at) = (DeploymentId::new(number.into()), machine.now);
        let (spec, images, groups) = Default::default();
        revisions.push(ServiceRevision { id, task_definition, created_at, spec, images, groups });
    }
    let current = &revisions.last().unwrap().task_definition;
    machine.create(&fixture::service(WEB, 0, current));
    let mut service =
        berth_types::ecs::service::Service::clone(machine.state.service(&fixture::service_key(WEB)).unwrap());
    service.deployments = vec![fixture::deployment(last.into(), current)];
    service.records = Default::default();
    for revision in &revisions {
        service.records.revisions.insert(revision.id, revision.clone().into());
    }
    machine.state.put_service(service);
    revisions
}

#[test]
fn only_recent_deployments_retain_their_images() {
    let mut machine = upgraded();
    deploy(&mut machine, 6);
    assert!(view::Usage::at_level(web(&machine), &machine.state, RETENTION_LEVEL - 1).needs(&digest(1)));
    set(&mut machine, Setting::Lifecycle(Some(policy(&[keep(1)]))));
    assert_eq!(collect(&mut machine), [3, 4, 5, 6, 103, 104, 105, 106]);
    set(&mut machine, Setting::Tags { put: [(ROLLBACK_TAG.into(), "1".into())].into(), remove: Vec::new() });
    assert_eq!(collect(&mut machine), [5, 6, 105, 106]);
}

#[test]
fn force_gives_up_a_rollback_but_not_the_image_that_a_service_runs() {
    let mut machine = upgraded();
    let revisions = deploy(&mut machine, 3);
    delete(&mut machine, 1);
    let forced =
        |number| Deletion { digest: digest(number), tag: None, keeps_image: false, gives_up_rollbacks: true };
    machine.must_apply(
        Command::DeleteImages { repository: WEB.into(), deletions: [2, 3].map(forced).into() }.into(),
    );
    assert_eq!(collect(&mut machine), [1, 3, 101, 103]);
    assert!(
        revisions.iter().map(|it| view::deleted_image(it, &machine.state).is_some()).eq([false, true, false])
    );
}

#[test]
fn a_target_retains_the_image_that_it_will_run() {
    let task = |name: &str| {
        let parameters = EcsParameters { task_definition_arn: Some(name.into()), ..Default::default() };
        Target::plain(Destination::task("default", &parameters).unwrap())
    };
    for (target, kept) in [(task("arn:aws:ecs:r:0:task-definition/web:1"), 1), (task("web"), 2)] {
        let mut machine = upgraded();
        (1..=3).for_each(|number| push(&mut machine, number, Some(&number.to_string())));
        define(&mut machine, 1, ":1");
        define(&mut machine, 2, ":2");
        let (key, (pattern, schedule, description, role_arn)) =
            (RuleKey::new("default", "report"), Default::default());
        let rule = Rule {
            key: key.clone(),
            spec: RuleSpec { pattern, schedule, is_enabled: false, description, role_arn, kinds: 0 },
            scheduled_since: machine.now,
            targets: [("1".into(), RuleTarget { spec: Wire::default(), target: target.into() })].into(),
            tags: Default::default(),
        };
        machine.state.events.rules.insert(key, rule.into());
        set(&mut machine, Setting::Lifecycle(Some(policy(&[keep(1)]))));
        assert_eq!(collect(&mut machine), [kept, 3, 100 + kept, 103]);
    }
}

#[test]
fn a_schedule_retains_the_image_of_its_universal_target() {
    use berth_proto::schedules::v1 as api;

    let mut machine = upgraded();
    (1..=3).for_each(|number| push(&mut machine, number, Some(&number.to_string())));
    define(&mut machine, 1, ":1");
    let input = Some(r#"{"TaskDefinition": "web:1"}"#.into());
    let target = Some(api::Target { input, ..Default::default() });
    let call = Destination::Call { arn: String::new(), service: "ecs".into(), operation: "RunTask".into() };
    let schedule = berth_types::schedules::Schedule {
        group: "default".into(),
        name: "report".into(),
        spec: Wire::new(api::CreateScheduleRequest { target, ..Default::default() }),
        timing: berth_types::schedules::timing::Timing {
            expression: "rate(30 days)".into(),
            zone: String::new(),
            start: None,
            end: None,
            origin: machine.now,
            since: machine.now,
        },
        target: Target::plain(call).into(),
        created_at: machine.now,
        updated_at: machine.now,
        generation: 1,
    };
    machine.state.schedules.schedules.insert(("default".into(), "report".into()), schedule.into());
    let usage = view::Usage::of(web(&machine), &machine.state);
    assert_eq!([1, 2].map(|number| usage.needs(&digest(number))), [true, false]);
}

#[test]
fn a_full_store_claims_the_layers_of_deleted_images_but_not_those_of_a_push() {
    let mut machine = upgraded();
    upload(&mut machine, 150);
    (1..=2).for_each(|number| push(&mut machine, number, None));
    (1..=2).for_each(|number| delete(&mut machine, number));
    let check = pb::BatchCheckLayerAvailabilityRequest {
        repository_name: Some(WEB.into()),
        layer_digests: vec![digest(102).to_string()],
        ..Default::default()
    };
    let ((), touch) = validate::layer::touch(&check, &machine.state, machine.now, GRACE).unwrap();
    machine.must_apply(touch.unwrap());
    machine.must_apply(plan::reclaim(web(&machine)).unwrap().into());
    assert!(referenced(&machine.state).into_keys().eq([102, 150].map(digest)));
}
