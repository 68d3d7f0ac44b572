//! Tests of the CloudWatch metrics that are derived from agents' samples and proxies' reports.

use std::collections::BTreeMap;

use berth_proto::agent::v1::{ContainerSample, HostSample, TaskSample, UsageSample};
use berth_proto::ecs::v1 as pb;
use berth_proto::peer::v1::MetricPoint;
use berth_proto::traffic::v1 as traffic;
use berth_raft::sessions::SampleBatch;
use berth_types::ecs::task::TaskStatus;

use super::controller::Controller;
use super::fixture::web_container;
use crate::relay::samples::Samples;
use crate::services::aws::cloudwatch::collect::Accumulator;

const MINUTE: u32 = 29_000_000;

/// Enables Container Insights, and creates the service `web`, which Service Connect exposes as `shop`.
async fn create_service_with_metrics(controller: &Controller) {
    let settings = vec![pb::ClusterSetting {
        name: Some(pb::ClusterSettingName::ContainerInsights.into()),
        value: Some("enhanced".into()),
    }];
    let defaults = pb::ClusterServiceConnectDefaultsRequest { namespace: Some("inner".into()) };
    let request = pb::UpdateClusterRequest {
        cluster: Some("default".into()),
        settings,
        service_connect_defaults: Some(defaults),
        ..pb::UpdateClusterRequest::default()
    };
    controller.clusters().update_cluster(request).await.unwrap();
    let port = pb::PortMapping {
        name: Some("http".into()),
        container_port: Some(80),
        app_protocol: Some(pb::ApplicationProtocol::Http.into()),
        ..pb::PortMapping::default()
    };
    let definition = pb::RegisterTaskDefinitionRequest {
        family: Some("page".into()),
        container_definitions: vec![pb::ContainerDefinition { port_mappings: vec![port], ..web_container() }],
        ephemeral_storage: Some(pb::EphemeralStorage { size_in_gib: Some(21) }),
        ..pb::RegisterTaskDefinitionRequest::default()
    };
    controller.define(definition).await;
    let connected = pb::ServiceConnectConfiguration {
        enabled: Some(true),
        services: vec![pb::ServiceConnectService {
            port_name: Some("http".into()),
            discovery_name: Some("shop".into()),
            ..pb::ServiceConnectService::default()
        }],
        ..pb::ServiceConnectConfiguration::default()
    };
    let request = pb::CreateServiceRequest {
        service_name: Some("web".into()),
        task_definition: Some("page".into()),
        desired_count: Some(2),
        service_connect_configuration: Some(connected),
        ..pb::CreateServiceRequest::default()
    };
    controller.services().create_service(request).await.unwrap();
}

fn report(requests: u64) -> traffic::Report {
    let group = traffic::TargetGroupReport {
        arn: "connect/default/web/shop".into(),
        requests,
        answers: vec![0, requests, 0, 0, 0],
        latencies: vec![requests],
        latency_us: requests * 2_000,
        unreachable: 0,
        targets: Vec::new(),
    };
    traffic::Report {
        proxy_id: "p".into(),
        region: "us-east-1".into(),
        target_groups: vec![group],
        ..traffic::Report::default()
    }
}

