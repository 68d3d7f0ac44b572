//! Benchmarks how fast tasks are placed, planned and applied, and how much memory they take. Run by `make bench`; the
//! results are only printed.

use std::collections::BTreeSet;
use std::hint::black_box;
use std::time::{Duration, Instant};

use berth_planners::Policy;
use berth_scheduler::placement::{CountScope, Placer, Request};
use berth_scheduler::service::plan;
use berth_scheduler::what_if;
use berth_state::command::Command;
use berth_state::fixture;
use berth_state::fixture::{CLUSTER, Machine, definition, instance, service, service_key};
use berth_types::core::id::{ClusterName, Ids, InstanceId, TaskId};
use berth_types::ecs::command::TaskReport;
use berth_types::ecs::placement::{PackField, PlacementRules, SpreadField, Strategy};
use berth_types::ecs::service::Service;
use berth_types::ecs::task::TaskStatus;
use berth_validation::placement::what_if::Question;

const ZONES: [&str; 3] = ["a", "b", "c"];

fn main() {
    for instances in [1_000, 5_000, 10_000] {
        let machine = fleet(instances);
        for (name, strategy) in strategies() {
            place(&machine, instances, name, strategy);
        }
    }
    for instances in [1_000, 5_000, 10_000] {
        call(&fleet(instances), instances);
    }
    for (instances, tasks) in [(1_000, 10_000), (5_000, 100_000)] {
        plan_and_apply(instances, tasks);
    }
    for memory_mib in [12_000, 24_000, 26_000] {
        foresee(memory_mib);
    }
    for services in [50, 500] {
        rehearse(services);
    }
}

