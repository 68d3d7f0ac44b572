//! Parses the behaviour of a simulated container from its image name.
//!
//! The name is `sim/` followed by these parts, separated by slashes:
//!
//! | Part | The container |
//! |---|---|
//! | `exit:N` | exits with N as soon as it has started |
//! | `exit-after:5s` | exits with 0 after that time |
//! | `crash-after:5s` | exits with 1 after that time |
//! | `oom-after:5s` | is OOM-killed after that time |
//! | `pull:3s` | takes that long to pull |
//! | `pull-fail`, `create-fail`, `start-fail` | cannot be pulled, created, started |
//! | `ports-taken:N` | fails with a port conflict on the first N starts under its name |
//! | `stop:3s` | takes that long to exit when it is stopped |
//! | `ignore-term` | has to be killed |
//! | `cpu:50` | uses half of a core, and has a little network traffic |
//! | `healthy-after:3s`, `unhealthy-after:3s` | reports that status then, if it has a health check (default: healthy at once) |
//!
//! Other parts are ignored. By default, and for any other image, a container runs until it is stopped and then exits
//! immediately.

use std::time::Duration;

use berth_types::ecs::task::step::Health;

/// The simulated behaviour of an image's containers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Script {
    /// How long the simulated image pull takes.
    pub pull_latency: Duration,
    /// Whether pulling the image fails.
    pub pull_fails: bool,
    /// Whether creating the container fails.
    pub create_fails: bool,
    /// Whether starting the container fails.
    pub start_fails: bool,
    /// How many start attempts fail with a port conflict.
    pub ports_taken: u32,
    /// The run time after which the container exits by itself, and its exit code.
    pub exit: Option<(Duration, i32)>,
    /// Whether the scripted exit is an OOM kill.
    pub out_of_memory: bool,
    /// How long the container takes to exit when it is stopped. `None` means that it has to be killed.
    pub stop_latency: Option<Duration>,
    /// The CPU usage, in percent of one core.
    pub cpu_percent: u32,
    /// The status that the health check reports.
    pub health: Health,
    /// How long after the container's start the health check reports its status.
    pub health_latency: Duration,
}

// === impl Script ===

impl Script {
    /// Parses a simulated container's behaviour from an image name that starts with `sim/`.
    #[must_use]
    pub fn of(image: &str) -> Self {
        let mut script = Self::default();
        for part in image.strip_prefix("sim/").into_iter().flat_map(|parts| parts.split('/')) {
            let (name, value) = part.split_once(':').unwrap_or((part, ""));
            script.add(name, value);
        }
        script
    }

    fn add(&mut self, name: &str, value: &str) {
        let time = parse_time(value);
        match name {
            "exit" => self.exit = value.parse().ok().map(|code| (Duration::ZERO, code)),
            "exit-after" => self.exit = Some((time, 0)),
            "crash-after" => self.exit = Some((time, 1)),
            "oom-after" => {
                self.exit = Some((time, 137));
                self.out_of_memory = true;
            }
            "pull" => self.pull_latency = time,
            "pull-fail" => self.pull_fails = true,
            "create-fail" => self.create_fails = true,
            "start-fail" => self.start_fails = true,
            "ports-taken" => self.ports_taken = value.parse().unwrap_or(0),
            "stop" => self.stop_latency = Some(time),
            "cpu" => self.cpu_percent = value.parse().unwrap_or(0),
            "ignore-term" => self.stop_latency = None,
            "healthy-after" => (self.health, self.health_latency) = (Health::Healthy, time),
            "unhealthy-after" => (self.health, self.health_latency) = (Health::Unhealthy, time),
            _ => {}
        }
    }
}

impl Default for Script {
    fn default() -> Self {
        Self {
            pull_latency: Duration::ZERO,
            pull_fails: false,
            create_fails: false,
            start_fails: false,
            ports_taken: 0,
            exit: None,
            out_of_memory: false,
            stop_latency: Some(Duration::ZERO),
            cpu_percent: 0,
            health: Health::Healthy,
            health_latency: Duration::ZERO,
        }
    }
}

fn parse_time(text: &str) -> Duration {
    let (number, unit_ms) = match text.strip_suffix("ms") {
        Some(number) => (number, 1),
        None => (text.strip_suffix('s').unwrap_or(text), 1_000),
    };
    Duration::from_millis(number.parse::<u64>().unwrap_or(0).saturating_mul(unit_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_combined_and_unknown_parts_are_ignored() {
        let script = Script::of("sim/pull:3s/crash-after:250ms/ignore-term/whatever:x");
        assert_eq!(script.pull_latency, Duration::from_secs(3));
        assert_eq!(script.exit, Some((Duration::from_millis(250), 1)));
        assert_eq!(script.stop_latency, None);
        assert_eq!(Script::of("nginx:latest"), Script::default());
    }
}
