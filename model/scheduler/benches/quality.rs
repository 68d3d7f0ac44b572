//! Finds the fewest hosts that run a workload with churn, beside a lower bound and a model of Nomad's score, and counts
//! stranded GPUs. Run by `make bench`; the results are only printed.
//!
//! `BERTH_WORKLOAD` names a further workload. Each line of that file has: start minute, end minute, CPU units, MiB, GPUs
//! and replicas, separated by commas. Lines that begin with `#` are ignored.
#![expect(clippy::print_stdout, reason = "a benchmark prints its results")]

use berth_state::fixture::SeededRng;

#[path = "quality/policies.rs"]
mod policies;

use policies::{Fleet, Models, POLICIES, Size};

const SEEDS: u32 = 10;

/// Task sizes, each with its weight.
type Mix = &'static [(Size, u32)];

const FEW_LARGE: Mix =
    &[([256, 512, 0], 64), ([512, 1024, 0], 22), ([1024, 2048, 0], 12), ([2048, 14_336, 0], 2)];
const VARIED: Mix = &[
    ([128, 256, 0], 30),
    ([512, 512, 0], 20),
    ([256, 4096, 0], 20),
    ([2048, 1024, 0], 15),
    ([1024, 8192, 0], 15),
];
const WITH_GPUS: Mix = &[
    ([4096, 16_384, 0], 15),
    ([16_384, 65_536, 0], 15),
    ([4096, 16_384, 1], 30),
    ([12_288, 49_152, 1], 30),
    ([16_384, 65_536, 2], 7),
    ([65_536, 262_144, 8], 3),
];
const GPU_HOSTS: [(Size, Models); 4] = [
    ([98_304, 393_216, 8], 1),
    ([98_304, 393_216, 8], 2),
    ([32_768, 131_072, 2], 4),
    ([98_304, 393_216, 0], 0),
];

/// The models that the small GPU tasks of a workload name in turn. More than half take any.
const NAMED_MODELS: [Models; 7] = [0, 2, 0, 4, 0, 2 | 4, 0];

struct Deployment {
    minutes: std::ops::Range<u32>,
    size: Size,
    models: Models,
    replicas: u32,
}

fn main() -> Result<(), String> {
    let generated = |mix| (0..SEEDS).map(|seed| generate(mix, seed)).collect::<Vec<_>>();
    let mut workloads = vec![("few large tasks", generated(FEW_LARGE)), ("varied tasks", generated(VARIED))];
    if let Some(path) = std::env::var_os("BERTH_WORKLOAD") {
        let read =
            std::fs::read_to_string(&path).map_err(|error| error.to_string()).and_then(|text| parse(&text));
        workloads
            .insert(0, ("the file", vec![read.map_err(|error| format!("{}: {error}", path.display()))?]));
    }
    for (name, samples) in workloads {
        for cores in [4, 8] {
            let gpus = samples.iter().flatten().map(|it| it.size[2]).max().unwrap_or(0);
            println!("{name}, hosts of {cores} cores and {} GiB", 4 * cores);
            compare(&samples, [1024 * cores, 4096 * cores, gpus]);
        }
    }
    let mut samples = generated(WITH_GPUS);
    compare_gpus("60 hosts, and tasks that ask for all their GPUs", &samples);
    let small = samples.iter_mut().flatten().filter(|deployment| deployment.size[2] == 1);
    small.zip(NAMED_MODELS.into_iter().cycle()).for_each(|(deployment, models)| deployment.models = models);
    compare_gpus("the same, if some tasks name GPU models", &samples);
    Ok(())
}

fn compare_gpus(title: &str, samples: &[Vec<Deployment>]) {
    println!("{title}");
    for (name, policy) in POLICIES {
        let idle: f64 =
            samples.iter().map(|workload| stranded_percent(workload, GPU_HOSTS.repeat(15), policy)).sum();
        println!("    {name:<20} {:.1} % of GPUs stranded", idle / f64::from(SEEDS));
    }
}