fn strategies() -> [(&'static str, Vec<Strategy>); 7] {
    let attribute = |name: &str| Strategy::Spread(SpreadField::Attribute(name.to_owned()));
    let zone = || attribute("ecs.availability-zone");
    [
        ("random (plain)", vec![Strategy::Random]),
        ("default: zones, then instances", Vec::new()),
        ("spread over zones", vec![zone()]),
        ("binpack memory", vec![Strategy::Binpack(PackField::Memory)]),
        ("zones, then binpack memory", vec![zone(), Strategy::Binpack(PackField::Memory)]),
        ("zones, then 500 racks", vec![zone(), attribute("rack")]),
        ("binpack cpu, then zones", vec![Strategy::Binpack(PackField::Cpu), zone()]),
    ]
}

fn fleet(instances: u64) -> Machine {
    let mut machine = Machine::new();
    for number in 0..instances {
        let zone = ZONES[usize::try_from(number % 3).expect("a remainder of 3 fits in usize")];
        let mut host = instance(u128::from(number) + 1, zone, 64 * 1024, 256 * 1024);
        host.attributes.put("rack", Some(&format!("rack-{}", number % 500)));
        machine.register(host);
    }
    machine
}

fn place(machine: &Machine, instances: u64, name: &str, strategy: Vec<Strategy>) {
    const PLACEMENTS: u32 = 10_000;
    let rules = PlacementRules { constraints: Vec::new(), strategy };
    let (facts, cluster, key) =
        (definition("web", 1, 100, 128).facts, ClusterName::new(CLUSTER), service_key("web"));
    let (needs, leaving) = (facts.requirements(), BTreeSet::new());
    let begin = now();
    let mut placer = Placer::new(&Request {
        view: &machine.state,
        cluster: &cluster,
        is_fargate: false,
        rules: &rules,
        facts: &facts,
        images: Default::default(),
        counted: CountScope::Service { key: &key, leaving: &leaving },
        zone: None,
        seed: 1,
    });
    for _ in 0..PLACEMENTS {
        black_box(placer.place(&needs).expect("the fleet has room for the task"));
    }
    let took = begin.elapsed();
    print_line(&format!("{instances:>6} instances  {name:<32} {:>12} placements/s", rate(PLACEMENTS, took)));
}

/// Measures the placement work of a RunTask call that starts ten tasks.
fn call(machine: &Machine, instances: u64) {
    const CALLS: u32 = 200;
    let (rules, cluster) = (PlacementRules::default(), ClusterName::new(CLUSTER));
    let facts = definition("web", 1, 100, 128).facts;
    let needs = facts.requirements();
    let begin = now();
    for _ in 0..CALLS {
        let mut placer = Placer::new(&Request {
            view: &machine.state,
            cluster: &cluster,
            is_fargate: false,
            rules: &rules,
            facts: &facts,
            images: Default::default(),
            counted: CountScope::Group("family:web"),
            zone: None,
            seed: 1,
        });
        for _ in 0..10 {
            black_box(placer.place(&needs).expect("the fleet has room for the task"));
        }
    }
    print_line(&format!(
        "{instances:>6} instances  calls for ten tasks {:>25} calls/s",
        rate(CALLS, begin.elapsed())
    ));
}

fn plan_and_apply(instances: u64, tasks: u32) {
    let mut machine = fleet(instances);
    let web = definition("web", 1, 100, 128);
    machine.define(&web);
    machine.create(&Service { ..service("web", tasks, &web.key) });
    let (policy, key, mut ids) = (Policy::default(), service_key("web"), Ids::from_seed(1));
    let before = resident_bytes();
    let (mut planning, mut applying) = (Duration::ZERO, Duration::ZERO);
    loop {
        let view = machine.state.clone();
        let begin = now();
        let plan = plan(&view, &key, machine.now, &policy, &mut ids);
        planning += begin.elapsed();
        if plan.has_no_commands() {
            break;
        }
        let begin = now();
        plan.commands.into_iter().for_each(|command| drop(machine.must_apply(command)));
        applying += begin.elapsed();
    }
    let held = resident_bytes().saturating_sub(before) / u64::from(tasks);
    print_line(&format!(
        "{instances:>6} instances  plan {:>9} tasks/s, apply {:>9} tasks/s, together {:>9} tasks/s, {held} bytes a task",
        rate(tasks, planning),
        rate(tasks, applying),
        rate(tasks, planning + applying)
    ));
    report_all(&mut machine, instances, tasks);
}

/// Measures applying agent reports that mark every task RUNNING, one command per instance, and then encoding a
/// snapshot.
fn report_all(machine: &mut Machine, instances: u64, tasks: u32) {
    let mut commands = Vec::new();
    for number in 1..=instances {
        let instance = InstanceId::new(u128::from(number));
        let on: Vec<TaskId> = machine.state.tasks_on(instance).map(|task| task.id).collect();
        let observed = fixture::observation(1, TaskStatus::Running, machine.now);
        let reports = on.into_iter().map(|task| TaskReport { task, observed: observed.clone() });
        commands.push(Command::ReportTasks { instance, reports: reports.collect() });
    }
    let begin = now();
    commands.into_iter().for_each(|command| drop(machine.must_apply(command)));
    let took = begin.elapsed();
    let begin = now();
    let bytes = machine.state.encode_snapshot().len();
    let encoding = begin.elapsed();
    print_line(&format!(
        "{instances:>6} instances  report {:>9} tasks/s, snapshot {bytes} bytes in {encoding:?}",
        rate(tasks, took)
    ));
}

/// Measures "what if" and the check for `no-spare-room`, with 1,000 hosts and 2,000 services of five tasks.
fn foresee(memory_mib: u32) {
    const CHECKS: u32 = 20;
    let mut machine = fleet(1_000);
    for number in 0..2_000 {
        let definition =
            definition(&format!("s{number}"), 1, 100, memory_mib - number % 7 * memory_mib / 100);
        let service = service(&format!("s{number}"), 5, &definition.key);
        machine.define(&definition);
        machine.create(&service);
        let ids = u128::from(5 * number)..u128::from(5 * number + 5);
        let task =
            |id| fixture::service_task(id, 1 + id % 1_000, &definition, &service, service.deployments[0].id);
        machine.start(ids.clone().map(task).collect());
        ids.for_each(|id| machine.run(TaskId::new(id)));
    }
    let (usage, begin) = (what_if::Usage::new(), now());
    for check in 0..CHECKS {
        let time = machine.now.plus(Duration::from_secs(5) * check);
        black_box(what_if::risk::indispensable_hosts(&machine.state, &usage, time));
    }
    let check = begin.elapsed() / CHECKS;
    let [host, zone] = [1, 334].map(|count| {
        let (lost, begin) = ((1..).step_by(3).take(count).map(InstanceId::new).collect(), now());
        black_box(what_if::answer(
            &machine.state,
            &CLUSTER.into(),
            &Question::Without(lost),
            &usage,
            machine.now,
        ));
        begin.elapsed()
    });
    let percent = machine.state.instances().map(|it| it.held.memory_mib).sum::<u32>() / (10 * 256 * 1024);
    print_line(&format!(
        "  1000 instances, {percent} % reserved: no-spare-room {check:.1?} a check, what if {host:.1?} for a host, {zone:.1?} for a zone"
    ));
}

/// Measures the forecast of a dry run that creates services of which only a third fit.
fn rehearse(services: u32) {
    let mut machine = fleet(u64::from(services) / 25);
    let mut keys = BTreeSet::new();
    for number in 0..services {
        let definition = definition(&format!("s{number}"), 1, 100, 30_000);
        let service = service(&format!("s{number}"), 1, &definition.key);
        machine.define(&definition);
        machine.create(&service);
        keys.insert(service.key);
    }
    let question = Question::Deployments(keys);
    let usage = what_if::Usage::new();
    let begin = now();
    black_box(what_if::answer(&machine.state, &CLUSTER.into(), &question, &usage, machine.now));
    print_line(&format!("  a dry run of {services} services that do not all fit: {:.1?}", begin.elapsed()));
}

fn rate(count: u32, took: Duration) -> String {
    format!("{:.0}", f64::from(count) / took.as_secs_f64())
}

/// Returns the resident memory of this process, or 0 on systems without procfs.
fn resident_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap_or_default();
    line.trim().trim_end_matches(" kB").parse::<u64>().unwrap_or(0) * 1024
}

#[expect(clippy::disallowed_methods, reason = "a benchmark reads the clock")]
fn now() -> Instant {
    Instant::now()
}

#[expect(clippy::print_stdout, reason = "a benchmark prints its results")]
fn print_line(line: &str) {
    println!("{line}");
}
