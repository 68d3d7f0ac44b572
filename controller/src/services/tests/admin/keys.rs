//! Tests of creating, using, disabling and deleting access keys.

use berth_process::identity::AccessKey;
use berth_proto::admin::v1 as pb;
use berth_proto::ecs::v1::ListClustersRequest;
use berth_proto::ecs::v1::clusters_client::ClustersClient;

use super::super::cases;
use super::super::controller::{Controller, exception, exception_and_message};

async fn create_key(controller: &Controller) -> AccessKey {
    let request = pb::CreateAccessKeyRequest { description: "for the pipeline".into(), ..Default::default() };
    let made =
        controller.admin().create_access_key(request).await.expect("CreateAccessKey succeeds").into_inner();
    let key = made.access_key.expect("the response has the access key");
    assert_eq!(
        (key.role.as_str(), key.enabled, key.description.as_str()),
        ("admin", true, "for the pipeline")
    );
    AccessKey { access_key_id: key.access_key_id, secret_access_key: made.secret_access_key }
}

async fn try_key(controller: &Controller, key: &AccessKey) -> Result<(), String> {
    let mut client = ClustersClient::new(controller.signed_by(key));
    match client.list_clusters(ListClustersRequest::default()).await {
        Ok(_) => Ok(()),
        refused => Err(exception(refused)),
    }
}

fn update(id: &str, enabled: bool) -> pb::UpdateAccessKeyRequest {
    pb::UpdateAccessKeyRequest { access_key_id: id.to_owned(), enabled }
}

fn delete(id: &str) -> pb::DeleteAccessKeyRequest {
    pb::DeleteAccessKeyRequest { access_key_id: id.to_owned() }
}

cases!(
    "admin",
    (CreateAccessKey, Succeeded, a_new_key_works_at_once_and_its_secret_is_sealed, async |controller| {
        let key = create_key(&controller).await;
        assert_eq!(try_key(&controller, &key).await, Ok(()));
        let state = format!("{:?}", controller.view());
        assert!(!state.contains(&key.secret_access_key));
    }),
    (CreateAccessKey, Rejected, descriptions_are_short, async |controller| {
        let request = pb::CreateAccessKeyRequest { description: "x".repeat(257), ..Default::default() };
        assert_eq!(
            exception(controller.admin().create_access_key(request).await),
            "InvalidParameterException"
        );
    }),
    (WhoAmI, Succeeded, an_administrator_key_is_reported_as_one, async |controller| {
        let caller = controller.admin().who_am_i(pb::WhoAmIRequest {}).await.unwrap().into_inner();
        assert!(caller.administrator && caller.policies.is_empty(), "{caller:?}");
        assert_eq!(caller.access_key.unwrap().access_key_id, controller.identity.admin_key.access_key_id);
    }),
    (ListAccessKeys, Succeeded, every_key_is_listed_without_its_secret, async |controller| {
        let key = create_key(&controller).await;
        let listed = controller.admin().list_access_keys(pb::ListAccessKeysRequest {}).await.unwrap();
        let keys = listed.into_inner().access_keys;
        assert!(keys.iter().any(|listed| listed.access_key_id == key.access_key_id));
        assert!(keys.iter().any(|listed| listed.role == "agent"));
    }),
    (UpdateAccessKey, Succeeded, a_disabled_key_is_rejected_until_it_is_enabled, async |controller| {
        let key = create_key(&controller).await;
        let mut client = controller.admin();
        client.update_access_key(update(&key.access_key_id, false)).await.unwrap();
        assert_eq!(try_key(&controller, &key).await, Err("UnrecognizedClientException".into()));
        client.update_access_key(update(&key.access_key_id, true)).await.unwrap();
        assert_eq!(try_key(&controller, &key).await, Ok(()));
    }),
    (
        UpdateAccessKey,
        Rejected,
        the_last_admin_key_and_the_agent_key_cannot_be_disabled,
        async |controller| {
            let admin = &controller.identity.admin_key.access_key_id;
            let (name, text) =
                exception_and_message(controller.admin().update_access_key(update(admin, false)).await);
            assert_eq!(name, "InvalidParameterException");
            assert!(text.starts_with("The last access key"), "{text}");
            let agent = &controller.identity.agent_key.access_key_id;
            assert_eq!(
                exception(controller.admin().update_access_key(update(agent, false)).await),
                "InvalidParameterException"
            );
        }
    ),
    (DeleteAccessKey, Succeeded, a_deleted_key_is_rejected, async |controller| {
        let key = create_key(&controller).await;
        assert_eq!(try_key(&controller, &key).await, Ok(()));
        controller.admin().delete_access_key(delete(&key.access_key_id)).await.unwrap();
        assert_eq!(try_key(&controller, &key).await, Err("UnrecognizedClientException".into()));
    }),
    (DeleteAccessKey, Rejected, deleting_an_unknown_key_is_an_error, async |controller| {
        let answer = controller.admin().delete_access_key(delete("BKUNOBODY")).await;
        assert_eq!(exception(answer), "ResourceNotFoundException");
    }),
);
