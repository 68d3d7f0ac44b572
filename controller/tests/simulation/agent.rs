//! A simulated agent. It speaks the session protocol, and its containers start and stop instantly.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use berth_process::token::Signer;
use berth_process::token::proof::Proof;
use berth_proto::agent::v1 as pb;
use berth_proto::agent::v1::agent_message::Message as Up;
use berth_proto::agent::v1::agents_client::AgentsClient;
use berth_proto::agent::v1::controller_message::Message as Down;
use berth_proto::agent::v1::manifest_reply::Verdict;
use berth_proto::ecs::v1 as ecs;
use futures::channel::mpsc::{self, UnboundedSender};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::{Status, Streaming};

use crate::world::World;

mod boot;
pub(crate) mod registry;
pub(crate) mod version;

/// A container with this image exits with 0 as soon as it has started.
pub(crate) const EXITING_IMAGE: &str = "exit";

const HEARTBEAT: Duration = Duration::from_secs(1);
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);

/// A simulated agent. Clones share its state.
#[derive(Clone)]
pub(crate) struct Agent {
    world: World,
    signer: Signer,
    hello: pb::Hello,
    host: Rc<RefCell<Host>>,
}

#[derive(Default)]
struct Host {
    generation: u64,
    /// The group and the latest report of each task, keyed by task id.
    tasks: BTreeMap<String, (String, pb::TaskReport)>,
    started: u16,
    sequence: u64,
    sessions: usize,
    has_session: bool,
    outbound: Option<UnboundedSender<pb::AgentMessage>>,
    is_cut_off: bool,
    /// The host's block of the task network.
    block: String,
    detections_ack: Option<u64>,
    leases: usize,
    system: boot::System,
    /// Whether containers take until the next heartbeat to stop, and the tasks that are waiting for it.
    stops_slowly: bool,
    stopping: Vec<String>,
    starts: Vec<Start>,
    /// The containers whose image names a version, by task id.
    containers: BTreeMap<String, version::Container>,
    /// How often each tag has moved. `None` if the host reports no digests.
    tags: Option<BTreeMap<String, u64>>,
    /// The groups of the tasks that were told to stop while they ran.
    interrupted: Vec<String>,
}

/// A task that has started, with the ids of those that were running on its host at that moment.
#[derive(Clone)]
pub(crate) struct Start {
    pub(crate) task: pb::ManifestTask,
    pub(crate) beside: Vec<String>,
}

// === impl Agent ===

impl Agent {
    /// Creates an agent that is not connected yet.
    pub(crate) fn new(world: &World, region: &str, number: u8) -> Self {
        let proof = Proof::new(world.entropy());
        let resource = |name: &str| ecs::Resource {
            name: Some(name.to_owned()),
            r#type: Some("INTEGER".to_owned()),
            integer_value: Some(8_192),
            ..Default::default()
        };
        let hello = pb::Hello {
            container_instance_id: proof.id(),
            cluster: "default".to_owned(),
            total_resources: vec![resource("CPU"), resource("MEMORY")],
            host_name: format!("host-{number}"),
            address: format!("192.0.2.{number}"),
            takes_names: true,
            takes_network_deltas: true,
            resume: Some(pb::Resume::default()),
            ..Default::default()
        };
        let signer = world.signer(&world.identity().agent_key).in_region(Some(region)).with_proof(&proof);
        Self { world: world.clone(), signer, hello, host: Rc::default() }
    }

    /// Makes this agent behave like the first release, which supports neither DNS name updates nor task network
    /// updates.
    pub(crate) fn of_first_release(mut self) -> Self {
        self.hello =
            pb::Hello { takes_names: false, takes_network_deltas: false, resume: None, ..self.hello };
        self
    }

    /// Registers the capabilities that tasks with persistent volumes or `atMostOne` need.
    pub(crate) fn with_volumes(mut self) -> Self {
        let names = [
            "com.amazonaws.ecs.capability.docker-remote-api.1.18",
            "com.amazonaws.ecs.capability.docker-remote-api.1.25",
            "ecs.capability.docker-plugin.local",
            "berth.capability.persistent-volumes",
            "berth.capability.fencing",
        ];
        self.hello
            .attributes
            .extend(names.map(|name| ecs::Attribute { name: Some(name.to_owned()), ..Default::default() }));
        self
    }

