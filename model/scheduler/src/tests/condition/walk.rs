//! Plants each kind of condition, finds it in the API's list, the metric and the chat, and applies its cure. It then
//! does all that again, because a cure must not turn off what noticed the fault.
//! `tests/e2e/console/conditions.py` does that with real processes, `berth status` and the console.

use std::sync::Arc;

use berth_proto::admin::v1::Reconciler;
use berth_proto::peer::v1::{BlobRoom, Inspection};
use berth_state::command::Command;
use berth_state::condition::view;
use berth_state::fixture::service_key;
use berth_types::access::grace::Grace;
use berth_types::condition::{Heartbeat, Kind};
use berth_types::core::id::{InstanceId, TaskDefinitionKey};
use berth_types::ecs::container_instance::{ContainerInstance, InstanceStatus};
use berth_types::ecs::instance_health::{Fault, FaultKind};
use berth_types::ecs::service::Rollout;
use berth_types::events::outbox::{Attempt, Delivery, DeliveryError, Origin};
use berth_types::{autoscaling, cloudwatch, ecs, host, iam};
use serde_json::json;

use super::site::{DAY, HOUR, MINUTE, Site};
use crate::tests::json::message;

type Step = fn(&mut Site);

/// Returns how a kind is planted and cured. The match has no wildcard, so a new kind needs a row.
fn steps(kind: Kind) -> (Step, Step) {
    match kind {
        Kind::NoLeader => (|it| it.observed.lacks_quorum = true, |it| it.observed.lacks_quorum = false),
        Kind::ControllerDown => (|it| it.observed.controllers[1].reachable = false, |it| it.power(2, true)),
        Kind::ControllerClock => (
            |it| it.observed.controllers[1].clock_offset_ms = Some(9_000),
            |it| it.observed.controllers[1].clock_offset_ms = Some(0),
        ),
        Kind::StateDiffers => (
            |it| it.observed.controllers[1].state_differs = Some(true),
            |it| drop(it.observed.controllers.remove(1)),
        ),
        Kind::StateRolledBack => (
            |site| {
                site.observed.samples.values_mut().for_each(|sample| sample.manifest_generation = u64::MAX)
            },
            |site| site.observed.samples.values_mut().for_each(|sample| sample.manifest_generation = 0),
        ),
        Kind::StateSize => (
            |site| site.observed.state_bytes.0 = site.observed.state_bytes.1 / 10 * 9,
            |site| site.observed.state_bytes.1 *= 2,
        ),
        Kind::LimitNear => (many_repositories, |it| it.state.ecr.repositories.clear()),
        Kind::ReconcilerStuck => (
            |it| {
                it.observed.reconcilers.push(Reconciler {
                    quarantined_keys: [("web".into(), "panic".into())].into(),
                    ..Default::default()
                })
            },
            |it| it.observed.reconcilers.clear(),
        ),
        Kind::ContentMissing => (|it| inspection(it).missing_blobs = 3, repair_controller),
        Kind::CannotStart => (|site| super::servers::fail_start(site, "berth-proxy"), repair_controller),
        Kind::HostLost => (|it| it.power(it.database_host(), false), |it| it.power(it.database_host(), true)),
        Kind::HostImpaired => (
            |it| {
                it.commit(Command::SetInstanceFaults(
                    spare(it).id,
                    vec![Fault { kind: FaultKind::Starts, message: "no start".into() }],
                ))
            },
            |it| it.commit(Command::SetInstanceFaults(spare(it).id, Vec::new())),
        ),
        Kind::PortClosed => (super::ports::limit_side_port, super::ports::follow_cure),
        Kind::HostDraining => {
            (|it| set_status(it, InstanceStatus::Draining), |it| set_status(it, InstanceStatus::Active))
        }
        Kind::HostRemoved => {
            (revoke, |it| it.commit(Command::DeregisterInstance { id: spare(it).id, force: true }))
        }
        Kind::NoHosts => (remove_hosts, add_host),
        Kind::CapacityGroup => (
            |it| {
                drop(it.state.asg.groups.insert(
                    "pool".into(),
                    Arc::new(autoscaling::Group { name: "pool".into(), ..Default::default() }),
                ))
            },
            |it| it.state.asg.groups.clear(),
        ),
        Kind::ServiceUnhealthy => (|it| it.crashing = "web", |it| it.crashing = ""),
        Kind::DeploymentFailed => (fail_deployment, |it| it.deploy("web", json!({}))),
        Kind::DeploymentStuck => {
            (|it| it.deploy("web", json!({"memory": 2_000})), |it| it.deploy("web", json!({})))
        }
        Kind::ReleaseFailed => (super::releases::fail, |it| it.deploy("web", json!({}))),
        Kind::ReleaseStuck => (super::releases::stall, super::releases::cancel),
        Kind::NoSpareRoom => (
            |it| drop(it.observed.indispensable.insert(InstanceId::new(1), "web would stay down".into())),
            |it| it.observed.indispensable.clear(),
        ),
        Kind::ImageUnavailable => (super::obstacles::drop_image, |site| site.deploy("web", json!({}))),
        Kind::RegistryUnavailable => (super::obstacles::revoke_login, super::obstacles::clear),
        Kind::SecretUnavailable => (super::obstacles::delete_secret, super::obstacles::clear),
        Kind::ReplicasShareHost => (
            |it| {
                scale(it, "pair", 0, json!({}));
                it.update("pair", json!({"desiredCount": 2, "placementStrategy": {"items": [{"type": "binpack", "field": "memory"}]}}));
            },
            |it| it.update("pair", json!({"desiredCount": 3, "placementStrategy": {}})),
        ),
        Kind::PriorityAboveCeiling => (
            |site| {
                site.update("web", json!({"priority": 5}));
                // As if an earlier version had stored it, for a key that has been deleted since.
                let service = Arc::make_mut(
                    site.state.services.get_mut(&berth_state::fixture::service_key("web")).unwrap(),
                );
                assert!(std::mem::take(&mut service.records.is_priority_permitted));
                service.created_by = "arn:aws:iam::000000000000:user/team".to_owned();
            },
            |site| site.update("web", json!({"priority": 0})),
        ),
        Kind::TaskWaiting => (queue_task, stop_queued_task),
        Kind::HostCopied => (super::identity::boot_copy, super::identity::forget),
        Kind::HostAddressChanged => (super::identity::change_address, super::identity::forget),
        Kind::HostRolledBack => (|it| super::identity::roll_back(it, spare(it).id), super::identity::forget),
        Kind::VolumeRolledBack => (
            |it| super::identity::roll_back(it, InstanceId::new(it.database_host())),
            super::identity::accept,
        ),
        Kind::UsageUnknown => (
            |it| it.observed.samples.values_mut().next().unwrap().unmeasured_containers = 2,
            |it| it.observed.samples.values_mut().next().unwrap().unmeasured_containers = 0,
        ),
        Kind::HostDisk => (
            |it| it.observed.samples.values_mut().next().unwrap().disk_full_in_seconds = Some(200_000),
            |it| it.fill(10.0),
        ),
        Kind::ControllerDisk => (
            |it| {
                inspection(it).room =
                    Some(BlobRoom { capacity_bytes: 20 << 30, left_bytes: 900 << 20, ..Default::default() })
            },
            repair_controller,
        ),
        Kind::KeptCopy => (|it| inspection(it).kept_copies.push("set-aside".into()), repair_controller),
        Kind::Certificate => (refuse_renewal, |it| it.ca_error = ""),
        Kind::CertificateFile => {
            (|it| inspection(it).certificate_files = [("api.pem".into(), 0)].into(), repair_controller)
        }
        Kind::DomainUnrouted => (add_domain, |it| it.state.gateways.domains.clear()),
        Kind::VersionsMixed => (
            |it| it.observed.controllers[1].version = "0".into(),
            |it| it.observed.controllers[1].version = "1".into(),
        ),
        Kind::TimeZonesOld => (use_old_time_zones, |it| it.observed.time_zones_year = None),
        Kind::Backup => (|it| it.store_error = "access denied", |it| it.store_error = ""),
        Kind::BackupHistory => (super::identity::find_other_history, super::identity::take_store_over),
        Kind::ImageUnsaved => (|it| use_local_image(it, true), |it| use_local_image(it, false)),
        Kind::Ingress => (|it| set_ingress(it, "own"), |it| set_ingress(it, "")),
        Kind::Reboot => (fail_reboot, |it| {
            berth_validation::reboot::cancel(&it.state).into_iter().for_each(|command| it.commit(command))
        }),
        Kind::GroupSharesHost => (label_group, |it| it.update("other", json!({"desiredCount": 0}))),
        Kind::VolumeWriters => (share_volume, |it| it.deploy("other", json!({}))),
        Kind::AccessRules => (|it| it.state.grace = Grace::Since(it.now), |it| it.state.grace = Grace::Ended),
        Kind::AccessKeyExpiry => (add_key, |it| it.state.keys.clear()),
        Kind::ScheduleFailed => (fail_schedule, |it| it.crashing = ""),
        Kind::StackFailed => (fail_stack, |it| it.state.stacks.stacks.clear()),
        Kind::RuleFailing => (|it| deliver(it, true, false), |it| deliver(it, true, true)),
        Kind::Alarm => (raise_alarm, |it| it.state.cloudwatch.alarms.clear()),
        Kind::WebhookFailing => (|it| deliver(it, false, false), |it| deliver(it, false, true)),
        Kind::HeartbeatFailing => (|it| beat(it, "404"), |it| beat(it, "")),
    }
}

