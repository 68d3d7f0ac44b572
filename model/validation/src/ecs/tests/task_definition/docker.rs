//! Tests of the validation of `dockerOptions` in RegisterTaskDefinition.

use berth_state::command::Command;
use berth_types::ecs::task_definition::DOCKER_OPTIONS;
use serde_json::json;

use super::{World, check, container, fargate, message};
use crate::ecs::task_definition;

#[test]
fn invalid_docker_options_are_rejected() {
    for (options, problem) in [
        (json!({"oomScoreAdj": 1001}), "'oomScoreAdj' must be between -1000 and 1000."),
        (json!({"files": [{"path": "/a", "mode": 0o4755}]}), "'mode' must be between 0 and 511."),
        (json!({"files": [{"path": "/a/../b"}]}), "'/a/../b' is not a normalized absolute path."),
        (json!({"files": [{"path": "/a"}], "tmpfs": {"/a": ""}}), "'/a' is mounted twice."),
        (json!({"names": {"hostname": "a\nb"}}), r#""a\nb" is not valid in 'names'."#),
        (json!({"healthCheck": {"retries": 30}}), "'healthCheck' requires a health check on the container."),
    ] {
        let expected = format!("Invalid setting for container 'web'. dockerOptions: {problem}");
        check(vec![(container(json!({"dockerOptions": options})), &expected)]);
    }
    let mut definition = fargate();
    definition["containerDefinitions"][0]["dockerOptions"] = json!({"capAdd": ["BPF"]});
    check(vec![(definition, "Fargate does not support dockerOptions.")]);
}

#[test]
fn docker_options_need_upgraded_controllers_and_agents() {
    let extended = json!({"healthCheck": {}, "dockerOptions": {"healthCheck": {"fromImage": true}}});
    for (changes, level) in [(json!({}), 0), (extended, 12)] {
        let mut world = World::new();
        let admission = world.admission();
        let (_, command) =
            task_definition::register(&message(&container(changes)), &world.state, &admission).unwrap();
        assert_eq!(command.level(), level);
        let Command::RegisterTaskDefinition(definition) = command else { panic!("{command:?}") };
        assert_eq!(definition.facts.required_attributes.iter().any(|name| name == DOCKER_OPTIONS), level > 0);
    }
}
