//! Asks "what if?", and then lets it happen.

use berth_proto::scheduler::v1::{HostSize, ShortfallCause as Cause};
use berth_scheduler::what_if::{Usage, risk};
use berth_state::fixture::service_key;
use berth_types::core::id::InstanceId;
use berth_types::ecs::placement::{Constraint, PackField, Strategy};
use berth_types::ecs::priority;
use berth_validation::placement::what_if::Question;

use crate::fleet::{CHECKED, DAEMON, PLAIN, Setting, WITH_VOLUME, shop_beside};
use crate::world::World;

const DISTINCT: Setting = |service, _| service.placement.constraints.push(Constraint::DistinctInstance);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Loss {
    Host,
    Zone,
}

/// Fills a few hosts so far that the loss of one is a close call.
fn random_fleet(seed: u64) -> World {
    fleet_that_loses(seed, Loss::Host)
}

fn fleet_that_loses(seed: u64, loss: Loss) -> World {
    let mut world = World::with_hosts(seed, &[]);
    let more_hosts = if loss == Loss::Zone { 2 + world.rng.below(5) } else { world.rng.below(4) };
    let sizes: Vec<u32> = (0..3 + more_hosts).map(|_| *world.rng.pick(&[4096, 4096, 6144])).collect();
    sizes.iter().for_each(|memory_mib| world.join(4096, *memory_mib));
    if world.rng.percent(30) {
        world.declare("logs", [0, 64, 128], 0, DAEMON);
    }
    let total: u32 = sizes.iter().sum();
    let left = if loss == Loss::Zone { total * 2 / 3 } else { total - 4096 };
    let target = left * (65 + world.rng.small(35)) / 100;
    for number in 10..50 {
        let rng = &mut world.rng;
        let size = [
            *rng.pick(&[1, 1, 1, 2, 3]),
            *rng.pick(&[0, 128, 256, 1024]),
            *rng.pick(&[256, 512, 768, 1024, 1536, 2560]),
        ];
        let setting: Setting = match rng.below(24) {
            0 => WITH_VOLUME,
            1 | 2 => DISTINCT,
            3..=5 => |service, _| service.bounds.maximum_percent = 100,
            6 => |service, _| service.placement.strategy.push(Strategy::Binpack(PackField::Memory)),
            7 => |service, _| service.placement.strategy.push(Strategy::Random),
            8..=15 => CHECKED,
            _ => PLAIN,
        };
        let (name, priority) = (format!("s{number}"), *rng.pick(&[-100, 0, 0, 0, 10]));
        world.declare(&name, size, priority, setting);
        world.tick();
        if world.state.service(&service_key(&name)).expect("the service was just created").refused.is_some() {
            world.update(service_key(&name), |update| update.desired_count = Some(0));
        }
        if world.state.instances().map(|host| host.held.memory_mib).sum::<u32>() >= target {
            break;
        }
    }
    world.pass(80);
    world
}

/// Returns whether the fleet was said to survive, and whether it did. Fails if some service does worse than was said.
fn ask_and_kill(mut world: World, loss: Loss) -> Result<(bool, bool), String> {
    let before = world.tasks_ever();
    world.pass(20);
    assert_eq!(world.tasks_ever(), before, "an unchanging fleet has moved a task");
    let host = 1 + u128::from(world.rng.below(world.agents.len() as u64));
    let zone = world.agents[&InstanceId::new(host)].offer.zone();
    let hosts = if loss == Loss::Zone { world.hosts_in(zone) } else { vec![host] };
    let answer =
        world.ask(&Question::Without(hosts.iter().copied().map(InstanceId::new).collect()), &Usage::new());
    let services: Vec<_> = world.state.services().filter(|it| !it.is_daemon()).cloned().collect();
    let counts =
        |world: &World| Vec::from_iter(services.iter().map(|it| world.running(it.key.name.as_str())));
    let had = counts(&world);
    hosts.into_iter().for_each(|host| world.cut_power(host, 10_000));
    let (left, top) = (counts(&world), services.iter().map(|it| priority::of_service(it)).max());
    for _ in 0..60 {
        world.pass(2);
        for ((service, left), has) in services.iter().zip(&left).zip(counts(&world)) {
            assert!(has >= *left || Some(priority::of_service(service)) < top, "{} was harmed", service.key);
        }
    }
    let survived = counts(&world).iter().zip(&had).all(|(has, had)| has >= had);
    for ((service, had), has) in services.iter().zip(had).zip(counts(&world)) {
        let is_named = answer.shortfalls.iter().any(|it| it.service == service.key.name.as_str());
        if has < had && !is_named {
            return Err(format!(
                "{} has {has} of {had} tasks: {answer:#?}\n{:#?}",
                service.key, service.events
            ));
        }
    }
    assert!(!answer.survives || world.is_steady(), "{answer:#?}");
    Ok((answer.survives, survived))
}

#[test]
fn survives_is_never_wrong() {
    report(&crate::for_each_seed(40, |seed| forecast_and_outcome(seed, Loss::Host)));
}

#[test]
fn survives_is_never_wrong_for_a_zone() {
    report(&crate::for_each_seed(20, |seed| forecast_and_outcome(seed, Loss::Zone)));
}

fn forecast_and_outcome(seed: u64, loss: Loss) -> (bool, bool) {
    ask_and_kill(fleet_that_loses(seed, loss), loss).unwrap_or_else(|error| panic!("seed {seed}: {error}"))
}

