//! Fuzzes every service with requests generated from the schema, and checks that none causes a panic or breaks an
//! invariant.
//!
//! Each round creates resources with the valid requests of `generated/seeds.txt`, and then calls every operation with
//! mutated requests. They go through the real handlers, validation and `apply`, which checks the invariants after every
//! command. After each round the snapshot is read back and the log is replayed.
//!
//! `BERTH_SEEDS=N` runs N seeds. With `BERTH_UPDATE=1`, the first seed's log becomes the model's recording of this
//! feature level, unless that has one.

mod requests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use berth_process::entropy::Entropy;
use berth_state::command::{Command, Envelope};
use berth_state::state::Installation;
use berth_types::autoscaling::{Driver, Shape};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use prost::Message as _;
use prost_reflect::{DynamicMessage, MethodDescriptor};
use tonic::{Code, Status};
use tower::ServiceExt as _;

use self::requests::Generator;
use super::controller::{Controller, SignedChannel};
use crate::api::client::Client;
use crate::api::descriptors::POOL;
use crate::protocol::internal::Internal;
use crate::services;

const SEEDS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/services/tests/generated/seeds.txt");
const REGIONS: [&str; 2] = ["us-east-1", "eu-west-1"];
const CALLS_PER_OPERATION: usize = 5;

/// The operations that would contact a server named in the request, or would wait for a controller component that this
/// test does not run.
const SKIPPED: &[&str] = &[
    "AssumeRoleWithWebIdentity",
    "CheckFederation",
    "CreatePullThroughCacheRule",
    "ExecuteCommand",
    "ListDomains",
    "RotateFederationKeys",
    "StartKeyRotation",
    "StartSession",
    "UpdateLoginProvider",
];

struct Run {
    seed: u64,
    controller: Controller,
    /// Never read. This field only keeps alive the `Client` that CloudFormation's handlers need.
    _client: Client,
    generator: Generator,
    /// The requests that succeeded or produced a new error, by gRPC method path. The fuzzer mutates them to make new
    /// requests.
    corpus: BTreeMap<String, Vec<DynamicMessage>>,
    errors: BTreeSet<(String, String)>,
    succeeded: BTreeSet<String>,
    failures: Vec<String>,
}