#[tokio::test]
async fn task_usage_and_service_connect_traffic_become_ecs_metrics() {
    let controller = Controller::start().await;
    create_service_with_metrics(&controller).await;
    let instance = controller.join("a").await;
    let task = controller.start_for("web", instance, 1);
    controller.report_status(task, TaskStatus::Running);
    let samples = Samples::default();
    let heard = |restart_count| TaskSample {
        task_id: task.to_string(),
        period_ms: 5_000,
        cpu_us: 625_000,
        memory_bytes: 64 << 20,
        network_received_bytes: 10_000,
        network_sent_bytes: 20_000,
        block_read_bytes: 30_000,
        block_written_bytes: 40_000,
        containers: vec![ContainerSample {
            name: "app".into(),
            used: Some(UsageSample { period_ms: 5_000, memory_bytes: 32 << 20, ..UsageSample::default() }),
            restart_count,
        }],
        disk_bytes: Some(512 << 20),
    };
    let host = HostSample {
        container_instance_id: instance.to_string(),
        cpu: 25.0,
        memory: 50.0,
        disk: 75.0,
        disk_available_bytes: Some(4_096),
        load: Some(3.0),
        ..HostSample::default()
    };
    let (mut seen, view) = (Accumulator::default(), controller.view());
    assert_eq!(seen.finish_minute(MINUTE, &view, &[]), None, "nobody saw the minute before");
    for restarts in [3, 5] {
        samples.receive(SampleBatch { tasks: vec![heard(restarts)], hosts: vec![host.clone()] });
        seen.sample(&view, &samples, &[report(5)]);
    }
    let points =
        seen.finish_minute(MINUTE + 1, &view, &[report(15)]).expect("a full minute has been collected");

    let mean = |name: &str, dimensions: &[(&str, &str)]| {
        let wanted: BTreeMap<String, String> =
            dimensions.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let is_it = |point: &&MetricPoint| {
            point.name == name && wanted == point.dimensions.clone().into_iter().collect::<BTreeMap<_, _>>()
        };
        let found: Vec<_> = points.iter().filter(is_it).collect();
        let [point] = found.as_slice() else { panic!("{name} of {dimensions:?}: {found:?}") };
        assert_eq!(point.minute, MINUTE);
        (point.sum / point.count).round()
    };
    let (cluster, id) = (("ClusterName", "default"), task.to_string());
    let (app, host_id) = (("ContainerName", "app"), instance.to_string());
    let service = [cluster, ("ServiceName", "web")];
    let family = [cluster, ("TaskDefinitionFamily", "page")];
    for (name, dimensions, expected) in [
        ("CPUUtilization", &service[..], 100.0),
        ("MemoryUtilization", &service, 25.0),
        ("CpuReserved", &service, 128.0),
        ("CpuUtilized", &family, 128.0),
        ("MemoryUtilized", &[cluster], 64.0),
        ("NetworkRxBytes", &service, 2_000.0),
        ("NetworkTxBytes", &family, 4_000.0),
        ("StorageReadBytes", &service, 6_000.0),
        ("StorageWriteBytes", &[cluster], 8_000.0),
        ("RunningTaskCount", &service, 1.0),
        ("PendingTaskCount", &service, 0.0),
        ("DesiredTaskCount", &service, 2.0),
        ("TaskMemoryUtilization", &[family[0], family[1], ("TaskId", &id)], 25.0),
        ("ContainerMemoryUtilization", &[family[0], family[1], ("TaskId", &id), app], 12.5_f64.round()),
        ("ContainerMemoryUtilized", &[service[0], service[1], app], 32.0),
        ("RestartCount", &service, 2.0),
        ("EphemeralStorageReserved", &family, 21.0),
        ("instance_cpu_utilization", &[cluster], 25.0),
        ("instance_filesystem_utilization", &[cluster, ("ContainerInstanceId", &host_id)], 75.0),
        ("DiskUtilization", &[cluster], 75.0),
        ("DiskAvailable", &[cluster], 4_096.0),
        ("LoadAverage", &[cluster], 3.0),
        ("instance_number_of_running_tasks", &[cluster], 1.0),
        ("RequestCount", &[("DiscoveryName", "shop")], 10.0),
        ("RequestCount", &[cluster, service[1], ("DiscoveryName", "shop")], 10.0),
        ("HTTPCode_Target_2XX_Count", &[("TargetDiscoveryName", "shop")], 10.0),
        ("TargetResponseTime", &[("TargetDiscoveryName", "shop")], 2.0),
    ] {
        assert_eq!(mean(name, dimensions), expected, "{name} of {dimensions:?}");
    }
    assert!(points.iter().all(|point| point.name != "AgentDiskAvailable"), "the agent did not measure it");
}
