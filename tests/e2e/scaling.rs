//! Tests of service auto scaling and of the metrics that drive it.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use berth_process::clock::Clock;
use berth_proto::cloudwatch::v1 as watch;
use berth_proto::ecs::v1 as ecs;
use berth_proto::elb::v2::DescribeLoadBalancersRequest;
use berth_tests::harness::client::{get_ok, localhost};
use berth_tests::harness::fleet::{Fleet, Member};
use berth_tests::harness::require_docker;
use berth_tests::harness::wait::{throughout, try_until, until};
use berth_types::core::time::Timestamp;
use tokio::time::Instant;

use super::{LATER, SOON};

/// The request path that makes the test application use 5 ms of CPU time.
const WORK: &str = "/busy?ms=5";
/// Requests per second at low load. The 10 % CPU target allows each task 12.5 ms of CPU time per second. This rate uses
/// a fifth of the allowance of two tasks.
const LOW_RATE: u64 = 1;
/// Requests per second at high load. This rate needs three times the CPU time that three tasks would use at the scaling
/// target, so the service scales out even if the machine is too busy to serve every request.
const HIGH_RATE: u64 = 24;

/// How long to wait for the current minute to end and its metrics to become readable.
const MINUTE_IS_STORED: Duration = Duration::from_secs(90);

/// A load generator that sends requests at a fixed rate, however long the responses take.
struct Load(Arc<AtomicU64>);

// === impl Load ===

impl Load {
    fn new(port: u16, a_second: u64) -> Self {
        let rate = Arc::new(AtomicU64::new(a_second));
        let requested = Arc::clone(&rate);
        std::thread::spawn(move || {
            let mut next = Instant::now();
            while let rate @ 1.. = requested.load(Ordering::SeqCst) {
                // These requests only generate load, so their failures are ignored.
                std::thread::spawn(move || get_ok(localhost(port), WORK, &mut None));
                next += Duration::from_micros(1_000_000 / rate);
                std::thread::park_timeout(next.saturating_duration_since(Instant::now()));
            }
        });
        Self(rate)
    }

    fn set(&self, a_second: u64) {
        self.0.store(a_second, Ordering::SeqCst);
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// Starts a fake Prometheus remote-write server. Returns its URL, and a channel that receives the head and body of each
/// request.
fn start_remote_write_server() -> (String, Receiver<(String, Vec<u8>)>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let url =
        format!("http://me:secret@{}/api/v1/write", listener.local_addr().expect("the listener is bound"));
    let (sender, written) = mpsc::channel();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let mut reader = BufReader::new(stream);
            let (mut head, mut length) = (String::new(), 0);
            while !head.ends_with("\r\n\r\n") && reader.read_line(&mut head).is_ok_and(|read| read > 0) {
                let line = head.trim_end().rsplit('\n').next().unwrap_or_default();
                length =
                    line.strip_prefix("content-length: ").map_or(length, |text| text.parse().unwrap_or(0));
            }
            let mut body = vec![0; length];
            if reader.read_exact(&mut body).is_ok() {
                let _ = reader.get_mut().write_all(b"HTTP/1.1 204 No Content\r\n\r\n");
                let _ = sender.send((head, body));
            }
        }
    });
    (url, written)
}

/// Returns the metric names and the CloudWatch `metric="..."` labels that the Prometheus rules and the dashboard query.
fn dashboard_metrics() -> Vec<String> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/prometheus");
    let read = |file: &str| std::fs::read_to_string(dir.join(file)).expect("the file is in the repository");
    let requested = (read("berth.rules.yml") + &read("dashboard.json")).replace("\\\"", "\"");
    let words = requested.split(|letter: char| !(letter.is_ascii_alphanumeric() || letter == '_'));
    let names =
        words.filter(|word| word.starts_with("berth_") || word.starts_with("api_")).map(str::to_owned);
    let metrics = requested.match_indices(" metric=\"").map(|(at, sign)| {
        let name = requested[at + sign.len()..].split('"').next().unwrap_or_default();
        format!("metric=\"{name}\"")
    });
    let shown: Vec<String> = names.chain(metrics).collect();
    assert!(shown.len() > 20, "{shown:?}");
    shown
}

/// Sends requests until the tasks have returned exactly ten 404 responses.
async fn cause_ten_errors(port: u16) {
    for _ in 0..10 {
        until("a task responds with 404", SOON, async || {
            let error = get_ok(localhost(port), "/none", &mut None).expect_err("the path does not exist");
            ensure!(format!("{error:#}").starts_with("HTTP/1.1 404"), error);
            Ok(())
        })
        .await;
    }
}

