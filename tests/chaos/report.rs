//! Reports the result of a chaos run: its counts after a success, and the state of the cluster after a failure.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Result, ensure};

use crate::clients::Counts;
use crate::cluster::{Cluster, host_name};
use crate::progress::print_line;
use crate::schedule::HOSTS;

/// The minimum number of client operations that a run must have checked per round of faults.
const MIN_OPERATIONS: usize = 20;
const MIN_SAMPLES: usize = 3;

const COMMANDS: [&str; 7] = [
    "controller list",
    "instance list",
    "service list",
    "task list --all",
    "task list --all --output json",
    "volume list --output json",
    "service describe shop-db shop-queue shop-web shop-worker",
];

#[derive(Debug, Default)]
pub(crate) struct Summary {
    pub(crate) rounds: usize,
    /// The number of faults whose effect was observed, by kind.
    pub(crate) faults: BTreeMap<String, usize>,
    /// The number of acknowledged operator changes (such as deployments), by kind.
    pub(crate) changes: BTreeMap<String, usize>,
    pub(crate) counts: Counts,
    pub(crate) writer_samples: usize,
    pub(crate) address_samples: usize,
    pub(crate) slowest_recovery_s: u64,
    pub(crate) notes: BTreeMap<String, usize>,
}

/// Saves the state of the API and the hosts next to the logs. If one of them does not respond, the error is saved
/// instead.
pub(crate) fn save_state(cluster: &Cluster) {
    let save = |name: String, text: Result<String>| {
        let _ = fs::write(cluster.logs.join(name), text.unwrap_or_else(|error| format!("{error:#}")));
    };
    for line in COMMANDS {
        let printed = cluster
            .berth()
            .and_then(|mut berth| berth_tests::harness::command::output(berth.args(line.split(' '))));
        save(format!("{}.txt", line.replace(' ', "_")), printed);
    }
    for host in 0..HOSTS {
        let engine = cluster.hosts.engine(host);
        let script = format!(
            "set +e; exec 2>&1; export DOCKER_HOST={}; ps -eo pid,stat,etime,args; ip address; ip route; nft list ruleset; \
             timeout 10 docker ps --all; timeout 10 docker volume ls; \
             for id in $(timeout 10 docker ps --all --quiet); do echo \"== $id\"; timeout 5 docker logs --tail 40 $id; done; true",
            engine.address()
        );
        save(format!("{}.txt", host_name(host)), cluster.on_host(host, &script));
        let log = fs::read_to_string(cluster.host_dir(host).join("engine.log"));
        save(format!("{}-engine.log", host_name(host)), log.map_err(Into::into));
    }
}

// === impl Summary ===

impl Summary {
    /// Fails if the run did too little for its success to mean anything.
    pub(crate) fn check_coverage(&self) -> Result<()> {
        let outcome = |name| self.counts.outcomes.get(name).copied().unwrap_or(0);
        let outcomes = ["read", "written", "deleted", "not found", "already exists"].map(outcome);
        let operations: usize = outcomes.iter().sum();
        ensure!(self.rounds > 0, "no round was run");
        ensure!(
            !outcomes.contains(&0) && operations >= MIN_OPERATIONS * self.rounds,
            "too few operations: {self:?}"
        );
        ensure!(
            self.writer_samples.min(self.address_samples) >= MIN_SAMPLES * self.rounds,
            "too few samples: {self:?}"
        );
        Ok(())
    }

    pub(crate) fn print(&self) {
        let list = |counts: Vec<(&str, usize)>| {
            let parts: Vec<String> = counts.iter().map(|(name, count)| format!("{name}: {count}")).collect();
            format!("{} ({})", counts.iter().map(|(_, count)| count).sum::<usize>(), parts.join(", "))
        };
        let named = |counts: &BTreeMap<String, usize>| {
            list(counts.iter().map(|(name, count)| (name.as_str(), *count)).collect())
        };
        let counts = &self.counts;
        print_line(&format!(
            "rounds: {}; the slowest recovery took {} s",
            self.rounds, self.slowest_recovery_s
        ));
        print_line(&format!("faults: {}", named(&self.faults)));
        print_line(&format!("changes: {}", named(&self.changes)));
        print_line(&format!(
            "operations in {} histories: {}",
            counts.histories,
            list(counts.outcomes.clone().into_iter().collect())
        ));
        print_line(&format!(
            "acknowledged: {} parameters, {} orders",
            counts.durable.iter().sum::<usize>(),
            counts.orders
        ));
        print_line(&format!(
            "samples: {} with one writer, {} of addresses",
            self.writer_samples, self.address_samples
        ));
        print_line(&format!("other restarts: {}", named(&self.notes)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_that_checked_too_little_does_not_pass() {
        let enough = || {
            let outcomes =
                ["read", "written", "deleted", "not found", "already exists"].map(|name| (name, 10)).into();
            let counts = Counts { outcomes, ..Counts::default() };
            Summary { rounds: 2, counts, writer_samples: 9, address_samples: 9, ..Summary::default() }
        };
        enough().check_coverage().unwrap();
        let gaps: [fn(&mut Summary); 4] = [
            |summary| summary.rounds = 0,
            |summary| summary.rounds = 3,
            |summary| summary.writer_samples = 0,
            |summary| summary.counts.outcomes.retain(|name, _| *name != "deleted"),
        ];
        for gap in gaps {
            let mut summary = enough();
            gap(&mut summary);
            assert!(summary.check_coverage().is_err(), "{summary:?}");
        }
    }
}