#[test]
fn each_kind_is_listed_measured_announced_and_resolved() {
    let failed =
        Vec::from_iter(Kind::ALL.iter().filter(|kind| std::panic::catch_unwind(|| walk(**kind)).is_err()));
    assert!(failed.is_empty(), "{failed:?}");
}

fn walk(kind: Kind) {
    let mut site = Site::new();
    for _ in 0..2 {
        plant_and_cure(&mut site, kind);
        site.chat.clear();
    }
}

fn plant_and_cure(site: &mut Site, kind: Kind) {
    let (plant, cure) = steps(kind);
    plant(site);
    for _ in 0..30 {
        if site.chat.is_empty() {
            site.run(HOUR);
        }
    }
    let listed = site.listed();
    let condition = listed
        .conditions
        .iter()
        .find(|it| it.kind == kind.name())
        .unwrap_or_else(|| panic!("{kind:?}: {listed:?}"));
    assert!(
        listed.sections.iter().any(|it| it.name == condition.section && it.status == condition.severity),
        "{listed:?}"
    );
    assert_eq!(listed.healthy, condition.severity == "warning", "{listed:?}");
    assert!(
        view::series(&site.state, site.now)
            .any(|labels| labels[0].1 == condition.id && labels[3].1 == "firing"),
        "{kind:?}"
    );
    let (id, advice) = (format!("({})", condition.id), format!("Cure: {}.", condition.cure));
    assert!(
        matches!(&site.chat[..], [only] if only.contains(&id) && only.contains(&advice)),
        "{kind:?}: {:#?}",
        site.chat
    );
    cure(site);
    site.run(4 * HOUR);
    assert!(
        matches!(&site.chat[..], [_, end] if end.starts_with("Resolved") && end.contains(&id)),
        "{kind:?}: {:#?}",
        site.chat
    );
    assert_eq!((site.listed().conditions, view::series(&site.state, site.now).count()), (Vec::new(), 0));
}