#[tokio::test]
async fn generated_requests_cause_no_panic_and_break_no_invariant() {
    let seeds = std::env::var("BERTH_SEEDS").unwrap_or_else(|_| "1".to_owned());
    let number = |text: &str| text.parse::<u64>().expect("BERTH_SEEDS is a count, or FROM..TO");
    let seeds =
        seeds.split_once("..").map_or_else(|| 1..number(&seeds) + 1, |(from, to)| number(from)..number(to));
    let level = berth_state::level::SUPPORTED;
    let recording =
        format!("{}/../model/tests/recorded/{level}-all-services.log", env!("CARGO_MANIFEST_DIR"));
    let records = std::env::var_os("BERTH_UPDATE").is_some() && !std::path::Path::new(&recording).exists();
    let mut failures = Vec::new();
    for seed in seeds {
        let mut run = Run::start(seed, level).await;
        for region in REGIONS {
            run.create_resources(region).await;
            run.check_snapshot_and_log();
            for method in operations() {
                run.mutate(&method, region).await;
            }
            run.check_snapshot_and_log();
        }
        let (reached, all) = (run.succeeded.len(), operations().len());
        if reached * 2 < all {
            failures.push(format!("seed {seed}: only {reached} of {all} operations succeeded once"));
        }
        if records && seed == 1 {
            let log: Vec<u8> =
                run.controller.consensus.proposed().iter().flat_map(Envelope::encode).collect();
            std::fs::write(&recording, log).unwrap();
        }
        failures.extend(run.failures);
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Creates the resources of `seeds.txt`. Returns their controller, and the requests that made them by gRPC path.
pub(super) async fn seeded() -> (Controller, BTreeMap<String, Vec<DynamicMessage>>) {
    let mut run = Run::start(1, berth_state::level::SUPPORTED).await;
    run.create_resources(REGIONS[0]).await;
    (run.controller, run.corpus)
}

pub(super) fn path(method: &MethodDescriptor) -> String {
    format!("/{}/{}", method.parent_service().full_name(), method.name())
}

/// Returns the operations that users call. Deletes come last, so that the other operations have resources to work on.
fn operations() -> Vec<MethodDescriptor> {
    let mut methods: Vec<_> =
        POOL.services().flat_map(|service| service.methods().collect::<Vec<_>>()).collect();
    methods.retain(|method| {
        services::operations().get(&path(method)).is_some()
            && !method.is_server_streaming()
            && !SKIPPED.contains(&method.name())
    });
    methods.sort_by_key(|method| ["Delete", "Deregister"].iter().any(|verb| method.name().starts_with(verb)));
    methods
}

// === impl Run ===

impl Run {
    async fn start(seed: u64, level: u32) -> Self {
        let controller = Controller::start().await;
        controller.consensus.apply(Command::RaiseLevel(level)).unwrap();
        let shape = Shape {
            name: "small".into(),
            cpu_units: 1024,
            memory_mib: 1024,
            architecture: "x86_64".into(),
            ..Shape::default()
        };
        let driver = Box::new(Driver {
            name: "test".into(),
            kind: "exec".into(),
            is_default: true,
            shapes: vec![shape],
            ..Driver::default()
        });
        controller.consensus.apply(berth_types::autoscaling::Command::PutDriver(driver).into()).unwrap();
        let generator = Generator::new(seed, &controller.identity.admin_key.access_key_id);
        let (corpus, errors, succeeded, failures) = Default::default();
        let routes = services::routes(&controller.api, tonic::service::Routes::default());
        let internal = Internal { routes, entropy: Entropy::seeded(seed) };
        let client = Client::new(Arc::new(internal), controller.api.handlers());
        Self { seed, controller, _client: client, generator, corpus, errors, succeeded, failures }
    }

    async fn create_resources(&mut self, region: &str) {
        let methods = operations();
        self.corpus.clear();
        for line in std::fs::read_to_string(SEEDS)
            .unwrap()
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
        {
            let (name, json) = line.split_once(' ').unwrap();
            let (package, operation) = name.split_once('.').unwrap();
            let prefix = format!("berth.{package}.");
            let found =
                methods.iter().find(|it| it.name() == operation && it.full_name().starts_with(&prefix));
            let method = found.unwrap_or_else(|| panic!("there is no {name}"));
            let outcome = match self.generator.parse(&method.input(), &json.replace("REGION", region)) {
                Ok(request) => {
                    self.call(method, request, region).await.map_err(|status| status.message().to_owned())
                }
                Err(error) => Err(error),
            };
            // The seed requests must succeed only in the first fuzzing round. In later rounds they may conflict with
            // global resources that the first round created and mutated.
            if let Err(error) = outcome
                && region == REGIONS[0]
            {
                self.failures.push(format!("{name} in seeds.txt: {error}"));
            }
        }
        if region == REGIONS[0] {
            self.controller.plan_service("web");
        }
    }

    async fn mutate(&mut self, method: &MethodDescriptor, region: &str) {
        // Advance the clock to refill the rate limiter.
        self.controller.advance_clock(1);
        for _ in 0..CALLS_PER_OPERATION {
            let corpus = self.corpus.get(&path(method)).map_or(&[][..], Vec::as_slice);
            let request = self.generator.next(&method.input(), corpus);
            drop(self.call(method, request, region).await);
        }
    }

    async fn call(
        &mut self,
        method: &MethodDescriptor,
        request: DynamicMessage,
        region: &str,
    ) -> Result<(), Status> {
        let path = path(method);
        let sent = tokio::time::timeout(
            Duration::from_secs(60),
            send(self.controller.signed(), method, &request, region),
        )
        .await;
        match sent.unwrap_or_else(|_| Err(Status::unknown("no response"))) {
            Ok(response) => {
                self.generator.learn(&request);
                self.generator.learn(&response);
                self.corpus.entry(path.clone()).or_default().push(request);
                self.succeeded.insert(path);
                Ok(())
            }
            Err(status) => {
                // Treat these status codes as test failures. A panic in a handler or in `apply` shows up here as a
                // reset gRPC stream.
                if matches!(status.code(), Code::Unknown | Code::Internal | Code::Unauthenticated) {
                    let request: String = request.to_string().chars().take(1_000).collect();
                    self.failures.push(format!(
                        "seed {}: {path} in {region}: {}: {request}",
                        self.seed,
                        status.message()
                    ));
                } else if self.errors.insert((path.clone(), status.message().chars().take(30).collect()))
                    && !self.succeeded.contains(&path)
                {
                    self.corpus.entry(path).or_default().push(request);
                }
                Err(status)
            }
        }
    }

    fn check_snapshot_and_log(&self) {
        let (view, seed) = (self.controller.view(), self.seed);
        let read = Installation::decode_snapshot(&view.encode_snapshot());
        let read = read.unwrap_or_else(|error| panic!("seed {seed}: {error:?}"));
        assert_eq!(read.digest(), view.digest(), "seed {seed}: the snapshot differs from the state");
        let mut replayed = Installation::default();
        for (revision, entry) in (1..).zip(self.controller.consensus.proposed()) {
            let stored = Envelope::decode(&entry.encode());
            replayed
                .apply(revision, &stored.unwrap_or_else(|error| panic!("seed {seed}: {error}: {entry:?}")));
        }
        assert_eq!(
            replayed.digest(),
            view.digest(),
            "seed {seed}: a replay of the log differs from the state"
        );
    }
}

pub(super) async fn send(
    channel: SignedChannel,
    method: &MethodDescriptor,
    request: &DynamicMessage,
    region: &str,
) -> Result<DynamicMessage, Status> {
    let message = request.encode_to_vec();
    let frame = [&[0][..], &u32::try_from(message.len()).unwrap().to_be_bytes(), &message].concat();
    let request = http::Request::post(path(method))
        .header("content-type", "application/grpc")
        .header(berth_process::region::METADATA, region)
        .body(tonic::body::Body::new(Full::new(Bytes::from(frame))))
        .unwrap();
    let response = channel.oneshot(request).await;
    let response = response.map_err(|error| Status::unknown(format!("{error:?}")))?;
    if let Some(status) = Status::from_header_map(response.headers()).filter(|it| it.code() != Code::Ok) {
        return Err(status);
    }
    let body = response.into_body().collect().await.map_err(|error| Status::unknown(format!("{error:?}")))?;
    if let Some(status) = body.trailers().and_then(Status::from_header_map).filter(|it| it.code() != Code::Ok)
    {
        return Err(status);
    }
    Ok(DynamicMessage::decode(method.output(), &body.to_bytes()[5..]).unwrap())
}
