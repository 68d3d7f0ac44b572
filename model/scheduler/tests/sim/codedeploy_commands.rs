//! CodeDeploy commands for the recorded Raft logs that compatibility tests replay. They cover every stored field.

use std::collections::BTreeMap;

use berth_proto::codedeploy::v1 as pb;
use berth_state::command::Command;
use berth_state::fixture::{START, service_key};
use berth_types::codedeploy::{Application, Command as Change, Deployment, Group};
use berth_types::core::id::ServiceDeploymentId;
use berth_types::core::wire::Wire;

/// Returns every kind of CodeDeploy command, in an order in which all of them apply.
pub(crate) fn commands() -> Vec<Command> {
    let tags = BTreeMap::from([("team".to_owned(), "a".to_owned())]);
    let spec = pb::DeploymentGroupInfo { deployment_group_name: Some("web".into()), ..Default::default() };
    let application = |name: &str| Application {
        name: name.to_owned(),
        id: "1".into(),
        created_at: START,
        tags: tags.clone(),
        groups: BTreeMap::from([(
            "web".to_owned(),
            Group { spec: Wire::new(spec.clone()), tags: tags.clone() },
        )]),
        generation: 1,
    };
    let requested =
        pb::CreateDeploymentRequest { application_name: Some("shop".into()), ..Default::default() };
    let deployment = Deployment {
        id: "d-ABCDEFGHJ".into(),
        spec: Wire::new(requested),
        service: service_key("scaled"),
        record: ServiceDeploymentId::new(1),
        created_at: START,
    };
    let changes = [
        Change::PutApplication(Box::new(application("shop"))),
        Change::PutApplication(Box::new(application("gone"))),
        Change::DeleteApplication("gone".into()),
        Change::Deploy(Box::new(deployment)),
    ];
    changes.into_iter().map(|change| Command::CodeDeploy(Box::new(change))).collect()
}