    pub(crate) fn stopping_slowly(self) -> Self {
        self.host.borrow_mut().stops_slowly = true;
        self
    }

    pub(crate) fn starts(&self) -> Vec<Start> {
        self.host.borrow().starts.clone()
    }

    pub(crate) fn has_interrupted(&self, group: &str) -> bool {
        self.host.borrow().interrupted.iter().any(|interrupted| interrupted == group)
    }

    /// Makes the host a member of the task network, whose hosts probe each other.
    pub(crate) fn with_task_network(mut self) -> Self {
        let name = Some(berth_types::ec2::network::TASK_ENI.to_owned());
        self.hello.attributes.push(ecs::Attribute { name, ..Default::default() });
        self.hello.takes_network_deltas = false;
        self
    }

    /// Reports that these hosts have stopped answering probes.
    pub(crate) fn report_silent(&self, peers: &[&Self]) {
        let blocks: Vec<_> = peers.iter().map(|peer| peer.host.borrow().block.clone()).collect();
        assert!(!blocks.contains(&String::new()), "a host has no block");
        self.send(Up::SilentPeers(pb::SilentPeers { blocks }));
    }

    /// Returns how many tasks this agent has ever started.
    pub(crate) fn started(&self) -> usize {
        self.host.borrow().started.into()
    }

    pub(crate) fn instance_id(&self) -> &str {
        &self.hello.container_instance_id
    }

    /// Starts a background task that keeps a session open, trying the controller `first` first.
    pub(crate) fn start(self, first: usize) -> Self {
        let agent = self.clone();
        tokio::task::spawn_local(async move {
            for controller in (0..agent.world.controllers()).cycle().skip(first) {
                agent.reboot_if_released().await;
                if !agent.host.borrow().is_cut_off
                    && let Ok(inbound) = Box::pin(agent.connect(controller)).await
                {
                    agent.follow(inbound).await;
                }
                agent.host.borrow_mut().outbound = None;
                agent.host.borrow_mut().has_session = false;
                sleep(Duration::from_millis(250)).await;
            }
        });
        self
    }

    pub(crate) async fn connect(
        &self,
        controller: usize,
    ) -> Result<Streaming<pb::ControllerMessage>, Status> {
        let (outbound, messages) = mpsc::unbounded();
        self.host.borrow_mut().send_hello(outbound, self.hello.clone());
        let mut client = AgentsClient::with_interceptor(self.world.channel(controller), self.signer.clone());
        let response = timeout(IDLE_TIMEOUT, client.session(messages)).await;
        Ok(response.map_err(|_| Status::deadline_exceeded("no response"))??.into_inner())
    }

    async fn follow(&self, mut inbound: Streaming<pb::ControllerMessage>) {
        let (mut heard, mut heartbeat) = (Instant::now(), Instant::now());
        while heard.elapsed() < IDLE_TIMEOUT && !self.host.borrow().is_cut_off {
            match timeout_at(heartbeat, inbound.message()).await {
                Ok(Ok(Some(message))) => {
                    heard = Instant::now();
                    self.host.borrow_mut().receive(message);
                    if self.host.borrow().system.is_released {
                        return;
                    }
                }
                Ok(_) => return,
                Err(_) => {
                    heartbeat = Instant::now() + HEARTBEAT;
                    self.host.borrow_mut().finish_stops();
                    self.host.borrow_mut().run_containers();
                    self.host.borrow().report_boot();
                    self.host.borrow().send(Up::Heartbeat(pb::Heartbeat {}));
                }
            }
        }
    }

    /// Cuts the agent off from all controllers, or reconnects it. Its containers keep running meanwhile.
    pub(crate) fn set_cut_off(&self, is_cut_off: bool) {
        tracing::info!(host = self.hello.host_name, is_cut_off, "an agent's network changes");
        self.host.borrow_mut().is_cut_off = is_cut_off;
    }