#[expect(clippy::print_stdout, reason = "docs/reference/performance.md quotes these counts")]
fn report(results: &[(bool, bool)]) {
    let [failed, too_careful, survived] = [(false, false), (false, true), (true, true)]
        .map(|kind| results.iter().filter(|result| **result == kind).count());
    println!(
        "survived as foretold: {survived}; failed as foretold: {failed}; survived against the forecast: {too_careful}"
    );
    assert!(too_careful <= 2 + failed / 5);
}

#[test]
fn the_oracle_detects_services_that_race_for_room() {
    assert!((0..200).any(|seed| {
        let mut world = random_fleet(seed);
        world.drops_recovery = true;
        ask_and_kill(world, Loss::Host).is_err()
    }));
}

#[test]
fn the_smallest_cure_works_and_a_smaller_host_does_not() {
    let cure = shop_beside(12, 0, PLAIN).without(1).cure;
    assert_eq!(cure, Some(HostSize { cpu_units: 0, memory_mib: 512, gpus: 0 }));
    for (memory_mib, shops) in [(512, 1), (384, 0)] {
        let mut world = shop_beside(12, 0, PLAIN);
        world.join(1024, memory_mib);
        world.cut_power(1, 1000);
        world.pass(60);
        assert_eq!(world.running("shop"), shops);
    }
}

#[test]
fn causes_are_told_apart() {
    let mut world = World::with_hosts(1, &[8192, 4096]);
    world.launch("db", 1, 256, 0, WITH_VOLUME);
    world.launch("large", 1, 5000, 0, PLAIN);
    world.declare("pair", [2, 0, 256], 0, DISTINCT);
    world.launch("preview", 1, 3500, -100, PLAIN);
    world.launch("shop", 1, 2048, 0, PLAIN);
    let answer = world.without(1);
    let causes: Vec<_> = answer.shortfalls.iter().map(|it| (it.service.as_str(), it.cause())).collect();
    assert_eq!(
        causes,
        [
            ("db0", Cause::Volume),
            ("large0", Cause::Room),
            ("pair", Cause::Constraint),
            ("preview0", Cause::Priority)
        ]
    );
    assert!(answer.summary.ends_with("db0, large0 and preview0 would stay down; pair would lack tasks."));
}

#[test]
fn memory_in_use_counts_although_the_reservations_fit() {
    let mut world = World::with_hosts(1, &[4096; 2]);
    world.launch("app", 4, 128, 0, PLAIN);
    for (used_mib, survives) in [(1024, true), (1025, false)] {
        let usage: Usage = world.state.tasks().map(|task| (task.id, used_mib)).collect();
        assert_eq!(world.ask(&Question::Without([InstanceId::new(1)].into()), &usage).survives, survives);
        assert_eq!(risk::indispensable_hosts(&world.state, &usage, world.now).is_empty(), survives);
    }
}

#[test]
fn the_warning_is_only_for_a_lack_of_room_among_several_hosts() {
    let warnings = |world: &World| risk::indispensable_hosts(&world.state, &Usage::new(), world.now);
    assert_eq!(
        warnings(&shop_beside(12, 0, PLAIN))[&InstanceId::new(1)],
        "shop0 would stay down for lack of room"
    );
    assert!(warnings(&shop_beside(12, -100, PLAIN)).is_empty());
    for (hosts, setting) in [(1, PLAIN), (2, WITH_VOLUME)] {
        let mut world = World::with_hosts(1, &vec![4096; hosts]);
        world.launch("app", 1, 512, 0, setting);
        assert!(warnings(&world).is_empty());
    }
}

#[test]
fn a_deployment_fits_if_and_only_if_that_was_foretold() {
    for (setting, memory_mib, fits) in
        [(PLAIN, 2048, true), (PLAIN, 2049, false), (WITH_VOLUME, 4096, true), (WITH_VOLUME, 99_000, false)]
    {
        let mut world = World::with_hosts(1, &[4096]);
        world.launch("app", 1, 2048, 0, setting);
        world.resize("app0", memory_mib);
        let answer = world.ask(&Question::Deployments([service_key("app0")].into()), &Usage::new());
        world.pass(60);
        assert_eq!((answer.survives, world.is_steady()), (fits, fits), "{answer:#?}");
    }
}

#[test]
fn nothing_is_replaced_without_a_quorum_or_in_a_partition() {
    let mut world = World::with_hosts(1, &[4096; 4]);
    world.launch("app", 4, 512, 0, PLAIN);
    let hosts = |count: u128| (1..=count).map(InstanceId::new).collect();
    let answer = world.ask(&Question::WithoutQuorum(hosts(1)), &Usage::new());
    assert_eq!(Vec::from_iter(answer.shortfalls.iter().map(|lack| lack.cause())), [Cause::Quorum]);
    assert!(answer.loses_quorum && !answer.survives && answer.steps.is_empty(), "{answer:#?}");
    assert!(world.ask(&Question::Drain(hosts(3)), &Usage::new()).survives);

    let answer = world.ask(&Question::Without(hosts(3)), &Usage::new());
    assert_eq!(Vec::from_iter(answer.shortfalls.iter().map(|lack| lack.cause())), [Cause::Partition; 3]);
    (1..=3).for_each(|host| world.cut_power(host, 10_000));
    world.pass(900);
    assert_eq!(world.tasks_ever(), 4);
    assert!(!world.ask(&Question::Without(hosts(1)), &Usage::new()).survives, "the others are silent too");
}
