//! Tests the handlers of projects. No job runs here, so the simulation has the releases themselves.

use std::sync::Arc;

use berth_process::entropy::Entropy;
use berth_proto::admin::v1 as pb;
use berth_proto::admin::v1::projects_client::ProjectsClient;
use berth_state::command::Command;
use berth_types::project::{self, Edit};

use super::cases;
use super::controller::{Controller, SignedChannel, exception};
use crate::api::client::Client;
use crate::protocol::internal::Internal;

const INVALID: &str = "InvalidParameterException";

fn manifest(count: i32) -> pb::DeployProjectRequest {
    let manifest = format!(
        "name: shop
taskDefinitions: [{{family: web, containerDefinitions: [{{name: web, image: web, memory: 8}}]}}]
services: [{{serviceName: web, taskDefinition: web, desiredCount: {count}}}]"
    );
    pb::DeployProjectRequest { manifest, ..Default::default() }
}

/// Submits release 1. The handlers can call the API while the second result exists.
async fn start(controller: &Controller) -> (ProjectsClient<SignedChannel>, Client) {
    controller.consensus.apply(Command::RaiseLevel(project::LEVEL)).unwrap();
    let routes = crate::services::routes(&controller.api, tonic::service::Routes::default());
    let own =
        Client::new(Arc::new(Internal { routes, entropy: Entropy::seeded(1) }), controller.api.handlers());
    let mut client = ProjectsClient::new(controller.signed());
    client.deploy_project(manifest(1)).await.unwrap();
    (client, own)
}

fn back() -> pb::RollBackProjectRequest {
    pb::RollBackProjectRequest { project: "shop".to_owned(), release: 1, ..Default::default() }
}

cases!(
    "admin",
    (DeployProject, Succeeded, a_submission_stores_only_its_release, async |controller| {
        let (mut client, _own) = Box::pin(start(&controller)).await;
        let release = client.deploy_project(manifest(2)).await.unwrap().into_inner().release.unwrap();
        assert_eq!((release.number, release.differences.concat().as_str()), (2, "web: added"));
        assert_eq!(controller.view().task_definitions().count(), 0);
    }),
    (DeployProject, Rejected, a_rejected_or_oversized_project_changes_nothing, async |controller| {
        let (mut client, _own) = Box::pin(start(&controller)).await;
        let before = controller.view().revision();
        let huge = pb::DeployProjectRequest {
            manifest: manifest(1).manifest + &" ".repeat(2 << 20),
            ..Default::default()
        };
        for request in [manifest(-1), huge] {
            assert_eq!(exception(client.deploy_project(request).await), INVALID);
        }
        assert_eq!(controller.view().revision(), before);
    }),
    (RollBackProject, Succeeded, a_rollback_is_a_new_release_of_an_earlier_version, async |controller| {
        let (mut client, _own) = Box::pin(start(&controller)).await;
        let project = controller.view().projects.keys().next().unwrap().clone();
        let web = serde_json::json!({"family": "web", "containerDefinitions": [{"name": "web", "image": "web", "memory": 8}]});
        controller.define(berth_client::json::from_value(&web).unwrap()).await;
        let definition = controller.view().task_definitions().next().unwrap().key.clone();
        let edits = vec![Edit::Definitions([("web".to_owned(), definition)].into()), Edit::Applied];
        let applied = project::Command::Edit { project, release: 1, edits };
        controller.consensus.apply(Command::Project(Box::new(applied))).unwrap();
        client.deploy_project(manifest(2)).await.unwrap();
        let release = client.roll_back_project(back()).await.unwrap().into_inner().release.unwrap();
        assert_eq!((release.number, release.version, release.rollback_to), (3, 1, 1));
    }),
    (RollBackProject, Rejected, content_that_was_never_deployed_is_not_restored, async |controller| {
        let (mut client, _own) = Box::pin(start(&controller)).await;
        assert_eq!(exception(client.roll_back_project(back()).await), INVALID);
    }),
    (CancelRelease, Succeeded, a_release_is_cancelled_once, async |controller| {
        let (mut client, _own) = Box::pin(start(&controller)).await;
        for count in [1, 0] {
            let request = pb::CancelReleaseRequest { project: "shop".to_owned(), ..Default::default() };
            assert_eq!(client.cancel_release(request).await.unwrap().into_inner().releases.len(), count);
        }
    }),
    (CancelRelease, Rejected, an_unknown_project_cannot_be_cancelled, async |controller| {
        let request = pb::CancelReleaseRequest::default();
        assert_eq!(
            exception(ProjectsClient::new(controller.signed()).cancel_release(request).await),
            INVALID
        );
    }),
    (DescribeRelease, Succeeded, the_newest_release_is_the_default, async |controller| {
        let (mut client, _own) = Box::pin(start(&controller)).await;
        let request = pb::DescribeReleaseRequest { project: "shop".to_owned(), ..Default::default() };
        assert_eq!(client.describe_release(request).await.unwrap().into_inner().release.unwrap().number, 1);
    }),
    (DescribeRelease, Rejected, an_unknown_release_is_an_error, async |controller| {
        let request = pb::DescribeReleaseRequest::default();
        assert_eq!(
            exception(ProjectsClient::new(controller.signed()).describe_release(request).await),
            INVALID
        );
    }),
    (ListReleases, Succeeded, a_project_belongs_to_one_cluster, async |controller| {
        let (mut client, _own) = Box::pin(start(&controller)).await;
        for (cluster, count) in [("default", 1), ("other", 0)] {
            let request = pb::ListReleasesRequest { cluster: cluster.to_owned(), project: "shop".to_owned() };
            assert_eq!(client.list_releases(request).await.unwrap().into_inner().releases.len(), count);
        }
    }),
    (ListReleases, Rejected, the_cluster_needs_a_valid_name, async |controller| {
        let request = pb::ListReleasesRequest { cluster: "a b".to_owned(), ..Default::default() };
        assert_eq!(exception(ProjectsClient::new(controller.signed()).list_releases(request).await), INVALID);
    }),
);
