//! Replays Raft logs written by older builds: this build must read and replay every recording in `recorded/`.
//!
//! Each replay must end in the state whose digest is in `NAME.digest`. A different digest means that `apply` treats old
//! entries differently. Such a change needs a feature level instead. `tests/encoding.rs` checks that no field is lost.
//!
//! With `BERTH_UPDATE=1`, this test records the current feature level if that has no recording, and writes the missing
//! digests. It never changes an existing one.
//!
//! The controller's test of generated requests records the commands of the other services.

use std::path::{Path, PathBuf};

use berth_proto::agent::v1::PeerCheck;
use berth_state::command::{Command, Envelope};
use berth_state::fixture::{START, cluster};
use berth_state::state::{Installation, invariant};
use berth_types::core::id::{Ids, InstanceId};
use berth_types::ecs::command::{AdvanceService, RolloutStep};
use berth_types::ecs::diagnosis::{Cause, Diagnosis};
use berth_types::ecs::instance_health::{FailedCheck, Verdict, Withdrawal};
use berth_types::ecs::service::Service;
use berth_types::ecs::service::trial::{self, TrialStep};
use berth_types::fixture;
use berth_types::project::{self, Edit};
use serde::Deserialize as _;
use serde::de::IgnoredAny;

use crate::world::World;
use crate::{cloud_map, codedeploy_commands, load_balancers, scaling_commands};

/// A seed whose run produces nearly every kind of command within its first few hundred entries.
const SEED: u64 = 3;
const COMMANDS: usize = 400;

fn recordings_directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/recorded")
}

fn record() -> Vec<u8> {
    let mut world = World::new(SEED);
    world.run_fault_phase();
    let first = std::iter::once(Command::CreateCluster(cluster()))
        .chain(load_balancers::commands())
        .chain(cloud_map::commands())
        .chain(scaling_commands::commands())
        .chain(codedeploy_commands::commands());
    let first = first.map(|command| Envelope { command, issued_at: START, traceparent: None });
    let entries = first.chain(world.log.into_iter().take(COMMANDS));
    entries.flat_map(|entry| entry.encode()).collect()
}

/// Records moves, stops, and promises that are used and withdrawn.
fn record_room() -> Vec<u8> {
    let mut world = crate::fleet::shop_beside(12, -100, crate::fleet::PLAIN);
    world.cut_power(1, 90);
    world.pass(11);
    world.resize("shop0", 3072);
    world.pass(120);
    let first = Envelope { command: Command::CreateCluster(cluster()), issued_at: START, traceparent: None };
    let issued_at = world.log.last().map_or(START, |entry| entry.issued_at);
    let trial = of_trial(world.state.service(&fixture::service_key("shop0")).expect("the shop exists"));
    let last = of_jobs().into_iter().chain([trial]).map(|command| Envelope {
        command,
        issued_at,
        traceparent: None,
    });
    std::iter::once(first).chain(world.log).chain(last).flat_map(|entry| entry.encode()).collect()
}

/// Commands that neither this simulation nor a request produces.
fn of_jobs() -> [Command; 5] {
    let (host, key) = (InstanceId::new(2), project::Key { cluster: cluster().name, name: "shop".to_owned() });
    let probe =
        PeerCheck { block: "10.80.3.0/24".to_owned(), failure: "silent".to_owned(), ..Default::default() };
    let release = project::Release { number: 1, rollback: Some(Default::default()), ..Default::default() };
    let edits = vec![
        Edit::Plan(Default::default()),
        Edit::Start(Box::new(project::Start { services: ["shop0".to_owned()].into(), ..Default::default() })),
        Edit::Pin { service: "shop0".to_owned(), images: [("app".to_owned(), "sha256:1".to_owned())].into() },
        Edit::Resume { service: "shop0".to_owned() },
        Edit::Deployed { service: "shop0".to_owned(), hook: Ids::from_seed(1).hook() },
        Edit::Notes(vec!["a note".to_owned()]),
        Edit::Judge { service: "shop0".to_owned(), policy: Default::default() },
        Edit::Applied,
        Edit::Bake { deadline: START },
        Edit::KeepCaller,
        Edit::End(Default::default()),
    ];
    let mut verdict = Verdict::new(Vec::new(), Withdrawal::Tasks);
    verdict.exceptions.insert(berth_state::fixture::service_key("shop0"));
    [
        Command::SetFailedChecks(host, FailedCheck::after(&[], &[probe], false, START)),
        Command::SetVerdicts(vec![(host, verdict)]),
        Command::Project(Box::new(project::Command::Begin {
            project: key.clone(),
            sealed_key: Vec::new(),
            release: Box::new(release),
        })),
        Command::Project(Box::new(project::Command::Edit { project: key.clone(), release: 1, edits })),
        Command::Project(Box::new(project::Command::ForgetCaller { project: key })),
    ]
}