fn inspection(site: &mut Site) -> &mut Inspection {
    site.observed.inspections.get_mut("2").unwrap()
}

fn repair_controller(site: &mut Site) {
    *inspection(site) = Inspection::default();
}

/// Returns a host without the database.
fn spare(site: &Site) -> ContainerInstance {
    let others = [0, 1].map(|step| InstanceId::new((site.database_host() + step) % 3 + 1));
    let mut others = others.into_iter().filter_map(|id| site.state.instance(id));
    ContainerInstance::clone(others.find(|host| host.status != InstanceStatus::Inactive).unwrap())
}

/// Creates the service, unless the first round has.
fn scale(site: &mut Site, name: &str, count: u32, container: serde_json::Value) {
    if site.state.service(&service_key(name)).is_some() {
        site.update(name, json!({"desiredCount": count}));
    } else {
        site.create(name, count, container);
    }
    site.run(MINUTE);
}

fn set_status(site: &mut Site, status: InstanceStatus) {
    let change = ecs::command::SetInstanceStatus {
        ids: vec![spare(site).id],
        status,
        deadline: None,
        stop_standalone: false,
    };
    site.commit(Command::SetInstanceStatus(change));
}

fn many_repositories(site: &mut Site) {
    (0..8_001)
        .for_each(|number| drop(site.state.ecr.repositories.insert(number.to_string(), Default::default())));
}