    /// Makes all containers exit.
    pub(crate) fn exit_all(&self) {
        let mut host = self.host.borrow_mut();
        let exited = host.tasks.values_mut().filter_map(|(_, report)| exit(report)).collect();
        host.report(exited);
    }

    /// Returns how many tasks of a group, such as `service:web`, are running on this agent.
    pub(crate) fn running(&self, group: &str) -> usize {
        self.host
            .borrow()
            .tasks
            .values()
            .filter(|(of, task)| of == group && task.last_status == "RUNNING")
            .count()
    }

    pub(crate) fn send(&self, message: Up) {
        self.host.borrow().send(message);
    }

    /// Returns the sequence number of the last batch of detections that was acknowledged since the previous call.
    pub(crate) fn take_detections_ack(&self) -> Option<u64> {
        self.host.borrow_mut().detections_ack.take()
    }

    pub(crate) fn leases(&self) -> usize {
        self.host.borrow().leases
    }

    pub(crate) fn has_session(&self) -> bool {
        self.host.borrow().has_session
    }

    /// Returns how many sessions this agent has opened so far.
    pub(crate) fn sessions(&self) -> usize {
        self.host.borrow().sessions
    }
}

// === impl Host ===

impl Host {
    fn send_hello(&mut self, outbound: UnboundedSender<pb::AgentMessage>, hello: pb::Hello) {
        self.outbound = Some(outbound);
        let tasks = self.tasks.values().map(|(_, report)| report.clone()).collect();
        self.send(Up::Hello(pb::Hello { manifest_generation: self.generation, tasks, ..hello }));
    }

    fn send(&self, message: Up) {
        if let Some(outbound) = &self.outbound {
            // Ignore a failed send: the next session's `Hello` message carries the same information.
            drop(outbound.unbounded_send(pb::AgentMessage { message: Some(message) }));
        }
    }

    fn report(&mut self, tasks: Vec<pb::TaskReport>) {
        if !tasks.is_empty() {
            self.sequence += 1;
            self.send(Up::Reports(pb::Reports { sequence: self.sequence, tasks }));
        }
    }

    fn finish_stops(&mut self) {
        let mut stopped = Vec::new();
        for id in std::mem::take(&mut self.stopping) {
            let code = i32::from(self.fails(&id));
            let Some((_, report)) = self.tasks.get_mut(&id) else { continue };
            if exit(report).is_some() {
                report.containers[0].exit_code = Some(code);
                stopped.push(report.clone());
            }
        }
        self.report(stopped);
    }

    fn receive(&mut self, message: pb::ControllerMessage) {
        match message.message {
            Some(Down::Welcome(_)) => (self.sessions, self.has_session) = (self.sessions + 1, true),
            Some(Down::Manifest(manifest)) => {
                let is_listed = |id: &String| manifest.tasks.iter().any(|task| task.task_id == *id);
                let removed = self.tasks.keys().filter(|id| !is_listed(id)).cloned().collect();
                self.apply(manifest.generation, &manifest.tasks, removed);
            }
            Some(Down::ManifestDelta(delta)) => {
                assert_eq!(delta.from_generation, self.generation, "a manifest delta leaves a gap");
                self.apply(delta.to_generation, &delta.tasks, delta.removed_task_ids);
            }
            Some(Down::Orders(orders)) => self.system.obey(&orders),
            Some(Down::Lease(_)) => self.leases += 1,
            Some(Down::Network(network)) => self.block = network.block,
            Some(Down::DetectionsAck(ack)) => self.detections_ack = Some(ack.sequence),
            Some(Down::StopConfirmation(confirmed)) => {
                self.tasks.retain(|id, _| !confirmed.task_ids.contains(id));
            }
            _ => {}
        }
    }

    fn apply(&mut self, generation: u64, tasks: &[pb::ManifestTask], mut removed: Vec<String>) {
        assert!(generation >= self.generation, "manifest {generation} follows {}", self.generation);
        self.generation = generation;
        let reply =
            pb::ManifestReply { generation, verdict: Verdict::Accepted.into(), reason: String::new() };
        self.send(Up::ManifestReply(reply));
        let reports = tasks.iter().filter_map(|task| self.converge(task)).collect();
        self.report(reports);
        // A running task that is missing from the manifest is stopped only after a controller confirms its removal.
        self.tasks.retain(|id, (_, task)| task.last_status == "RUNNING" || !removed.contains(id));
        removed.retain(|id| self.tasks.contains_key(id));
        if !removed.is_empty() {
            self.send(Up::StopCandidates(pb::StopCandidates {
                generation,
                task_ids: removed,
                ..Default::default()
            }));
        }
    }

