//! Tests of the operations on ingress and reboots. The simulation has whole rounds.

use berth_proto::admin::v1 as pb;
use berth_proto::admin::v1::ingress_client::IngressClient;
use berth_proto::admin::v1::reboots_client::RebootsClient;
use berth_state::host::view::sealed_values;

use super::cases;
use super::controller::{Controller, SignedChannel, exception};

fn ingress(controller: &Controller) -> IngressClient<SignedChannel> {
    IngressClient::new(controller.signed())
}

fn reboots(controller: &Controller) -> RebootsClient<SignedChannel> {
    RebootsClient::new(controller.signed())
}

fn program(name: &str) -> pb::UpdateIngressRequest {
    let program = Some(pb::IngressProgram { name: name.into(), ..Default::default() });
    pb::UpdateIngressRequest { program, token: Some("hidden".into()), trusted: None }
}

fn window(timezone: &str, minutes: u32) -> pb::UpdateRebootWindowRequest {
    let window =
        pb::RebootWindow { schedule: "cron(0 3 ? * SUN *)".into(), timezone: timezone.into(), minutes };
    pb::UpdateRebootWindowRequest { window: Some(window) }
}

cases!(
    "admin",
    (UpdateIngress, Succeeded, the_token_is_sealed_for_key_rotation, async |controller| {
        ingress(&controller).update_ingress(program("own")).await.unwrap();
        let view = controller.view();
        let value = sealed_values(&view, &view).find(|it| it.sealed == view.ingress().settings.sealed_token);
        assert!(!String::from_utf8_lossy(value.unwrap().sealed).contains("hidden"));
    }),
    (UpdateIngress, Rejected, a_token_needs_a_program, async |controller| {
        let answer = ingress(&controller).update_ingress(program("")).await;
        assert_eq!(exception(answer), "InvalidParameterException");
    }),
    (DescribeIngress, Succeeded, a_program_waits_for_a_ready_host, async |controller| {
        ingress(&controller).update_ingress(program("own")).await.unwrap();
        let found = ingress(&controller).describe_ingress(pb::DescribeIngressRequest {}).await.unwrap();
        assert_eq!(found.get_ref().reason, "no host with a proxy is ready");
    }),
    (UpdateRebootWindow, Succeeded, a_window_is_set_and_removed, async |controller| {
        for (request, opens) in [(window("UTC", 60), Some(3 * 3_600)), (Default::default(), None)] {
            let status = reboots(&controller).update_reboot_window(request).await.unwrap().into_inner();
            assert_eq!(status.window_opens_at.map(|at| at.seconds % 86_400), opens);
        }
    }),
    (UpdateRebootWindow, Rejected, a_window_needs_a_zone_and_a_length, async |controller| {
        for request in [window("Nowhere", 60), window("UTC", 0)] {
            let answer = reboots(&controller).update_reboot_window(request).await;
            assert_eq!(exception(answer), "InvalidParameterException");
        }
    }),
    (RebootHosts, Succeeded, a_round_may_be_empty, async |controller| {
        let request = pb::RebootHostsRequest { all: true, if_required: true, ..Default::default() };
        assert_eq!(reboots(&controller).reboot_hosts(request).await.unwrap().get_ref().hosts, []);
    }),
    (RebootHosts, Rejected, the_hosts_must_be_named_and_known, async |controller| {
        for (hosts, error) in [(vec![], "InvalidParameterException"), (vec!["x".into()], "ClientException")] {
            let request = pb::RebootHostsRequest { hosts, ..Default::default() };
            assert_eq!(exception(reboots(&controller).reboot_hosts(request).await), error);
        }
    }),
    (DescribeReboots, Succeeded, an_unreachable_controller_blocks_an_upgrade, async |controller| {
        let found = reboots(&controller).describe_reboots(pb::DescribeRebootsRequest::default()).await;
        // The stand-in for the membership lists a voter that is not reachable.
        assert!(found.unwrap().get_ref().upgrade_blocked_by.ends_with("is down or catching up"));
    }),
    (CancelReboots, Succeeded, a_cancellation_keeps_the_window, async |controller| {
        reboots(&controller).update_reboot_window(window("UTC", 60)).await.unwrap();
        let status = reboots(&controller).cancel_reboots(pb::CancelRebootsRequest {}).await.unwrap();
        assert_eq!(status.get_ref().window, window("UTC", 60).window);
    }),
);