/// Every step of a trial.
fn of_trial(service: &Service) -> Command {
    let (deployment, cause) = (service.deployments[0].id, Cause::OutOfMemory { limit_mib: Some(16) });
    let diagnosis = Diagnosis { deployment, task: None, container: "app".to_owned(), cause: cause.clone() };
    let outcome = trial::Outcome::RolledBack(service.task_definition.clone());
    let verdict = trial::Verdict { diagnosis, outcome, at: START };
    let steps = [
        TrialStep::Suspect(Some(cause)),
        TrialStep::NotePredecessorErrors(20),
        TrialStep::NoteFailedRequests,
        TrialStep::NoteServerErrors(Cause::ServerErrors { errors: 10, responses: 11 }),
        TrialStep::Fail { verdict, reason: "a reason".to_owned(), hint: "a hint".to_owned() },
        TrialStep::Reopen,
        TrialStep::End,
    ];
    let steps = steps.map(|step| RolloutStep::Trial(deployment, Box::new(step))).into();
    Command::AdvanceService(AdvanceService { steps, ..AdvanceService::of(service) })
}

/// Decodes a recording, whose entries follow each other without a separator.
fn read(bytes: &[u8]) -> Vec<Envelope> {
    let mut entries = Vec::new();
    let mut splitter = rmp_serde::Deserializer::new(bytes);
    while !splitter.get_ref().is_empty() {
        entries.push(
            Envelope::decode(splitter.get_ref()).expect("this build can decode the entries of older builds"),
        );
        IgnoredAny::deserialize(&mut splitter).expect("the entry was just decoded");
    }
    entries
}

#[test]
fn recorded_logs_of_older_builds_are_replayed() {
    let is_updating = std::env::var_os("BERTH_UPDATE").is_some();
    let path = recordings_directory().join(format!("{}.log", berth_state::level::SUPPORTED));
    if is_updating && !path.exists() {
        std::fs::write(path.with_extension("room.log"), record_room()).unwrap();
        std::fs::write(path, record()).unwrap();
    }
    let recordings = std::fs::read_dir(recordings_directory()).unwrap().map(|file| file.unwrap().path());
    let mut count = 0;
    for path in recordings.filter(|path| path.extension().is_some_and(|extension| extension == "log")) {
        count += 1;
        let entries = read(&std::fs::read(&path).unwrap());
        let mut state = Installation::default();
        for (revision, entry) in (1..).zip(&entries) {
            state.apply(revision, entry);
            let violations = invariant::check(&state);
            assert!(violations.is_empty(), "{} at {revision}: {violations:?}", path.display());
        }
        let (digest, file) = (
            format!(
                "{:032x}
",
                state.digest()
            ),
            path.with_extension("digest"),
        );
        if is_updating && !file.exists() {
            std::fs::write(&file, &digest).unwrap();
        }
        let recorded = std::fs::read_to_string(&file).expect("every recording has a digest");
        assert_eq!(digest, recorded, "{} is replayed to another state", path.display());
        assert!(state.tasks().count() > 0, "{}", path.display());
    }
    assert!(count > 0, "there are no recordings");
}
