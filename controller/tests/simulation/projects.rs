//! Releases through elections, failures, other callers and revoked keys. [`sequences`] and [`histories`] mix them at random.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::sleep;
use tonic::Code;

use self::shop::{Shop, request};
use crate::agent::EXITING_IMAGE;
use crate::api::{Api, items};
use crate::workload::resources::allow;
use crate::world::{SECOND_REGION, World, scenario};

mod files;
mod histories;
mod order;
mod planned_stops;
mod sequences;
mod shop;
mod versions;

const MOMENT: Duration = Duration::from_secs(2);

fn version(images: [&str; 3], options: Value) -> Value {
    let mut all = request("shop", "db", images);
    all["options"] = options;
    all
}

async fn deployed(world: &World) -> Shop {
    let shop = Shop::new(world).await;
    shop.submit(version(["v1"; 3], json!({}))).await;
    shop.expect(&["SUCCEEDED"], ["v1"; 3]).await;
    shop
}

#[test]
fn a_release_outlives_its_leaders_and_only_it_runs_the_release_command() {
    scenario(3, async |world| {
        let shop = deployed(&world).await;
        let mut next = version(["v2", "v1", "v2"], json!({"forced_services": ["shop-web"]}));
        (next["dry_run"], next["client_token"]) = (json!(true), json!("once"));
        let plan = shop.submit(next.clone()).await["steps"].take();
        shop.expect(&["SUCCEEDED"], ["v1"; 3]).await;
        next["dry_run"] = json!(false);
        assert_eq!(shop.submit(next.clone()).await["steps"], plan);
        for _ in 0..5 {
            let leader = world.leader().await;
            world.crash(leader);
            sleep(MOMENT).await;
            world.restart(leader);
            assert_eq!(shop.submit(next.clone()).await["release"]["number"], 2);
        }
        shop.expect(&["SUCCEEDED"; 2], ["v2", "v1", "v2"]).await;
        assert_eq!(shop.migrations(), 2);
        assert_eq!(shop.submit(version(["v2", "v1", "v2"], json!({}))).await["release"]["number"], 2);
        let elsewhere = world
            .api()
            .in_region(SECOND_REGION)
            .must_call("admin.ListReleases", json!({"project": "shop"}))
            .await;
        assert_eq!(elsewhere, json!({}));
    });
}

#[test]
fn a_failed_release_rolls_back_except_for_what_has_started_on_a_volume() {
    scenario(1, async |world| {
        let shop = deployed(&world).await;
        let options = json!({"rollback_on_failure": true, "timeout_seconds": 20});
        shop.submit(version(["v1", "v2", EXITING_IMAGE], options.clone())).await;
        shop.expect(&["FAILED", "SUCCEEDED"], ["v1"; 3]).await;
        shop.submit(version(["v2", "v2", EXITING_IMAGE], options)).await;
        shop.expect(&["FAILED", "FAILED"], ["v2", "v1", "v1"]).await;
        assert!(shop.conditions().await.contains("a volume of shop-db"));
        shop.api.must_call("admin.RollBackProject", json!({"project": "shop"})).await;
        shop.expect(&["FAILED", "SUCCEEDED"], ["v1"; 3]).await;
        assert!(!shop.conditions().await.contains("release-failed"));
        assert_eq!(shop.migrations(), 3, "a rollback runs no release command");
    });
}

#[test]
fn an_automatic_rollback_keeps_later_settings_and_revives_no_renamed_writer() {
    scenario(1, async |world| {
        let shop = deployed(&world).await;
        let options = json!({"rollback_on_failure": true, "timeout_seconds": 60, "prune": true});
        shop.submit(version(["v1", "v1", EXITING_IMAGE], options.clone())).await;
        sleep(MOMENT).await;
        let change =
            json!({"service": "shop-web", "changes": {"environment": [{"name": "LATER", "value": "1"}]}});
        shop.api.must_call("admin.ConfigureService", change).await;
        shop.expect(&["FAILED", "SUCCEEDED"], ["v1"; 3]).await;
        assert_eq!(shop.container("shop-web").await["environment"][0]["name"], "LATER");

        let mut renamed = request("shop", "pg", ["v2", "v1", EXITING_IMAGE]);
        renamed["options"] = options;
        shop.submit(renamed).await;
        let releases = json!(shop.ended("shop").await);
        assert_eq!(shop.container("shop-db").await, Value::Null, "{releases}");
        assert_eq!(shop.container("shop-pg").await["image"], "v2", "{releases}");
        assert_eq!(shop.container("shop-worker").await["image"], "v1", "{releases}");
    });
}