fn compare(samples: &[Vec<Deployment>], host: Size) {
    if samples.iter().flatten().any(|it| (0..3).any(|at| it.size[at] > host[at])) {
        return println!("    a task is larger than such a host");
    }
    let mean = |sum: usize| sum as f64 / samples.len() as f64;
    println!(
        "    {:<20} {:.1} hosts",
        "lower bound",
        mean(samples.iter().map(|it| lower_bound(it, host)).sum())
    );
    for (name, policy) in POLICIES {
        let fewest = samples.iter().filter_map(|workload| {
            (lower_bound(workload, host)..)
                .find_map(|count| Some((count, replay(workload, policy(vec![(host, 0); count]))?)))
        });
        let (hosts, together) = fewest.fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1));
        println!(
            "    {name:<20} {:.1} hosts, {:.1} deployments with all replicas on one",
            mean(hosts),
            mean(together)
        );
    }
}

fn generate(mix: Mix, seed: u32) -> Vec<Deployment> {
    let mut rng = SeededRng::new(seed.into());
    let sizes: Vec<Size> = mix.iter().flat_map(|(size, weight)| (0..*weight).map(|_| *size)).collect();
    let one = |number: u32| Deployment {
        minutes: 12 * number..12 * number + rng.pick(&[60, 60, 120, 120, 240, 600, 1500, 99_999]),
        size: *rng.pick(&sizes),
        models: 0,
        replicas: *rng.pick(&[1, 1, 1, 1, 1, 1, 2, 2, 3, 5]),
    };
    (0..400).map(one).collect()
}

fn parse(text: &str) -> Result<Vec<Deployment>, String> {
    let lines = (1..).zip(text.trim_start_matches('\u{feff}').lines().map(str::trim));
    let mut workload = Vec::new();
    for (number, line) in lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')) {
        let fields: Option<Vec<u32>> = line.split(',').map(|field| field.trim().parse().ok()).collect();
        let Some(&[start, end, cpu, memory, gpus @ 0..=64, replicas @ 1..=100]) = fields.as_deref() else {
            return Err(format!(
                "line {number} is not six numbers with commas, for at most 64 GPUs and 1 to 100 replicas"
            ));
        };
        workload.push(Deployment { minutes: start..end, size: [cpu, memory, gpus], models: 0, replicas });
    }
    workload.sort_by_key(|it| it.minutes.start);
    Ok(workload)
}

/// Returns the hosts that the busiest minute would need if tasks could be split.
fn lower_bound(workload: &[Deployment], host: Size) -> usize {
    let needed = |minute: u32, at: usize| {
        let live = workload.iter().filter(|it| it.minutes.contains(&minute));
        live.map(|it| (it.size[at] * it.replicas) as usize).sum::<usize>().div_ceil(host[at].max(1) as usize)
    };
    workload.iter().flat_map(|it| (0..3).map(|at| needed(it.minutes.start, at))).max().unwrap_or(0)
}

/// Returns how many deployments began with all replicas on one host, or `None` if a task was refused.
fn replay(workload: &[Deployment], mut fleet: Box<dyn Fleet>) -> Option<usize> {
    let (mut live, mut together) = (Vec::<usize>::new(), 0);
    for (number, next) in workload.iter().enumerate() {
        live.extract_if(.., |it| workload[*it].minutes.end <= next.minutes.start)
            .for_each(|it| fleet.stop(it));
        let hosts = Some(fleet.start(number, next.size, next.models, next.replicas))
            .filter(|it| it.len() == next.replicas as usize)?;
        together += usize::from(hosts.len() > 1 && hosts.iter().all(|host| *host == hosts[0]));
        live.push(number);
    }
    Some(together)
}

/// Starts tasks until they have asked for every GPU, and returns the share that is still idle.
fn stranded_percent(workload: &[Deployment], hosts: Vec<(Size, Models)>, policy: policies::Policy) -> f64 {
    let total: u32 = hosts.iter().map(|(size, _)| size[2]).sum();
    let (mut fleet, mut asked, mut used) = (policy(hosts), 0, 0);
    for (number, next) in workload.iter().enumerate() {
        let gpus = next.size[2] * next.replicas;
        if asked < total && asked + gpus <= total {
            asked += gpus;
            used += next.size[2] * fleet.start(number, next.size, next.models, next.replicas).len() as u32;
        }
    }
    100.0 * f64::from(total - used) / f64::from(total)
}
