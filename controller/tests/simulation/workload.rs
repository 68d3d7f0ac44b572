//! A mixed workload, and the invariants that must hold for it during and after any faults.
//!
//! [`world`](crate::world) and [`trace`](crate::trace) check the rest: no controller exits, panics or logs an error.

pub(crate) mod resources;

use std::time::Duration;

use anyhow::ensure;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::agent::Agent;
use crate::api::{Api, items, unix_ms};
use crate::external::HEALTHY;
use crate::proxy::Proxy;
use crate::world::{HOME, SECOND_REGION, World, until};

/// How far a timestamp in the state may be from the true time. A clock error within this tolerance cannot be detected.
const TIME_TOLERANCE_MS: i64 = 60_000;

/// A mixed workload across two regions, with a record of the writes that were acknowledged.
pub(crate) struct Workload {
    world: World,
    regions: [Region; 2],
    topic: Value,
    requests: usize,
    acknowledged: Vec<Write>,
}

/// A region with a service behind a load balancer.
struct Region {
    api: Api,
    agents: Vec<Agent>,
    proxy: Proxy,
    target_group: Value,
}

enum Write {
    Parameter { region: usize, name: String },
    Stack { region: usize, name: String },
    Delivery { url: String, text: String },
}

// === impl Workload ===

impl Workload {
    pub(crate) async fn create(world: &World) -> Self {
        let api = world.api();
        let (home, second, topic, ()) = tokio::join!(
            Box::pin(Region::create(world, HOME, &[1, 2])),
            Box::pin(Region::create(world, SECOND_REGION, &[3])),
            resources::topic(&api, world.external()),
            async {
                resources::rule(&api).await;
                resources::alarm(&api).await;
                resources::schedule(&api, "*/5 * * * * ? *").await;
                resources::deleted_secret(&api).await;
            },
        );
        Self { world: world.clone(), regions: [home, second], topic, requests: 0, acknowledged: Vec::new() }
    }

    pub(crate) fn agents(&self) -> Vec<Agent> {
        self.regions.iter().flat_map(|region| region.agents.clone()).collect()
    }

    /// Sends random requests for the given duration.
    pub(crate) async fn run(&mut self, time: Duration) {
        let began = Instant::now();
        while began.elapsed() < time {
            self.requests += 1;
            let write = Box::pin(self.request(format!("request-{}-", self.requests))).await;
            self.acknowledged.extend(write);
            sleep(Duration::from_millis(self.world.entropy().below(600))).await;
        }
    }

    /// Sends one random request. Returns the write to verify later, if the request made one and was acknowledged.
    async fn request(&self, name: String) -> Option<Write> {
        let region = self.world.choose(&[0, 0, 1]);
        let (api, home) = (&self.regions[region].api, &self.regions[0].api);
        match self.world.entropy().below(10) {
            0 | 1 => {
                let count = self.world.choose(&[1, 2, 3]);
                let request =
                    json!({"service": "web", "desired_count": count, "force_new_deployment": count < 3});
                api.try_call("ecs.UpdateService", request).await.and(None)
            }
            2 => {
                let request = json!({"stack_name": name, "template_body": resources::TEMPLATE});
                api.try_call("cloudformation.CreateStack", request).await?;
                Some(Write::Stack { region, name })
            }
            3 | 4 => {
                home.try_call("sns.Publish", json!({"topic_arn": self.topic, "message": name})).await?;
                Some(Write::Delivery { url: format!("{HEALTHY}/sns"), text: name })
            }
            5 => {
                let entry = json!({"source": "shop", "detail_type": name, "detail": "{}"});
                let response = home.try_call("events.PutEvents", json!({"entries": [entry]})).await?;
                let is_accepted = response["entries"][0]["event_id"].is_string();
                is_accepted.then(|| Write::Delivery { url: format!("{HEALTHY}/events"), text: name })
            }
            6 => home
                .try_call("cloudwatch.SetAlarmState", alarm_state(self.world.choose(&["OK", "ALARM"]), &name))
                .await
                .and(None),
            _ => self.put_parameter(api, &name).await.map(|()| Write::Parameter { region, name }),
        }
    }

    /// Writes an SSM parameter, and checks from its timestamp that cluster time is close to the true time.
    async fn put_parameter(&self, api: &Api, name: &str) -> Option<()> {
        api.try_call("ssm.PutParameter", json!({"name": name, "value": name, "type": "String"})).await?;
        if let Some(read) = api.try_call("ssm.GetParameter", json!({"name": name})).await {
            let error_ms = unix_ms(&read["parameter"]["last_modified_date"]) - self.world.now_ms();
            assert!(error_ms.abs() < TIME_TOLERANCE_MS, "cluster time is wrong by {} s", error_ms / 1_000);
        }
        Some(())
    }

