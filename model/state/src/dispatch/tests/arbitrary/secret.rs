//! Generates arbitrary commands for parameters and secrets.

use std::collections::BTreeMap;

use berth_types::core::time::Timestamp;
use berth_types::secretsmanager::command::{ChangeSecret, Deletion, MoveSecretStage};
use berth_types::secretsmanager::{CURRENT, SecretVersion};
use berth_types::ssm::command::{LabelParameter, PutParameter, TagParameter};
use berth_types::ssm::parameter::{ParameterType, ParameterVersion};

use crate::command::Command;
use crate::fixture::SeededRng;
use crate::state::State;

/// Returns a random parameter or secret command.
pub(super) fn command(state: &State, now: Timestamp, seeded_rng: &mut SeededRng) -> Command {
    match seeded_rng.below(10) {
        0..=2 => Command::PutParameter(Box::new(parameter(state, now, seeded_rng))),
        3..=5 => Command::ChangeSecret(Box::new(secret(state, now, seeded_rng))),
        6 => Command::LabelParameter(Box::new(LabelParameter {
            name: parameter_name(seeded_rng),
            version: seeded_rng.below(4),
            set: vec![format!("l{}", seeded_rng.below(12))],
            removed: vec![format!("l{}", seeded_rng.below(12))],
        })),
        7 => Command::MoveSecretStage(Box::new(move_stage(state, seeded_rng))),
        8 => Command::TagParameter(Box::new(TagParameter {
            name: parameter_name(seeded_rng),
            set: tags(seeded_rng),
            removed: vec!["0".to_owned()],
        })),
        _ => {
            Command::DeleteParameters((0..=seeded_rng.below(2)).map(|_| parameter_name(seeded_rng)).collect())
        }
    }
}

fn parameter_name(seeded_rng: &mut SeededRng) -> String {
    format!("/p/{}", seeded_rng.below(3))
}

fn parameter(state: &State, now: Timestamp, seeded_rng: &mut SeededRng) -> PutParameter {
    let name = parameter_name(seeded_rng);
    let latest = state.parameter(&name).map_or(0, |known| known.latest().version);
    let version = ParameterVersion {
        version: if seeded_rng.percent(85) { latest + 1 } else { seeded_rng.below(4) },
        kind: *seeded_rng.pick(&ParameterType::ALL),
        sealed_value: vec![1, 2, 3],
        description: String::new(),
        allowed_pattern: String::new(),
        key_id: String::new(),
        tier: "Standard".into(),
        data_type: "text".into(),
        written_at: now,
        written_by: "somebody".into(),
        labels: Vec::new(),
    };
    PutParameter { name, version, tags: tags(seeded_rng) }
}

fn tags(seeded_rng: &mut SeededRng) -> BTreeMap<String, String> {
    (0..seeded_rng.below(3)).map(|number| (number.to_string(), "x".to_owned())).collect()
}

fn secret(state: &State, now: Timestamp, seeded_rng: &mut SeededRng) -> ChangeSecret {
    let name = format!("s{}", seeded_rng.below(3));
    let generation = state.secret(&name).map_or(0, |known| known.generation);
    let version = SecretVersion {
        sealed_value: vec![4, 5, 6],
        is_binary: false,
        id: seeded_rng.below(9).to_string(),
        stages: vec![CURRENT.to_owned()],
        created_at: now,
    };
    let deletion = *seeded_rng.pick(&[
        Deletion::At(now),
        Deletion::At(now.plus(std::time::Duration::from_secs(60))),
        Deletion::Never,
    ]);
    ChangeSecret {
        evicted: None,
        name,
        seen: if seeded_rng.percent(85) { generation } else { seeded_rng.below(4) },
        suffix: "AbCdEf".into(),
        description: seeded_rng.percent(50).then(|| "of tests".into()),
        key_id: None,
        version: seeded_rng.percent(70).then_some(version),
        deletion: seeded_rng.percent(30).then_some(deletion),
        tags: seeded_rng.percent(20).then(|| tags(seeded_rng)),
    }
}

fn move_stage(state: &State, seeded_rng: &mut SeededRng) -> MoveSecretStage {
    let name = format!("s{}", seeded_rng.below(3));
    let seen = state.secret(&name).map_or(0, |known| known.generation);
    let stage = seeded_rng.pick(&[CURRENT, "mine"]).to_string();
    MoveSecretStage { name, seen, stage, to: seeded_rng.percent(80).then(|| seeded_rng.below(9).to_string()) }
}