/// Returns the number of leader elections after the first, counted from the controllers' logs.
fn elections(fleet: &Fleet) -> u32 {
    let logs: String = (0..fleet.controllers()).map(|number| fleet.log(Member::Controller(number))).collect();
    logs.matches("leader epoch started").skip(1).map(|_| 1).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_scales_out_under_load_and_keeps_its_count_after_failover() {
    if !require_docker() {
        return;
    }
    let (url, written) = start_remote_write_server();
    let flag = format!("--remote-write={url}");
    let mut fleet = Fleet::builder().agents(1).controller_flag(&flag).start().await;
    let proxy = fleet.start_proxy("proxy").await.expect("the proxy starts");
    // 128 CPU units are an eighth of a core.
    fleet.register_sized("shop", 128).await.expect("the task definition is registered");
    let (port, group) = fleet.create_balancer("shop").await.expect("the load balancer is created");
    fleet.create_balanced("shop", 2, &group).await.expect("the service is created");
    until("its tasks get requests", SOON, async || {
        let states = fleet.target_states(&group).await?;
        ensure!(states == ["healthy", "healthy"], "{states:?}");
        get_ok(localhost(port), "/", &mut None)
    })
    .await;
    let insights = ecs::ClusterSetting {
        name: Some(ecs::ClusterSettingName::ContainerInsights.into()),
        value: Some("enhanced".to_owned()),
    };
    let request =
        ecs::UpdateClusterSettingsRequest { cluster: Some("default".to_owned()), settings: vec![insights] };
    fleet.api().clusters.update_cluster_settings(request).await.expect("Container Insights is enabled");
    let load = Load::new(port, LOW_RATE);
    let flags = |max| ["service", "autoscale", "shop", "--cpu", "10", "--min", "2", "--max", max];
    let said = fleet.berth(&flags("4")).await.expect("auto scaling is configured");
    assert!(said.contains("2 to 4") && said.contains("ECSServiceAverageCPUUtilization"), "{said}");
    let desired = async || anyhow::Ok(fleet.api().service("shop").await?.desired_count());
    // The service must not scale out at low load, either during or after its two tasks' startup period. That period
    // ends during this check.
    throughout("two are enough", Duration::from_secs(40), async || {
        ensure!(desired().await? == 2, "{:?}", fleet.berth(&["service", "scaling", "shop"]).await);
        Ok(())
    })
    .await;
    load.set(HIGH_RATE);
    cause_ten_errors(port).await;
    until("four tasks are wanted", LATER, async || {
        ensure!(desired().await? == 4, "{:?}", fleet.berth(&["service", "scaling", "shop"]).await);
        Ok(())
    })
    .await;
    // At the low rate four tasks are too many, but the recent peak delays scale-in for five minutes.
    load.set(LOW_RATE);
    until("who takes metrics is sent them", LATER, async || {
        let (head, body) = written.try_iter().last().context("nothing came")?;
        ensure!(head.starts_with("POST /api/v1/write HTTP/1.1\r\n"), "{head}");
        ensure!(head.contains("authorization: Basic bWU6c2VjcmV0\r\n"), "{head}");
        let name = b"berth_metric";
        ensure!(body.windows(name.len()).any(|part| part == name), "no metric is in it");
        Ok(())
    })
    .await;
    let said = fleet.berth(&["service", "scaling", "shop"]).await.expect("the scaling activities are listed");
    assert!(said.contains("Setting desired count to 4"), "{said}");
    assert!(said.contains("2 tasks running, which requires"), "{said}");
    until("they run", LATER, async || fleet.running("shop", 4).await.map(drop)).await;
    until("every controller has the metrics that the dashboard shows", LATER, async || {
        for number in 0..3 {
            let reported = fleet.metrics(Member::Controller(number)).await?;
            for metric in dashboard_metrics() {
                ensure!(reported.contains(&metric), "controller {number} says nothing of {metric}");
            }
        }
        Ok(())
    })
    .await;
    // The `LoadBalancer` dimension is the suffix of the load balancer's ARN, which is how AWS tools query it.
    let arn = fleet
        .api()
        .load_balancers
        .describe_load_balancers(DescribeLoadBalancersRequest::default())
        .await
        .expect("the load balancers are listed");
    let arn = arn.into_inner().load_balancers[0].load_balancer_arn().to_owned();
    let dimension =
        format!("LoadBalancer={}", arn.split_once("loadbalancer/").expect("the ARN names a load balancer").1);
    let balancer = ["--namespace", "AWS/ApplicationELB", "-d", &dimension];
    let service =
        ["--namespace", "ECS/ContainerInsights", "-d", "ClusterName=default", "-d", "ServiceName=shop"];
    let container = [&service[..], &["-d", "ContainerName=app"]].concat();
    let figure = async |of: &[&str], name: &str, stat: &str| {
        let requested = [&["metrics", "show", name, "--stat", stat, "--output", "json"], of].concat();
        let shown = fleet.berth(&requested).await?;
        let shown: serde_json::Value = serde_json::from_str(&shown)?;
        let values = shown["MetricDataResults"][0]["Values"].as_array().context("no figures")?.clone();
        // The requests may fall into different minutes, so combine all data points.
        let combine = |all: f64, value: f64| if stat == "Sum" { all + value } else { all.max(value) };
        anyhow::Ok(values.iter().filter_map(serde_json::Value::as_f64).fold(0.0, combine))
    };
    let mut sent = 10.0;
    let count_errors = async |sent: f64| {
        let errors = figure(&balancer, "HTTPCode_Target_4XX_Count", "Sum").await?;
        ensure!((10.0..=sent).contains(&errors), "{errors} of {sent} errors are counted");
        Ok(())
    };
    // The current minute's metrics are only in the leader's memory, so each election may lose one batch of errors.
    while let Err(error) = try_until(MINUTE_IS_STORED, async || count_errors(sent).await).await {
        assert!(sent <= 10.0 * f64::from(elections(&fleet).min(2)), "errors are counted: {error:#}");
        cause_ten_errors(port).await;
        sent += 10.0;
    }
    until("usage and time are measured", LATER, async || {
        let received = figure(&service, "NetworkRxBytes", "Average").await?;
        ensure!(received > 100.0, "{received} bytes a second");
        let held = figure(&container, "ContainerMemoryUtilized", "Average").await?;
        let of_host = figure(&service[..4], "instance_memory_utilization", "Average").await?;
        ensure!(held > 0.1 && of_host > 0.1, "{held} MiB, {of_host} % of the host");
        let middle = figure(&balancer, "TargetResponseTime", "p50").await?;
        let slowest = figure(&balancer, "TargetResponseTime", "p99.9").await?;
        ensure!(middle > 0.001 && slowest >= middle, "{middle} s and {slowest} s");
        Ok(())
    })
    .await;
    fleet.allow_disturbance();
    let leader = fleet.leader().await;
    fleet.kill(Member::Controller(leader));
    until("another leads", SOON, async || fleet.find_leader().await.map(drop)).await;
    // The new leader has not seen the load peak, and must leave the task count unchanged. Raise the maximum, so that
    // scaling out is possible as well as scaling in.
    until("the maximum is raised", SOON, async || fleet.berth(&flags("6")).await).await;
    throughout("it stays as it is", Duration::from_secs(15), async || {
        let now = fleet.api().service("shop").await?.desired_count();
        ensure!(now == 4, "{now}: {:?}", fleet.berth(&["service", "scaling", "shop"]).await);
        Ok(())
    })
    .await;
    drop((load, proxy));
    fleet.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_controller_gets_the_metrics_that_it_missed() {
    let mut fleet = Fleet::builder().agents(0).start().await;
    let absent = (fleet.leader().await + 1) % 3;
    let put = async |fleet: &Fleet, hours_ago: u64, value: f64| {
        let now = Timestamp::from_unix_ms(Clock::system().unix_ms());
        let at = now.minus(Duration::from_secs(3_600 * hours_ago));
        let datum = watch::MetricDatum {
            metric_name: Some("orders".to_owned()),
            timestamp: Some(at.to_message()),
            value: Some(value),
            ..watch::MetricDatum::default()
        };
        let request = watch::PutMetricDataRequest {
            namespace: Some("Shop".to_owned()),
            metric_data: vec![datum],
            ..watch::PutMetricDataRequest::default()
        };
        fleet.api().metrics.put_metric_data(request).await.expect("the metric data is accepted");
        at
    };
    put(&fleet, 3, 1.0).await;
    fleet.allow_disturbance();
    fleet.kill(Member::Controller(absent));
    let first = put(&fleet, 5, 2.0).await;
    let last = put(&fleet, 0, 4.0).await;
    fleet.start(Member::Controller(absent)).await;
    until("it has all of them", SOON, async || {
        let request = watch::GetMetricStatisticsRequest {
            namespace: Some("Shop".to_owned()),
            metric_name: Some("orders".to_owned()),
            start_time: Some(first.to_message()),
            end_time: Some(last.plus(Duration::from_secs(60)).to_message()),
            period: Some(60),
            statistics: vec!["Sum".to_owned()],
            ..watch::GetMetricStatisticsRequest::default()
        };
        let reported = fleet.api_of(absent).metrics.get_metric_statistics(request).await?.into_inner();
        let sum: f64 = reported.datapoints.iter().filter_map(|point| point.sum).sum();
        ensure!((sum - 7.0).abs() < 0.01, "{:?}", reported.datapoints);
        Ok(())
    })
    .await;
    fleet.finish().await;
}
