//! Generates arbitrary commands for load balancers, target groups and the target health of tasks.

use berth_proto::elb::v2 as pb;
use berth_types::core::time::Timestamp;
use berth_types::core::wire::Wire;
use berth_types::elbv2::{
    self, Listener, LoadBalancer, TargetGroup, TaskTargetStatus, TaskTargetStatusUpdate,
};

use super::task_id;
use crate::command::Command;
use crate::fixture::SeededRng;
use crate::state::State;

pub(super) fn command(state: &State, now: Timestamp, seeded_rng: &mut SeededRng) -> Command {
    let name = format!("b{}", seeded_rng.below(2));
    Command::Elb(match seeded_rng.below(7) {
        0 => {
            let standing = *seeded_rng.pick(&[
                TaskTargetStatus::Healthy,
                TaskTargetStatus::Unhealthy,
                TaskTargetStatus::Released,
            ]);
            return Command::NoteStandings(vec![TaskTargetStatusUpdate {
                task: task_id(state, seeded_rng),
                standing,
            }]);
        }
        1 => elbv2::Command::DeleteBalancer(name),
        2 => elbv2::Command::DeleteGroup(name),
        3 => elbv2::Command::CreateGroup(Box::new(TargetGroup {
            name,
            id: seeded_rng.below(2),
            ..TargetGroup::default()
        })),
        4 => {
            let known = state.elb().groups().next();
            let group = known.map(|known| TargetGroup {
                generation: known.generation + u64::from(seeded_rng.percent(80)),
                ..known.clone()
            });
            elbv2::Command::PutGroup(Box::new(group.unwrap_or_default()))
        }
        _ => elbv2::Command::PutBalancer(Box::new(balancer(state, name, now, seeded_rng))),
    })
}

fn balancer(state: &State, name: String, now: Timestamp, seeded_rng: &mut SeededRng) -> LoadBalancer {
    let known = state.elb().balancers().find(|known| known.name == name).map_or(0, |known| known.generation);
    let group = state.elb().groups().next().map(|group| group.arn(state.scope()));
    let tuple = pb::TargetGroupTuple { target_group_arn: group, weight: None };
    let config = pb::ForwardConfig { target_groups: vec![tuple], ..pb::ForwardConfig::default() };
    let action = pb::Action { forward_config: Some(config), ..pb::Action::default() };
    let spec = pb::Listener { default_actions: vec![action], ..pb::Listener::default() };
    let listener =
        Listener { id: seeded_rng.below(9), port: 80, spec: Wire::new(spec), ..Listener::default() };
    LoadBalancer {
        name,
        id: seeded_rng.below(9),
        created_at: now,
        listeners: if seeded_rng.percent(70) { vec![listener] } else { Vec::new() },
        generation: if seeded_rng.percent(80) { known + 1 } else { seeded_rng.below(5) },
        ..LoadBalancer::default()
    }
}
