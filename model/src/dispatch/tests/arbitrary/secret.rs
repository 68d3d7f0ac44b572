//! Generates arbitrary commands for parameters and secrets.

use std::collections::BTreeMap;

use crate::command::Command;
use crate::core::time::Timestamp;
use crate::fixture::Dice;
use crate::secretsmanager::command::{ChangeSecret, Deletion, MoveSecretStage};
use crate::secretsmanager::{CURRENT, SecretVersion};
use crate::ssm::command::{LabelParameter, PutParameter, TagParameter};
use crate::ssm::parameter::{ParameterType, ParameterVersion};
use crate::state::State;

/// Returns a random parameter or secret command.
pub(super) fn command(state: &State, now: Timestamp, dice: &mut Dice) -> Command {
    match dice.below(10) {
        0..=2 => Command::PutParameter(Box::new(parameter(state, now, dice))),
        3..=5 => Command::ChangeSecret(Box::new(secret(state, now, dice))),
        6 => Command::LabelParameter(Box::new(LabelParameter {
            name: parameter_name(dice),
            version: dice.below(4),
            set: vec![format!("l{}", dice.below(12))],
            removed: vec![format!("l{}", dice.below(12))],
        })),
        7 => Command::MoveSecretStage(Box::new(move_stage(state, dice))),
        8 => Command::TagParameter(Box::new(TagParameter {
            name: parameter_name(dice),
            set: tags(dice),
            removed: vec!["0".to_owned()],
        })),
        _ => Command::DeleteParameters((0..=dice.below(2)).map(|_| parameter_name(dice)).collect()),
    }
}

fn parameter_name(dice: &mut Dice) -> String {
    format!("/p/{}", dice.below(3))
}

fn parameter(state: &State, now: Timestamp, dice: &mut Dice) -> PutParameter {
    let name = parameter_name(dice);
    let latest = state.parameter(&name).map_or(0, |known| known.latest().version);
    let version = ParameterVersion {
        version: if dice.percent(85) { latest + 1 } else { dice.below(4) },
        kind: *dice.pick(&ParameterType::ALL),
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
    PutParameter { name, version, tags: tags(dice) }
}

fn tags(dice: &mut Dice) -> BTreeMap<String, String> {
    (0..dice.below(3)).map(|number| (number.to_string(), "x".to_owned())).collect()
}

fn secret(state: &State, now: Timestamp, dice: &mut Dice) -> ChangeSecret {
    let name = format!("s{}", dice.below(3));
    let generation = state.secret(&name).map_or(0, |known| known.generation);
    let version = SecretVersion {
        sealed_value: vec![4, 5, 6],
        is_binary: false,
        id: dice.below(9).to_string(),
        stages: vec![CURRENT.to_owned()],
        created_at: now,
    };
    let deletion = *dice.pick(&[
        Deletion::At(now),
        Deletion::At(now.plus(std::time::Duration::from_secs(60))),
        Deletion::Never,
    ]);
    ChangeSecret {
        name,
        seen: if dice.percent(85) { generation } else { dice.below(4) },
        suffix: "AbCdEf".into(),
        description: dice.percent(50).then(|| "of tests".into()),
        key_id: None,
        version: dice.percent(70).then_some(version),
        deletion: dice.percent(30).then_some(deletion),
        tags: dice.percent(20).then(|| tags(dice)),
    }
}

fn move_stage(state: &State, dice: &mut Dice) -> MoveSecretStage {
    let name = format!("s{}", dice.below(3));
    let seen = state.secret(&name).map_or(0, |known| known.generation);
    let stage = dice.pick(&[CURRENT, "mine"]).to_string();
    MoveSecretStage { name, seen, stage, to: dice.percent(80).then(|| dice.below(9).to_string()) }
}