#[test]
fn the_lists_that_a_release_reads_leave_out_other_projects() {
    scenario(1, async |world| {
        let shop = deployed(&world).await;
        shop.submit(request("blog", "db", ["v1"; 3])).await;
        shop.ended("blog").await;
        let template = "Resources: {Topic: {Type: 'AWS::SNS::Topic'}}";
        for (name, application) in [("blog-test", "blog"), ("renamed", "shop"), ("shop-test-web", "other")] {
            let tags = json!([{"key": "copilot-application", "value": application}, {"key": "copilot-environment", "value": "test"}]);
            let stack = json!({"stack_name": name, "template_body": template, "tags": tags});
            shop.api.must_call("cloudformation.CreateStack", stack).await;
        }
        let names = |list: &Value, key: &str| json!(Vec::from_iter(items(list).iter().map(|it| &it[key])));

        let stacks =
            world.api().limited_to("shop-test").must_call("cloudformation.DescribeStacks", json!({})).await;
        assert_eq!(names(&stacks["stacks"], "stack_name"), json!(["renamed", "shop-test-web"]));
        let services = world.api().limited_to("shop").must_call("ecs.ListServices", json!({})).await;
        assert_eq!(items(&services["service_arns"]).len(), 3);
        for (terms, expected) in
            [(json!(["shop_", "/srv"]), json!(["shop_data"])), (json!([]), json!(["blog_data", "shop_data"]))]
        {
            let found = shop.api.must_call("volume.DescribeVolumes", json!({"related_to": terms})).await;
            assert_eq!(names(&found["volumes"], "name"), expected);
        }
    });
}

#[test]
fn a_newer_release_supersedes_one_that_it_covers_and_otherwise_waits() {
    scenario(1, async |world| {
        let shop = deployed(&world).await;
        for image in ["v2", "v3"] {
            shop.submit(version([image; 3], json!({}))).await;
            sleep(MOMENT).await;
        }
        let mut partial = version(["v4"; 3], json!({}));
        for list in ["services", "task_definitions"] {
            partial["content"][list] = json!([partial["content"][list][2]]);
        }
        partial["content"]["services"][0]["depends_on"] = json!([]);
        shop.submit(partial).await;
        shop.expect(&["SUCCEEDED"], ["v3", "v3", "v4"]).await;
        assert_eq!(shop.migrations(), 2);

        shop.submit(version(["v5"; 3], json!({}))).await;
        sleep(MOMENT).await;
        shop.api.must_call("admin.CancelRelease", json!({"project": "shop"})).await;
        sleep(5 * MOMENT).await;
        shop.expect(&["CANCELLED"], ["v5", "v3", "v4"]).await;
        assert!(shop.conditions().await.contains("has not deployed shop-web, shop-worker"));
        shop.api.must_call("admin.RollBackProject", json!({"project": "shop"})).await;
        shop.expect(&["SUCCEEDED"], ["v3", "v3", "v4"]).await;
    });
}

#[test]
fn a_release_of_one_service_does_not_hide_that_the_others_were_not_deployed() {
    scenario(1, async |world| {
        let shop = deployed(&world).await;
        shop.submit(version(["v2"; 3], json!({}))).await;
        sleep(MOMENT).await;
        let mut partial = version(["v3"; 3], json!({}));
        for list in ["services", "task_definitions"] {
            partial["content"][list] = json!([partial["content"][list][0]]);
        }
        shop.submit(partial).await;
        shop.expect(&["SUPERSEDED", "SUCCEEDED"], ["v3", "v1", "v1"]).await;
        assert!(shop.conditions().await.contains("has not deployed shop-web, shop-worker"));
        shop.submit(version(["v3"; 3], json!({}))).await;
        shop.expect(&["SUCCEEDED"], ["v3"; 3]).await;
        assert!(!shop.conditions().await.contains("release-failed"));
    });
}

