//! What a release removes, and when: late if it can, early if a successor needs it, and back again if that fails.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::sleep;

use super::files::{Files, image};
use super::shop::Shop;
use crate::agent::has_command;
use crate::agent::version::Version;
use crate::api::{Api, items};
use crate::world::{scenario, until};

async fn deploy(shop: &Shop, request: Value) -> Vec<Value> {
    let project = request["project"].as_str().unwrap().to_owned();
    shop.submit(request).await;
    shop.ended(&project).await
}

/// Checks the results of the newest releases.
#[track_caller]
fn expect(releases: &[Value], statuses: &[&str]) {
    let all = Vec::from_iter(releases.iter().map(|release| release["status"].as_str().unwrap()));
    assert!(all.ends_with(statuses), "{all:?}: {}", json!(releases));
}

async fn open_ports(shop: &Shop, service: &str) -> Value {
    let found = shop.api.must_call("admin.DescribeExposedPorts", json!({"service": service})).await;
    let mut ports = Vec::from_iter(items(&found["open_ports"]).iter().filter_map(Value::as_u64));
    ports.sort_unstable();
    json!(ports)
}

#[test]
fn a_port_stays_open_until_the_new_version_serves_and_returns_if_that_fails_later() {
    scenario(1, async |world| {
        let shop = Shop::with_registry(&world).await;
        let good = Files { port: Some(8000), ..Files::new("shop") };
        deploy(&shop, good.request(None)).await;
        let first = shop.agent.tasks_of("shop-web");

        let broken =
            Files { port: Some(8001), site_image: image(Version::ListensOnLoopback, 2), ..good.clone() };
        shop.submit(broken.request(None)).await;
        sleep(Duration::from_secs(3)).await;
        assert_eq!(open_ports(&shop, "shop-web").await, json!([8000, 8001]));
        expect(&shop.ended("shop").await, &["SUCCEEDED", "FAILED", "SUCCEEDED"]);
        assert_eq!(open_ports(&shop, "shop-web").await, json!([8000]));
        assert_eq!(shop.agent.tasks_of("shop-web"), first);

        let mut request = Files { site_image: image(Version::ExitsLate, 3), ..broken }.request(None);
        request["options"]["bake_seconds"] = json!(40);
        expect(&deploy(&shop, request).await, &["SUCCEEDED"]);
        assert_eq!(open_ports(&shop, "shop-web").await, json!([8001]));
        until("the release has failed in its bake time, and is undone", async || {
            let releases = shop.ended("shop").await;
            anyhow::ensure!(releases.len() == 5, "{}", json!(releases));
            Ok(())
        })
        .await;
        expect(&shop.ended("shop").await, &["FAILED", "SUCCEEDED"]);
        assert_eq!(open_ports(&shop, "shop-web").await, json!([8000]));
        assert_eq!(shop.container("shop-web").await["image"], good.site_image);
    });
}

#[test]
fn a_service_goes_early_if_its_successor_needs_its_room_and_returns_if_that_fails() {
    scenario(1, async |world| {
        let shop = Shop::with_registry(&world).await;
        let large = |files: Files| {
            let mut request = files.request(None);
            request["content"]["task_definitions"][2]["container_definitions"][0]["memory"] = json!(6_000);
            request
        };
        let good = Files::new("shop");
        deploy(&shop, large(good.clone())).await;
        let broken = Files { site: "front", site_image: image(Version::ExitsAtOnce, 2), ..good.clone() };
        expect(&deploy(&shop, large(broken)).await, &["SUCCEEDED", "FAILED", "SUCCEEDED"]);
        assert_eq!(shop.agent.tasks_of("shop-web").len(), 1);
        assert_eq!(shop.container("shop-front").await, Value::Null);

        let renamed = Files { site: "front", ..good };
        expect(&deploy(&shop, large(renamed)).await, &["SUCCEEDED"]);
        assert_eq!(shop.agent.tasks_of("shop-front").len(), 1);
        assert_eq!(shop.container("shop-web").await, Value::Null);
    });
}

#[test]
fn a_rollback_that_lacks_a_secret_names_it_and_changes_nothing() {
    scenario(1, async |world| {
        let shop = Shop::with_registry(&world).await;
        shop.api.must_call("ssm.PutParameter", json!({"name": "key", "value": "1", "type": "String"})).await;
        let first = Files { worker_secret: Some("key".to_owned()), ..Files::new("shop") };
        deploy(&shop, first.request(None)).await;
        deploy(&shop, Files { worker_secret: None, has_cache: true, ..first }.request(None)).await;
        shop.api.must_call("ssm.DeleteParameter", json!({"name": "key"})).await;
        for dry_run in [true, false] {
            let request = json!({"project": "shop", "dry_run": dry_run});
            let refusal = shop.api.call("admin.RollBackProject", request).await.unwrap_err();
            assert!(
                refusal.message().contains("service shop-worker cannot start")
                    && refusal.message().contains("key"),
                "{refusal}"
            );
        }
        expect(&shop.ended("shop").await, &["SUCCEEDED"; 2]);
        assert_eq!(shop.agent.tasks_of("shop-cache").len(), 1);
    });
}