fn revoke(site: &mut Site) {
    let (id, now) = (spare(site).id, site.now);
    let host = json!({"id": "h", "name": "m", "cluster": "default", "token_id": "", "agent": {"current": [], "renewed_at": now}, "joined_at": now, "revoked_at": now});
    site.state.hosts.hosts.insert("h".into(), Arc::new(serde_json::from_value::<host::Host>(host).unwrap()));
    site.state.hosts.owners.insert(id, "h".into());
    site.commit(Command::SetInstanceConnected { id, connected: false });
}

fn remove_hosts(site: &mut Site) {
    ["web", "db"].into_iter().for_each(|name| site.update(name, json!({"desiredCount": 0})));
    site.run(MINUTE);
    site.state.volumes.clear();
    let registered = site.state.instances().filter(|host| host.status != InstanceStatus::Inactive);
    for id in Vec::from_iter(registered.map(|host| host.id)) {
        site.commit(Command::DeregisterInstance { id, force: true });
    }
}

fn add_host(site: &mut Site) {
    let number = site.state.instances().count() as u128 + 1;
    site.register(berth_state::fixture::instance(number, "a", 1, 1));
}

/// Halts a deployment as the circuit breaker does.
fn fail_deployment(site: &mut Site) {
    site.deploy("web", json!({}));
    let primary =
        &mut Arc::make_mut(site.state.services.get_mut(&service_key("web")).unwrap()).deployments[0];
    (primary.rollout, primary.trouble.halted) = (Rollout::Failed, true);
}

fn queue_task(site: &mut Site) {
    site.define("large", json!({"memory": 2_000}));
    let (request, mut admission) =
        (message(&json!({"taskDefinition": "large", "queue": {}})), site.admission());
    site.commit(crate::run_task::run(&request, &site.state, &mut admission).unwrap().command);
}

fn stop_queued_task(site: &mut Site) {
    let tasks = site.state.tasks().filter(|task| task.is_queued()).map(|task| task.id).collect();
    let stop = ecs::command::StopTasks {
        service: None,
        tasks,
        code: ecs::task::StopCode::UserInitiated,
        reason: String::new(),
    };
    site.commit(Command::StopTasks(stop));
}

fn refuse_renewal(site: &mut Site) {
    site.issue(site.now.minus(60 * DAY - HOUR));
    site.ca_error = "CAA forbids it";
}

fn add_domain(site: &mut Site) {
    let domain = ecs::domain::Domain {
        redirect_to: None,
        name: "shop.example".into(),
        service: service_key("web"),
        gateway: "gone".into(),
        certificate: String::new(),
        is_from_file: false,
        has_dns_validation: false,
    };
    site.state.gateways.domains.insert(domain.name.clone(), Arc::new(domain));
}

fn use_old_time_zones(site: &mut Site) {
    site.schedule("cron(0 3 * * ? *)", "Europe/Berlin");
    site.observed.time_zones_year = Some(2020);
}

fn use_local_image(site: &mut Site, is_local: bool) {
    site.has_local_images = is_local;
    site.deploy("web", json!({}));
}

fn set_ingress(site: &mut Site, program: &str) {
    let request = message(&json!({"program": {"name": program}}));
    site.commit(berth_validation::ingress::update(&request, &|_| Vec::new(), &site.state).unwrap().1);
}

fn fail_reboot(site: &mut Site) {
    let mut host = spare(site);
    host.boot.failure = Some((site.now, "the command failed".into()));
    site.state.put_instance(host);
}

