//! Benchmarks how fast and how tightly scale-out packs waiting tasks onto new machines. Run by `make bench`; the
//! results are only printed.

use std::time::Instant;

use berth_planners::Policy;
use berth_planners::autoscaling::{explain, plan};
use berth_proto::ecs::v1 as pb;
use berth_scheduler::service;
use berth_state::command::Command;
use berth_state::fixture;
use berth_state::fixture::{Machine, SeededRng};
use berth_types::autoscaling::{Command as GroupCommand, Driver, Group, Shape};
use berth_types::core::id::Ids;
use berth_types::core::wire::Wire;
use berth_types::ecs::capacity_provider::CapacityProvider;
use berth_types::ecs::service::Service;

const TASKS: u32 = 10_000;
const NAME: &str = "pool";
/// The CPU units and MiB of memory of the largest machine type. The other types are a half and a quarter of this size.
const LARGEST: (u32, u32) = (16 * 1024, 32 * 1024);

fn main() {
    for services in [100, 1_000, 5_000] {
        measure(services);
    }
}

fn empty_group() -> Machine {
    let mut machine = Machine::new();
    let shape = |part: u32| Shape {
        name: format!("1/{part}"),
        cpu_units: LARGEST.0 / part,
        memory_mib: LARGEST.1 / part,
        ..Shape::default()
    };
    let driver = Driver { name: NAME.into(), shapes: [1, 2, 4].map(shape).into(), ..Driver::default() };
    machine.must_apply(GroupCommand::PutDriver(Box::new(driver)).into());
    let zones = ["a", "b", "c"].map(str::to_owned).into();
    let group = Group { name: NAME.into(), driver: NAME.into(), max: TASKS, zones, ..Group::default() };
    machine.must_apply(GroupCommand::PutGroup(Box::new(group)).into());
    let status = Some(pb::ManagedScalingStatus::Enabled.into());
    let group = pb::AutoScalingGroupProvider {
        auto_scaling_group_arn: Some(NAME.into()),
        managed_scaling: Some(pb::ManagedScaling { status, ..Default::default() }),
        ..Default::default()
    };
    let spec =
        Wire::new(pb::CapacityProvider { auto_scaling_group_provider: Some(group), ..Default::default() });
    let provider = CapacityProvider { name: NAME.into(), cluster: None, created_at: fixture::START, spec };
    machine.must_apply(Command::PutCapacityProvider(Box::new(provider)));
    machine
}

#[expect(clippy::print_stdout, clippy::disallowed_methods, reason = "a benchmark reads the clock and prints")]
fn measure(services: u32) {
    let (mut machine, mut dice, mut ids) = (empty_group(), SeededRng::new(1), Ids::from_seed(1));
    let item = pb::CapacityProviderStrategyItem {
        capacity_provider: Some(NAME.into()),
        weight: Some(1),
        base: None,
    };
    let spec = Wire::new(pb::Service { capacity_provider_strategy: vec![item], ..Default::default() });
    let (count, mut cpu_units, mut memory_mib) = (TASKS / services, 0, 0);
    for number in 0..services {
        let (name, size) = (format!("s{number}"), (128 + dice.small(3968), 128 + dice.small(8064)));
        let definition = fixture::definition(&name, 1, size.0, size.1);
        machine.define(&definition);
        let wanted = Service { spec: spec.clone(), ..fixture::service(&name, count, &definition.key) };
        machine.create(&wanted);
        for command in
            service::plan(&machine.state, &wanted.key, machine.now, &Policy::default(), &mut ids).commands
        {
            machine.must_apply(command);
        }
        (cpu_units, memory_mib) = (cpu_units + count * size.0, memory_mib + count * size.1);
    }
    let (state, began) = (&machine.state, Instant::now());
    std::hint::black_box(plan(state, state, NAME, machine.now, &mut ids));
    let took = began.elapsed().as_millis();
    let group = state.asg().group(NAME).expect("the group was created");
    let planned = explain(state, &state.asg().drivers, group, machine.now);
    let (tasks, machines) = (planned.waiting_tasks, planned.needed);
    let bound = cpu_units.div_ceil(LARGEST.0).max(memory_mib.div_ceil(LARGEST.1));
    let excess = (f64::from(machines) / f64::from(bound) - 1.0) * 100.0;
    println!(
        "scale-out plan, {tasks} tasks of {services} sizes: {took} ms, {machines} machines, lower bound {bound} (+{excess:.1} %)"
    );
}