#[test]
fn a_key_that_expires_during_a_release_gets_a_warning_and_is_named_as_the_cause() {
    scenario(1, async |world| {
        let shop = Shop::with_registry(&world).await;
        let request = json!({"description": "pipeline", "lifetime_s": 60});
        let key = shop.api.must_call("admin.CreateAccessKey", request).await;
        let id = key["access_key"]["access_key_id"].as_str().unwrap();
        let pipeline = Api::new(&world, world.signer_of(id, key["secret_access_key"].as_str().unwrap()));
        sleep(Duration::from_secs(50)).await;
        let slow =
            Files { site_image: image(Version::StartsSlowly, 1), port: Some(8000), ..Files::new("shop") };
        let release = &pipeline.must_call("admin.DeployProject", slow.request(None)).await["release"];
        assert!(
            release["notes"][0].as_str().unwrap().starts_with("warning: the access key expires at"),
            "{release}"
        );
        assert_eq!(release["created_by_name"], "pipeline");
        let ended = shop.ended("shop").await.pop().unwrap();
        assert!(ended["reason"].as_str().unwrap().contains("its access key expired at"), "{ended}");
    });
}

#[test]
fn a_rollback_runs_no_release_command() {
    scenario(1, async |world| {
        let shop = Shop::with_registry(&world).await;
        let first = Files { release_command: Some("migrate"), has_domain: true, ..Files::new("shop") };
        deploy(&shop, first.request(None)).await;
        let second = Files { site_image: image(Version::Good, 2), ..first.clone() };
        deploy(&shop, second.request(None)).await;
        let commands = || shop.agent.starts().iter().filter(|start| has_command(&start.task)).count();
        assert_eq!(commands(), 2);

        shop.call("admin.RollBackProject", json!({"project": "shop", "client_token": "back"})).await.unwrap();
        expect(&shop.ended("shop").await, &["SUCCEEDED"; 3]);
        assert_eq!(shop.container("shop-web").await["image"], first.site_image);
        assert_eq!(commands(), 2);
    });
}

#[test]
fn undoing_a_release_restores_the_secret_that_it_has_replaced_and_no_other() {
    scenario(1, async |world| {
        let shop = Shop::with_registry(&world).await;
        let with_secrets = |files: &Files, first: &str| {
            let mut request = files.request(None);
            request["content"]["secrets"] = json!([{"name": "first", "value": first}]);
            request
        };
        let good = Files::new("shop");
        let mut request = with_secrets(&good, "from the file");
        request["content"]["secrets"]
            .as_array_mut()
            .unwrap()
            .push(json!({"name": "second", "value": "from the file"}));
        deploy(&shop, request).await;
        for name in ["first", "second"] {
            shop.api
                .must_call(
                    "secretsmanager.PutSecretValue",
                    json!({"secret_id": name, "secret_string": "by hand"}),
                )
                .await;
        }
        let broken = Files { site_image: image(Version::ExitsAtOnce, 2), ..good };
        expect(&deploy(&shop, with_secrets(&broken, "new")).await, &["FAILED", "SUCCEEDED"]);
        for name in ["first", "second"] {
            let stored =
                shop.api.must_call("secretsmanager.GetSecretValue", json!({"secret_id": name})).await;
            assert_eq!(stored["secret_string"], "by hand", "{name}");
        }
    });
}

#[test]
fn a_rollback_starts_no_service_on_a_volume_that_is_gone_and_names_a_lost_hotfix() {
    scenario(1, async |world| {
        let shop = Shop::with_registry(&world).await;
        let first = Files { worker_has_volume: true, ..Files::new("shop") };
        deploy(&shop, first.request(None)).await;
        let hotfix =
            json!({"service": "shop-web", "changes": {"environment": [{"name": "HOTFIX", "value": "1"}]}});
        shop.api.must_call("admin.ConfigureService", hotfix).await;
        sleep(Duration::from_secs(20)).await;
        deploy(&shop, Files { worker_has_volume: false, ..first }.request(None)).await;
        until("the volume is released", async || {
            let request = json!({"name": "shop_uploads", "force": true});
            Ok(shop.api.call("volume.ReleaseVolume", request).await?)
        })
        .await;
        let mut request = json!({"project": "shop", "dry_run": true});
        let refusal = shop.api.call("admin.RollBackProject", request.clone()).await.unwrap_err();
        assert!(refusal.message().contains("had its data in volume shop_uploads"), "{refusal}");
        request["replace_volumes"] = json!(["shop_uploads"]);
        let notes = shop.api.must_call("admin.RollBackProject", request).await["notes"].to_string();
        assert!(notes.contains("shop-web was changed by hand after release 1"), "{notes}");
    });
}

#[test]
fn a_rollback_names_a_change_by_hand_that_was_made_during_its_release() {
    scenario(1, async |world| {
        let shop = Shop::with_registry(&world).await;
        let first = Files::new("shop");
        deploy(&shop, first.request(None)).await;
        let slow = Files { site_image: image(Version::StartsSlowly, 2), ..first.clone() };
        shop.submit(slow.request(None)).await;
        sleep(Duration::from_secs(3)).await;
        let hotfix =
            json!({"service": "shop-web", "changes": {"environment": [{"name": "HOTFIX", "value": "1"}]}});
        shop.api.must_call("admin.ConfigureService", hotfix).await;
        expect(&shop.ended("shop").await, &["SUCCEEDED", "SUCCEEDED"]);
        deploy(&shop, Files { site_image: image(Version::Good, 3), ..first }.request(None)).await;

        let notes_of = async |release: u32| {
            let request = json!({"project": "shop", "release": release, "dry_run": true});
            shop.api.must_call("admin.RollBackProject", request).await["notes"].to_string()
        };
        let notes = notes_of(2).await;
        assert!(notes.contains("shop-web was changed by hand during release 2"), "{notes}");
        assert!(notes.contains("`berth service update shop-web -t shop-web:2`"), "{notes}");
        let notes = notes_of(1).await;
        assert!(!notes.contains("by hand"), "{notes}");
    });
}
