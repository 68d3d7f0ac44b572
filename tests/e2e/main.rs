//! End-to-end tests: real processes, real containers, real faults.
//!
//! Each file covers one area of Berth. Every test starts a separate fleet and ends with
//! [`Fleet::finish`](berth_tests::harness::fleet::Fleet::finish), which checks the fleet's logs.
#![forbid(unsafe_code)]

mod agents;
mod application_login;
mod audit;
mod backups;
mod blobs;
mod blue_green;
mod build;
mod capacity;
mod capacity_clients;
mod chat;
mod clocks;
mod cloudformation;
mod command_line;
mod compose;
mod compose_commands;
mod compose_files;
mod compose_settings;
mod configuration;
mod console;
mod controllers;
mod copilot;
mod daily;
mod damage;
mod debian;
mod definitions;
mod demo;
mod deployment;
mod disks;
mod doctor;
mod domains;
mod drivers;
mod exec;
mod express;
mod faults;
mod files;
mod format_1;
mod format_2;
mod format_3;
mod format_4;
mod format_5;
mod format_6;
mod formats;
mod grace_period;
mod guides;
mod hooks;
mod hosts;
mod images;
mod impaired;
mod import;
mod install;
mod join;
mod leftovers;
mod log_collector;
mod log_drivers;
mod login;
mod logs;
mod names;
mod operator;
mod placement;
mod ports;
mod project_logs;
mod pull;
mod quarantine;
mod queue;
mod recovery;
mod rollback;
mod rotation;
mod scale;
mod scaling;
mod scheduling;
mod sensor;
mod shared_resources;
mod shop;
mod sleeping;
mod software;
mod ssh_pool;
mod start_checks;
mod start_failures;
mod storage;
mod task_endpoint;
mod task_network;
mod task_sets;
mod traffic;
mod volumes;
mod what_if;

use std::time::Duration;

use berth_tests::harness::fleet::{Fleet, ServiceSpec};
use berth_tests::harness::wait::until;

/// The timeout for conditions that only have to hold eventually. It is long enough for two busy cores.
const SOON: Duration = Duration::from_secs(60);
/// The timeout for conditions that first have to wait out one of Berth's ten-second timeouts.
const LATER: Duration = Duration::from_secs(120);

/// Registers `family` with the test application, creates its service and waits until `count` tasks run.
async fn deploy(fleet: &Fleet, family: &str, count: i32) {
    fleet.register(family, "1", &[]).await.expect("the task definition is registered");
    fleet.create_service(&ServiceSpec::new(family, count)).await.expect("the service is created");
    let count = usize::try_from(count).expect("the count is not negative");
    until("the service comes up", SOON, async || fleet.running(family, count).await.map(drop)).await;
}