/// Placement keeps members apart, so this labels services that already share a host.
fn label_group(site: &mut Site) {
    let label = |site: &mut Site, family: &str, group: Option<&str>| {
        let key = TaskDefinitionKey { family: family.into(), revision: 1 };
        let definition = site.state.task_definitions.get_mut(&key).map(Arc::make_mut);
        definition.into_iter().for_each(|definition| definition.facts.service_group = group.map(Into::into));
    };
    label(site, "other", None);
    scale(site, "other", 3, json!({"memory": 600}));
    ["db", "other"].into_iter().for_each(|family| label(site, family, Some("pair")));
}

/// Adds a second writer, as an earlier version allowed.
fn share_volume(site: &mut Site) {
    scale(site, "other", 1, json!({}));
    let [database, other] =
        ["db", "other"].map(|name| site.state.service(&service_key(name)).unwrap().task_definition.clone());
    let claims = site.state.task_definition(&database).unwrap().facts.volumes.clone();
    Arc::make_mut(site.state.task_definitions.get_mut(&other).unwrap()).facts.volumes = claims;
    Arc::make_mut(site.state.volumes.get_mut(&("default".into(), "rows".to_owned())).unwrap())
        .services
        .insert("other".into());
}

fn add_key(site: &mut Site) {
    let key = iam::access_key::AccessKey {
        id: "AKIA1".into(),
        sealed_secret: Vec::new(),
        role: iam::access_key::Role::Admin,
        created_at: site.now.minus(300 * DAY),
        status: iam::access_key::KeyStatus::Active,
        last_used_at: Some(site.now),
        description: "deployments".into(),
        user: None,
        expires_at: Some(site.now.plus(20 * DAY)),
    };
    site.state.keys.insert(key.id.clone(), key);
}

fn fail_schedule(site: &mut Site) {
    site.schedule("rate(5 minutes)", "");
    site.crashing = "job";
}

fn fail_stack(site: &mut Site) {
    let stack = json!({
        "name": "shop", "id": "", "generation": 1, "sealed_key": [], "ancestors": [], "status": "UpdateFailed", "created_at": site.now,
        "is_protected": false, "resources": {}, "retired": {}, "outputs": [], "events": [], "change_sets": {},
    });
    site.state.stacks.stacks.insert("shop".into(), serde_json::from_value(stack).unwrap());
}

/// Makes one delivery for the chat's rule, or else for its webhook.
fn deliver(site: &mut Site, is_of_rule: bool, succeeds: bool) {
    let (rule, now) = (site.state.events.rules.values().next().unwrap().clone(), site.now);
    let origin = match is_of_rule {
        true => Origin::Rule { rule: rule.key.clone(), target: "topic".into() },
        false => Origin::Subscription(site.state.sns.subscriptions.keys().next().unwrap().clone()),
    };
    let _ = site.state.events.outbox.enqueue(
        &origin,
        Delivery::new("1".into(), rule.targets["topic"].target.clone(), "{}".into(), now),
        now,
    );
    site.settle(
        &origin,
        if succeeds {
            Attempt::Delivered(Vec::new())
        } else {
            Attempt::Failed(DeliveryError::new("Gone", "404"))
        },
    );
}

fn raise_alarm(site: &mut Site) {
    let alarm = cloudwatch::Alarm {
        name: "too many errors".into(),
        spec: Default::default(),
        subject: cloudwatch::AlarmInput::Alarms("TRUE".into()),
        is_enabled: true,
        updated_at: site.now,
        tags: Default::default(),
        generation: 1,
        standing: cloudwatch::AlarmStatus {
            state: cloudwatch::evaluate::AlarmState::Alarm,
            ..Default::default()
        },
        suppressor: None,
        sealed_urls: Vec::new(),
    };
    site.state.cloudwatch.alarms.insert(alarm.name.clone(), Arc::new(alarm));
}

fn beat(site: &mut Site, error: &str) {
    let heartbeat = Heartbeat {
        sealed_url: Vec::new(),
        masked_url: "https://monitor.example".into(),
        set_at: site.now,
        error: Some(error.into()),
    };
    site.state.conditions.heartbeat = Some(heartbeat);
}
