//! Benchmarks the cost of the JSON protocol: converting a request from JSON to protobuf, and a response back to JSON.
//! Prints one line per measurement.
//!
//! `cargo bench -p berth-controller --bench transcode`
#![expect(clippy::print_stdout, reason = "a benchmark prints its results")]

use std::hint::black_box;
use std::time::Duration;

use berth_controller::protocol::json::{TimeFormat, read, write};
use berth_controller::protocol::schema::Schema;
use serde_json::{Value, json};
use tokio::time::Instant;

/// The duration of each measurement.
const RUN: Duration = Duration::from_secs(2);

fn main() {
    for tasks in [1, 100] {
        let arns: Vec<_> = (0..tasks).map(arn).collect();
        let request = json!({"cluster": "default", "tasks": arns, "include": ["TAGS"]}).to_string();
        measure(&format!("read a DescribeTasks request for {tasks}"), request.len(), || {
            read(message("DescribeTasksRequest"), request.as_bytes())
                .expect("the request JSON is valid")
                .len()
        });
        let response = json!({"tasks": (0..tasks).map(task).collect::<Vec<_>>(), "failures": []}).to_string();
        let encoded =
            read(message("DescribeTasksResponse"), response.as_bytes()).expect("the response JSON is valid");
        let mut document = Vec::with_capacity(response.len());
        measure(&format!("write a DescribeTasks answer of {tasks}"), response.len(), || {
            document.clear();
            write(message("DescribeTasksResponse"), &encoded, TimeFormat::EpochSeconds, &mut document)
                .expect("the encoded response is valid");
            document.len()
        });
    }
}

fn message(name: &str) -> berth_controller::protocol::schema::Index {
    Schema::get().message(&format!("berth.ecs.v1.{name}")).expect("the schema defines the message")
}

fn arn(number: usize) -> String {
    format!("arn:aws:ecs:us-east-1:000000000000:task/default/{number:032x}")
}

/// Returns a typical service task with one container and one port, and the fields that ECS returns for each.
fn task(number: usize) -> Value {
    json!({
        "taskArn": arn(number),
        "attachments": [],
        "attributes": [{"name": "ecs.cpu-architecture", "value": "x86_64"}],
        "availabilityZone": "a",
        "clusterArn": "arn:aws:ecs:us-east-1:000000000000:cluster/default",
        "connectivity": "CONNECTED",
        "connectivityAt": 1_700_000_000.123,
        "containerInstanceArn": format!("arn:aws:ecs:us-east-1:000000000000:container-instance/default/{number:032x}"),
        "containers": [{
            "containerArn": format!("arn:aws:ecs:us-east-1:000000000000:container/default/{number:032x}/c"),
            "taskArn": arn(number),
            "name": "app",
            "image": "web:1",
            "imageDigest": format!("sha256:{number:064x}"),
            "runtimeId": format!("{number:064x}"),
            "lastStatus": "RUNNING",
            "networkBindings":
                [{"bindIP": "0.0.0.0", "containerPort": 8080, "hostPort": 32_768, "protocol": "tcp"}],
            "networkInterfaces": [],
            "healthStatus": "UNKNOWN",
            "cpu": "64",
            "memory": "32",
        }],
        "cpu": "64",
        "createdAt": 1_700_000_000.123,
        "desiredStatus": "RUNNING",
        "enableExecuteCommand": false,
        "group": "service:web",
        "healthStatus": "UNKNOWN",
        "lastStatus": "RUNNING",
        "launchType": "EC2",
        "memory": "32",
        "overrides": {"containerOverrides": [{"name": "app"}], "inferenceAcceleratorOverrides": []},
        "pullStartedAt": 1_700_000_000.123,
        "pullStoppedAt": 1_700_000_000.456,
        "startedAt": 1_700_000_001.5,
        "startedBy": "ecs-svc/1234567890123456789",
        "tags": [{"key": "team", "value": "web"}],
        "taskDefinitionArn": "arn:aws:ecs:us-east-1:000000000000:task-definition/web:1",
        "version": 2,
    })
}

fn measure(what: &str, bytes: usize, mut once: impl FnMut() -> usize) {
    let (begin, mut times) = (Instant::now(), 0_u32);
    while begin.elapsed() < RUN {
        black_box(once());
        times += 1;
    }
    let each = begin.elapsed() / times;
    println!("{what}: {:.1} µs, {bytes} bytes of JSON", each.as_secs_f64() * 1e6);
}