    /// Ends all faults, and checks that nothing was lost and that every part works again.
    pub(crate) async fn check_recovery(&self) {
        self.world.heal();
        self.world.external().set_faulty(false);
        self.agents().iter().for_each(|agent| agent.set_cut_off(false));
        let (healed_ms, api) = (self.world.now_ms(), &self.regions[0].api);
        self.world.await_voters().await;
        for controller in 0..self.world.controllers() {
            until("each controller accepts writes", async || {
                let name = format!("at-{}", self.world.now_ms());
                self.put_parameter(api.at(controller), &name)
                    .await
                    .ok_or_else(|| anyhow::anyhow!("{controller} does not"))
            })
            .await;
        }
        tokio::join!(
            Box::pin(self.regions[0].check_deployment()),
            Box::pin(self.regions[1].check_deployment()),
            Box::pin(self.check_writes()),
            Box::pin(self.check_timers(api, healed_ms)),
        );
        // This call fails if the secret was permanently deleted before the end of its recovery window.
        api.must_call("secretsmanager.RestoreSecret", json!({"secret_id": "deleted"})).await;
        let listed = api.must_call("admin.ListReconcilers", json!({})).await;
        assert!(!items(&listed["reconcilers"]).is_empty());
        for reconciler in items(&listed["reconcilers"]) {
            assert!(reconciler["quarantined_keys"].is_null(), "{reconciler}");
        }
    }

    async fn check_writes(&self) {
        for write in &self.acknowledged {
            match write {
                Write::Parameter { region, name } => {
                    let read =
                        self.regions[*region].api.must_call("ssm.GetParameter", json!({"name": name})).await;
                    assert_eq!(read["parameter"]["value"], *name);
                }
                Write::Stack { region, name } => {
                    let api = &self.regions[*region].api;
                    until("a stack is complete", async || {
                        let read =
                            api.must_call("cloudformation.DescribeStacks", json!({"stack_name": name})).await;
                        ensure!(read["stacks"][0]["stack_status"] == "CREATE_COMPLETE", "{read}");
                        Ok(())
                    })
                    .await;
                }
                Write::Delivery { url, text } => self.await_delivery(url, text).await,
            }
        }
    }

    async fn check_timers(&self, api: &Api, healed_ms: i64) {
        api.must_call("cloudwatch.SetAlarmState", alarm_state("OK", "reset")).await;
        api.must_call("cloudwatch.SetAlarmState", alarm_state("ALARM", "the last alarm")).await;
        self.await_delivery(&format!("{HEALTHY}/alarm"), "the last alarm").await;
        until("the schedule runs again", async || {
            let job = api.must_call("jobs.DescribeJob", json!({"name": "tick"})).await;
            let is_new =
                |run: &Value| (healed_ms..self.world.now_ms()).contains(&unix_ms(&run["scheduled_at"]));
            ensure!(
                items(&job["runs"]).iter().any(|run| run["status"] == "SUCCEEDED" && is_new(run)),
                "{job}"
            );
            Ok(())
        })
        .await;
    }

    async fn await_delivery(&self, url: &str, text: &str) {
        until("a message is delivered", async || {
            ensure!(!self.world.external().accepted(url, text).is_empty(), "{url} has not got {text}");
            Ok(())
        })
        .await;
    }
}

// === impl Region ===

impl Region {
    async fn create(world: &World, region: &'static str, hosts: &[u8]) -> Self {
        let api = world.api().in_region(region);
        api.must_call("ecs.CreateCluster", json!({"cluster_name": "default"})).await;
        let agents =
            hosts.iter().map(|host| Agent::new(world, region, *host).start((*host).into())).collect();
        let proxy = Proxy::start(world, region, hosts[0], hosts[0].into());
        let target_group = resources::balanced_service(&api).await;
        Self { api, agents, proxy, target_group }
    }

    /// Checks that a new deployment completes, and that the controllers, the agents and the proxy agree on its tasks.
    async fn check_deployment(&self) {
        let request = json!({"service": "web", "desired_count": 2, "force_new_deployment": true});
        self.api.must_call("ecs.UpdateService", request).await;
        until("the service is steady", async || {
            let running: usize = self.agents.iter().map(|agent| agent.running("service:web")).sum();
            let read = self.api.must_call("ecs.DescribeServices", json!({"services": ["web"]})).await;
            let (service, routed) = (&read["services"][0], self.proxy.targets());
            let is_complete = |only: &Value| only["rollout_state"] == "DEPLOYMENT_ROLLOUT_STATE_COMPLETED";
            ensure!(matches!(items(&service["deployments"]), [only] if is_complete(only)), "{service}");
            ensure!(service["running_count"] == 2, "{service}");
            ensure!((running, routed) == (2, 2), "{running} tasks run, and {routed} get traffic");
            let request = json!({"target_group_arn": self.target_group});
            let read = self.api.must_call("elb.DescribeTargetHealth", request).await;
            let healthy =
                items(&read["descriptions"]).iter().filter(|it| it["target_health"]["state"] == "healthy");
            ensure!(healthy.count() == 2, "{read}");
            Ok(())
        })
        .await;
    }
}

fn alarm_state(state: &str, reason: &str) -> Value {
    json!({"alarm_name": "alarm", "state_value": state, "state_reason": reason})
}
