//! Tests of the operations on conditions and disks.

use berth_proto::admin::v1 as pb;
use berth_proto::admin::v1::UpdateNotificationSettingsRequest as Update;
use berth_proto::admin::v1::conditions_client::ConditionsClient;
use berth_proto::admin::v1::disks_client::DisksClient;
use berth_proto::admin::v1::registry_logins_client::RegistryLoginsClient;
use berth_state::host::view::sealed_values;

use super::cases;
use super::controller::{Controller, SignedChannel, exception};

fn conditions(controller: &Controller) -> ConditionsClient<SignedChannel> {
    ConditionsClient::new(controller.signed())
}

fn disks(controller: &Controller) -> DisksClient<SignedChannel> {
    DisksClient::new(controller.signed())
}

fn heartbeat(url: &str) -> Update {
    Update { heartbeat_url: Some(url.into()), ..Default::default() }
}

fn login(registry: &str) -> pb::ValidateRegistryLoginRequest {
    pb::ValidateRegistryLoginRequest {
        registry: registry.to_owned(),
        username: "shop".to_owned(),
        password: "token".to_owned(),
        ..Default::default()
    }
}

fn silence(selector: &str, silence_seconds: u32) -> Update {
    Update { silence: Some(selector.into()), silence_seconds, ..Default::default() }
}

cases!(
    "admin",
    (ListConditions, Succeeded, a_silenced_failure_still_fails, async |controller| {
        conditions(&controller).update_notification_settings(silence("all", 60)).await.unwrap();
        let listed =
            conditions(&controller).list_conditions(pb::ListConditionsRequest {}).await.unwrap().into_inner();
        assert!(!listed.healthy && listed.conditions[0].silenced_until.is_some(), "{listed:?}");
    }),
    (ValidateRegistryLogin, Succeeded, a_login_is_not_judged_without_a_host, async |controller| {
        let mut client = RegistryLoginsClient::new(controller.signed());
        let response = client.validate_registry_login(login("r.test:5000")).await.unwrap().into_inner();
        assert_eq!(response.verdict(), pb::validate_registry_login_response::Verdict::Unspecified);
    }),
    (ValidateRegistryLogin, Rejected, a_registry_is_a_host_name, async |controller| {
        for registry in ["", "r.test/path", "user@r.test", "r.test\n"] {
            let response =
                RegistryLoginsClient::new(controller.signed()).validate_registry_login(login(registry)).await;
            assert_eq!(exception(response), "InvalidParameterException", "{registry}");
        }
    }),
    (UpdateNotificationSettings, Succeeded, the_url_is_sealed_for_key_rotation, async |controller| {
        conditions(&controller)
            .update_notification_settings(heartbeat("https://a.example/hidden"))
            .await
            .unwrap();
        let view = controller.view();
        let stored = &view.conditions().heartbeat.as_ref().unwrap().sealed_url;
        assert!(sealed_values(&view, &view).any(|it| it.sealed == stored));
        assert!(!String::from_utf8_lossy(&view.encode_snapshot()).contains("hidden"));
    }),
    (UpdateNotificationSettings, Rejected, bad_settings_are_rejected, async |controller| {
        let name = Update { installation: Some("<!channel>".into()), ..Default::default() };
        for request in
            [name, heartbeat("ftp://a.example"), silence("hots-lost", 60), silence("all", u32::MAX)]
        {
            let answer = conditions(&controller).update_notification_settings(request).await;
            assert_eq!(exception(answer), "InvalidParameterException");
        }
    }),
    (DescribeNotificationSettings, Succeeded, a_silence_of_no_time_ends_one, async |controller| {
        for request in [silence("backup", 60), silence("all", 60), silence("all", 0)] {
            conditions(&controller).update_notification_settings(request).await.unwrap();
        }
        let found = conditions(&controller)
            .describe_notification_settings(pb::DescribeNotificationSettingsRequest {})
            .await;
        assert!(matches!(&found.unwrap().get_ref().silences[..], [only] if only.selector == "backup"));
    }),
    (DescribeDiskUsage, Succeeded, a_silent_controller_is_named, async |controller| {
        let found = disks(&controller).describe_disk_usage(pb::DescribeDiskUsageRequest::default()).await;
        assert!(found.unwrap().get_ref().reports[0].error.contains("does not respond"));
    }),
    (DescribeDiskUsage, Rejected, an_unknown_host_is_not_measured, async |controller| {
        let request = pb::DescribeDiskUsageRequest { container_instance_id: "m9".into() };
        assert_eq!(
            exception(disks(&controller).describe_disk_usage(request).await),
            "InvalidParameterException"
        );
    }),
    (PruneDisks, Succeeded, with_nothing_to_prune_nothing_is_written, async |controller| {
        let before = controller.view().revision();
        disks(&controller).prune_disks(pb::PruneDisksRequest::default()).await.unwrap();
        assert_eq!(controller.view().revision(), before);
    }),
    (PruneDisks, Rejected, an_unknown_host_is_not_pruned, async |controller| {
        let request = pb::PruneDisksRequest { container_instance_id: "0".repeat(32) };
        assert_eq!(exception(disks(&controller).prune_disks(request).await), "InvalidParameterException");
    }),
);
