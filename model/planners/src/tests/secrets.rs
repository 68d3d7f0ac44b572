//! Tests of parameters and secrets: concurrent writes lose no value, and a deleted secret can be restored during its
//! recovery window.

use std::time::Duration;

use berth_state::command::{Command, Rejection};
use berth_state::fixture::Machine;
use berth_types::secretsmanager::command::{ChangeSecret, Deletion};
use berth_types::secretsmanager::{CURRENT, SecretVersion};
use berth_types::ssm::command::PutParameter;
use berth_types::ssm::limits::PARAMETER_VERSIONS;
use berth_types::ssm::parameter::{ParameterType, ParameterVersion};

use crate::Policy;
use crate::ecs::reaper;

fn put(machine: &Machine, version: u64) -> Command {
    Command::PutParameter(Box::new(PutParameter {
        name: "/db".to_owned(),
        tags: Default::default(),
        version: ParameterVersion {
            version,
            kind: ParameterType::SecureString,
            sealed_value: version.to_le_bytes().to_vec(),
            description: String::new(),
            allowed_pattern: String::new(),
            key_id: String::new(),
            tier: "Standard".to_owned(),
            data_type: "text".to_owned(),
            written_at: machine.now,
            written_by: "somebody".to_owned(),
            labels: Vec::new(),
        },
    }))
}

fn change(machine: &Machine, seen: u64, deletion: Option<Deletion>) -> Command {
    let version = SecretVersion {
        id: seen.to_string(),
        sealed_value: vec![1],
        is_binary: false,
        stages: vec![CURRENT.to_owned()],
        created_at: machine.now,
    };
    Command::ChangeSecret(Box::new(ChangeSecret {
        evicted: None,
        name: "db".to_owned(),
        seen,
        suffix: "AbCdEf".to_owned(),
        description: None,
        key_id: None,
        version: deletion.is_none().then_some(version),
        deletion,
        tags: None,
    }))
}

#[test]
fn a_second_write_of_the_same_parameter_version_is_stale() {
    let mut machine = Machine::new();
    machine.must_apply(put(&machine, 1));
    let again = machine.apply(put(&machine, 1));
    assert_eq!(again, Err(Rejection::Stale { seen: 0, current: 1 }));
    for version in 2..=2 + PARAMETER_VERSIONS as u64 {
        machine.must_apply(put(&machine, version));
    }
    let kept = machine.state.parameter("/db").expect("the parameter was stored");
    assert_eq!(kept.versions.len(), PARAMETER_VERSIONS);
    assert_eq!((kept.version(1), kept.latest().version), (None, 2 + PARAMETER_VERSIONS as u64));
    machine.must_apply(Command::DeleteParameters(vec!["/db".to_owned()]));
    assert!(machine.apply(Command::DeleteParameters(vec!["/db".to_owned()])).is_err());
}

#[test]
fn a_deleted_secret_is_purged_after_its_window_unless_restored() {
    let mut machine = Machine::new();
    machine.must_apply(change(&machine, 0, None));
    assert_eq!(machine.apply(change(&machine, 0, None)), Err(Rejection::Stale { seen: 0, current: 1 }));
    let at = machine.now.plus(Duration::from_secs(7 * 86_400));
    machine.must_apply(change(&machine, 1, Some(Deletion::At(at))));
    machine.now = at.plus(Duration::from_secs(1));
    let plan = reaper::plan(&machine.state, machine.now, &Policy::default());
    assert_eq!(plan.commands.len(), 1, "{plan:?}");
    machine.must_apply(change(&machine, 2, Some(Deletion::Never)));
    machine.must_apply(plan.commands[0].clone());
    assert!(machine.state.secret("db").is_some(), "it was restored before it was forgotten");
    machine.must_apply(change(&machine, 3, Some(Deletion::At(machine.now))));
    assert!(machine.state.secret("db").is_none(), "without a window it goes at once");
}