    /// Moves a task to its desired state, and returns its report if the state changed.
    fn converge(&mut self, task: &pb::ManifestTask) -> Option<pb::TaskReport> {
        if task.standby {
            return self.prepare(task);
        }
        let was_prepared =
            self.tasks.get(&task.task_id).is_some_and(|(_, report)| report.last_status == "PENDING");
        let is_new = was_prepared || !self.tasks.contains_key(&task.task_id);
        self.started += u16::from(is_new);
        let must_stop = task.desired_status() == pb::DesiredTaskStatus::Stopped;
        if is_new && !must_stop {
            let beside = self
                .tasks
                .iter()
                .filter(|(_, (_, it))| it.last_status == "RUNNING")
                .map(|(id, _)| id.clone())
                .collect();
            self.starts.push(Start { task: task.clone(), beside });
            self.containers
                .extend(version::Container::of(task).map(|container| (task.task_id.clone(), container)));
        }
        // A task with a command of its own, such as a release command, ends by itself.
        if self.stops_slowly && ((must_stop && !is_new) || has_command(task)) {
            self.stopping.push(task.task_id.clone());
        }
        if is_new {
            let mut report = running(task, 32_768 + self.started);
            report.version += u64::from(was_prepared);
            self.pull(task, &mut report);
            self.tasks.insert(task.task_id.clone(), (task.group.clone(), report));
        }
        let (_, report) = self.tasks.get_mut(&task.task_id)?;
        if is_new && report.last_status == "STOPPED" {
            return Some(report.clone());
        }
        if must_stop && !is_new && report.last_status == "RUNNING" {
            self.interrupted.push(task.group.clone());
        }
        let mut containers = task.task_definition.iter().flat_map(|it| &it.container_definitions);
        if (must_stop && (is_new || !self.stops_slowly)) || containers.any(|it| it.image() == EXITING_IMAGE) {
            return exit(report);
        }
        is_new.then(|| report.clone())
    }
}

pub(crate) fn has_command(task: &pb::ManifestTask) -> bool {
    task.overrides.iter().flat_map(|it| &it.container_overrides).any(|it| !it.command.is_empty())
}

fn running(task: &pb::ManifestTask, host_port: u16) -> pb::TaskReport {
    let binding = |(port, offset): (&ecs::PortMapping, i32)| ecs::NetworkBinding {
        bind_ip: Some("0.0.0.0".to_owned()),
        container_port: port.container_port,
        host_port: Some(i32::from(host_port) + offset),
        protocol: port.protocol,
        ..Default::default()
    };
    let container = |definition: &ecs::ContainerDefinition| pb::ContainerReport {
        name: definition.name().to_owned(),
        last_status: "RUNNING".to_owned(),
        network_bindings: definition.port_mappings.iter().zip((0..).step_by(10_000)).map(binding).collect(),
        ..Default::default()
    };
    pb::TaskReport {
        task_id: task.task_id.clone(),
        version: 1,
        last_status: "RUNNING".to_owned(),
        containers: task
            .task_definition
            .iter()
            .flat_map(|it| &it.container_definitions)
            .map(container)
            .collect(),
        ..Default::default()
    }
}

/// Marks a task as stopped and returns its report, or `None` if it had already stopped.
fn exit(task: &mut pb::TaskReport) -> Option<pb::TaskReport> {
    if task.last_status == "STOPPED" {
        return None;
    }
    task.version += 1;
    task.last_status = "STOPPED".to_owned();
    task.stop_code = Some(ecs::TaskStopCode::EssentialContainerExited.into());
    for container in &mut task.containers {
        (container.last_status, container.exit_code) = ("STOPPED".to_owned(), Some(0));
    }
    Some(task.clone())
}