#[test]
fn a_release_has_the_permissions_of_its_caller_and_stops_with_its_key() {
    scenario(1, async |world| {
        let shop = deployed(&world).await;
        shop.api.must_call("iam.CreateUser", json!({"user_name": "job"})).await;
        let key = shop.api.must_call("iam.CreateAccessKey", json!({"user_name": "job"})).await;
        let text = |field: &str| key["access_key"][field].as_str().unwrap();
        let user = Api::new(&world, world.signer_of(text("access_key_id"), text("secret_access_key")));
        let grant = async |actions: &[&str]| {
            shop.api
                .must_call(
                    "iam.PutUserPolicy",
                    json!({"user_name": "job", "policy_name": "own", "policy_document": allow(actions)}),
                )
                .await
        };
        let denied = async |operation, request| {
            assert_eq!(user.call(operation, request).await.unwrap_err().code(), Code::PermissionDenied)
        };
        denied("admin.ListReleases", json!({"project": "shop"})).await;
        let reads = [
            "ecs:Describe*",
            "ecs:List*",
            "application-autoscaling:Describe*",
            "elasticloadbalancing:Describe*",
        ];
        grant(&reads).await;
        shop.submit(version(["v2"; 3], json!({}))).await;
        user.must_call("admin.DescribeRelease", json!({"project": "shop"})).await;
        denied("admin.CancelRelease", json!({"project": "shop"})).await;
        denied("admin.DeployProject", version(["v3"; 3], json!({}))).await;
        shop.expect(&["SUCCEEDED"; 2], ["v2"; 3]).await;
        denied("admin.RollBackProject", json!({"project": "shop"})).await;

        grant(&[&reads[..], &["ecs:*"]].concat()).await;
        user.must_call("admin.DeployProject", version(["v3"; 3], json!({}))).await;
        sleep(MOMENT).await;
        shop.api
            .must_call(
                "iam.DeleteAccessKey",
                json!({"user_name": "job", "access_key_id": text("access_key_id")}),
            )
            .await;
        let stopped = shop.expect(&["FAILED"], ["v3", "v2", "v2"]).await;
        assert!(stopped["reason"].to_string().contains("lost access"), "{stopped}");
    });
}

#[test]
fn a_release_outlasts_the_session_that_submitted_it() {
    scenario(1, async |world| {
        let shop = deployed(&world).await;
        let session = shop.api.must_call("sts.GetSessionToken", json!({"duration_seconds": 900})).await;
        let text = |field: &str| session["credentials"][field].as_str().unwrap();
        let signer = world.signer_of(text("access_key_id"), text("secret_access_key"));
        let job = Api::new(&world, signer.with_session_token(Some(text("session_token"))));
        sleep(Duration::from_secs(897)).await;
        job.must_call("admin.DeployProject", version(["v2"; 3], json!({}))).await;
        sleep(2 * MOMENT).await;
        assert_eq!(
            job.call("admin.ListReleases", json!({})).await.unwrap_err().code(),
            Code::Unauthenticated
        );
        assert_eq!(shop.container("shop-web").await["image"], "v1");
        shop.expect(&["SUCCEEDED"; 2], ["v2"; 3]).await;
    });
}

#[test]
fn a_manifest_that_renames_its_database_leaves_no_release_with_both_writers() {
    scenario(1, async |world| {
        let shop = deployed(&world).await;
        let mut renamed = request("shop", "pg", ["v1"; 3]);
        renamed["content"]["compose_project"] = json!("");
        let error = shop.api.call("admin.DeployProject", renamed.clone()).await.unwrap_err();
        assert!(error.message().contains("beside service shop-db"), "{error}");
        shop.expect(&["SUCCEEDED"], ["v1"; 3]).await;
        renamed["content"]["task_definitions"][0]["container_definitions"][0]["docker_labels"] =
            json!({"berth.writers": "shop-db,shop-pg"});
        shop.submit(renamed).await;
        shop.expect(&["SUCCEEDED"; 2], ["v1"; 3]).await;
    });
}
