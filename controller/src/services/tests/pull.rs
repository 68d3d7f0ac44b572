//! Tests of which image repositories and archives an agent may read.

use berth_process::entropy::Entropy;
use berth_process::token::Signer;
use berth_process::token::proof::Proof;
use berth_proto::agent::v1 as pb;
use berth_proto::agent::v1::image_pulls_client::ImagePullsClient;
use berth_proto::agent::v1::image_use::Workload;
use berth_proto::ecr::v1::CreateRepositoryRequest;
use berth_proto::ecr::v1::registries_client::RegistriesClient;
use berth_state::command::Command;
use berth_types::ecs::container_instance::ContainerInstance;
use tonic::Code;

use super::controller::Controller;
use super::fixture::{attribute, instance_registration, small_definition};

#[tokio::test]
async fn an_agent_reads_only_the_repositories_of_its_tasks_and_its_cluster() {
    let controller = Controller::start().await;
    let mut images = Vec::new();
    for name in ["web", "other"] {
        let request =
            CreateRepositoryRequest { repository_name: Some(name.to_owned()), ..Default::default() };
        let created = RegistriesClient::new(controller.signed()).create_repository(request).await.unwrap();
        images.push(format!("{}:1", created.into_inner().repository.unwrap().berth_uri()));
    }
    let (web, other) = (&images[0], &images[1]);
    let mut definition = small_definition("web");
    definition.container_definitions[0].image = Some(web.clone());
    controller.define(definition).await;
    controller.serve("web", "web", 0).await;
    let mut offer = instance_registration("a");
    offer.attributes.push(attribute("com.amazonaws.ecs.capability.ecr-auth", ""));
    let registered = controller.instances().register_container_instance(offer).await.unwrap().into_inner();
    let arn = registered.container_instance.unwrap().container_instance_arn.unwrap();
    let neighbour = arn.rsplit('/').next().unwrap().parse().unwrap();
    let proof = Proof::new(&Entropy::seeded(1));
    let own = proof.id().parse().unwrap();
    let instance = ContainerInstance {
        id: own,
        ..ContainerInstance::clone(controller.view().instance(neighbour).unwrap())
    };
    controller.consensus.apply(Command::RegisterInstance(Box::new(instance))).unwrap();
    let task = |instance, seed| Workload::TaskId(controller.start_for("web", instance, seed).to_string());
    let (own_task, foreign_task) = (task(own, 1), task(neighbour, 2));
    let service = |name: &str| Workload::Service(name.to_owned());

    let key = &controller.identity.agent_key;
    let signer = Signer::new(&key.access_key_id, &key.secret_access_key, controller.clock.clone());
    let mut client = ImagePullsClient::with_interceptor(controller.channel(), signer.with_proof(&proof));
    for (workload, expected) in [(&own_task, Code::PermissionDenied), (&foreign_task, Code::NotFound)] {
        let Workload::TaskId(task_id) = workload.clone() else { unreachable!("both are tasks") };
        let request = pb::GetArchiveRequest {
            container_instance_id: own.to_string(),
            task_id,
            secret_id: "other".to_owned(),
            offset: 0,
        };
        assert_eq!(client.get_archive(request).await.err().map(|it| it.code()), Some(expected));
    }
    for workload in [own_task.clone(), service("web"), service("absent")] {
        let image_use = pb::ImageUse {
            container_instance_id: own.to_string(),
            image: web.clone(),
            workload: Some(workload),
        };
        assert_eq!(client.get_registry_login(image_use).await.unwrap_err().code(), Code::PermissionDenied);
    }
    let rows = [
        (own, web, own_task.clone(), None),
        (own, web, service("web"), None),
        (own, other, own_task, Some(Code::PermissionDenied)),
        (own, other, service("web"), Some(Code::PermissionDenied)),
        (own, web, service("absent"), Some(Code::PermissionDenied)),
        (own, web, foreign_task.clone(), Some(Code::NotFound)),
        (neighbour, web, foreign_task, Some(Code::PermissionDenied)),
    ];
    for (instance, image, workload, expected) in rows {
        let (container_instance_id, image) = (instance.to_string(), image.clone());
        let image_use = Some(pb::ImageUse { container_instance_id, image, workload: Some(workload) });
        let request = pb::GetImageDigestRequest { image_use: image_use.clone(), authorize_only: true };
        assert_eq!(
            client.get_image_digest(request).await.err().map(|it| it.code()),
            expected,
            "{image_use:?}"
        );
        if expected.is_some() {
            let digest = format!("sha256:{}", "0".repeat(64));
            let request =
                pb::GetImageManifestRequest { image_use: image_use.clone(), digest: digest.clone() };
            assert_eq!(client.get_image_manifest(request).await.err().map(|it| it.code()), expected);
            let request = pb::GetImageBlobRequest { image_use, digest, offset: 0 };
            assert_eq!(client.get_image_blob(request).await.err().map(|it| it.code()), expected);
        }
    }
}
