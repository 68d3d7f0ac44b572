//! Assembles the components that a controller runs on top of Raft: the API, the sessions and the background jobs.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_process::identity::ClusterIdentity;
use berth_process::net::WebConnector;
use berth_process::shutdown::{OnError, Shutdown};
use berth_proto::agent::v1::agents_server::AgentsServer;
use berth_proto::traffic::v1::proxies_server::ProxiesServer;
use berth_raft::Consensus;
use berth_raft::proposer::Proposer;
use berth_raft::service::PeerService;
use berth_state::command::Command;
use prometheus_client::registry::Registry;
use tonic::service::Routes;

use super::Error;
use super::audit::Audit;
use crate::api::client::Client;
use crate::api::usage::Usage;
use crate::api::{self, Api};
use crate::background::{Acme, BeforeRound, Job};
use crate::config::Config;
use crate::config::region::Regions;
use crate::console::Console;
use crate::limits::PROXY_REPORT_BYTES;
use crate::protocol::internal::Internal;
use crate::protocol::{Endpoint, Transport};
use crate::reconcile::Context;
use crate::services::aws::acm::acme;
use crate::services::aws::ecr;
use crate::services::aws::logs::filtering::FilteredArchive;
use crate::session::leases::Leases;
use crate::session::{self, Sessions};
use crate::store::blobs::Blobs;
use crate::store::copies::Copies;
use crate::store::logs::{self, Disk, ReplicatedArchive};
use crate::store::metrics::MetricStore;
use crate::threads::Threads;
use crate::threads::pacing::TurnQueue;
use crate::traffic::observations::{self, Targets};
use crate::traffic::{Proxies, ProxyReports, heartbeat};
use crate::wiring::leader;
use crate::wiring::{
    ExecStreamRouter, Inspector, LogStreams, Members, PeerBackend, ReconcilerStatuses, ReplicatedMetrics,
    Store, UsageRouter,
};
use crate::{metrics, services, store, web};

/// How often the last-used times of access keys are proposed to the Raft log. Most uses of a key need no update,
/// because a recent use is already recorded.
const KEY_USE_PERIOD: Duration = Duration::from_secs(10);

/// An instance counts as live if its lease was renewed within this window, which is long enough for three liveness
/// reports.
const LIVENESS_WINDOW: Duration = Duration::from_secs(3);

/// Builds the HTTP client for outside servers, which also trusts the CAs in the file `ca`.
fn web_client(
    ca: Option<&Path>,
    clock: &Clock,
    transport: Option<Arc<dyn web::Transport>>,
) -> Result<web::Client, Error> {
    let failed = |source| Error::WebhookCa { path: ca.map(Path::to_owned).unwrap_or_default(), source };
    let extra = ca.map(std::fs::read_to_string).transpose().map_err(failed)?;
    let tls = WebConnector::new(extra.as_deref()).map_err(|error| failed(error.into()))?;
    web::Client::new(tls, clock.clone(), transport).map_err(failed)
}

/// The components that a controller runs on top of Raft.
pub(super) struct Components {
    pub(super) routes: Routes,
    pub(super) aws: Routes,
    sessions: Sessions,
    leases: Leases,
    proxies: Proxies,
    proxy_reports: ProxyReports,
    context: Context,
    job: Job,
    current: leader::ActiveReconcilers,
    usage: Usage,
    metrics: MetricStore,
    disk: Option<Disk>,
    archive: ReplicatedArchive,
    traffic_domain: String,
}

// === impl Components ===

impl Components {
    pub(super) fn new(
        config: &Config,
        identity: &ClusterIdentity,
        consensus: &Consensus,
        (clock, entropy, outside): (Clock, Entropy, Option<Arc<dyn web::Transport>>),
        (disk, audit, metrics, blobs, aws_address): (Option<Disk>, &Audit, MetricStore, Blobs, String),
        shutdown: &Shutdown,
        registry: &mut Registry,
    ) -> Result<Self, Error> {
        let proposer = consensus.proposer();
        let addressing = config.addressing().unwrap_or_default();
        let turns = TurnQueue::start(shutdown);
        let sessions =
            Sessions::new(consensus.clone(), addressing, turns.clone(), entropy.clone(), shutdown.child());
        let leases = Leases::default();
        let archive = ReplicatedArchive::new(consensus.clone(), disk.clone(), shutdown.child());
        let web = web_client(config.webhook_ca.as_deref(), &clock, outside)?;
        let drivers = config.drivers.as_deref().map(berth_driver::Drivers::load);
        let drivers = drivers.transpose()?.unwrap_or_default();
        let measures = Arc::new(ReplicatedMetrics { store: metrics.clone(), consensus: consensus.clone() });
        let filtering = FilteredArchive::new(archive.clone(), consensus.feed().clone(), clock.clone());
        filtering.start(Arc::clone(&measures) as Arc<dyn api::MetricSource>, shutdown);
        let access_logs: Arc<dyn logs::LogArchive> = Arc::new(filtering.clone());
        let proxies = Proxies::new(
            consensus.clone(),
            identity,
            access_logs,
            web.clone(),
            turns,
            entropy.clone(),
            shutdown.child(),
        )?;
        let proxy_reports = ProxyReports::default();
        let current = leader::ActiveReconcilers::default();
        let reconciling =
            Arc::new(ReconcilerStatuses { current: current.clone(), consensus: consensus.clone() });
        let store = Store { consensus: consensus.clone(), proposer: proposer.clone() };
        let registry_access = config.registry.clone().zip(config.registry_secret.clone());
        let copies = Copies { blobs: blobs.clone(), logs: disk.clone(), audit: audit.disk.clone() };
        let inspector = Inspector::new(config, disk.is_some(), blobs.clone());
        let parts = api::Parts {
            consensus: Arc::new(store),
            membership: Arc::new(Members(consensus.clone(), copies.clone(), inspector.clone())),
            reconcilers: Arc::clone(&reconciling) as Arc<dyn api::Reconcilers>,
            logs: Arc::new(LogStreams { sessions: sessions.clone(), consensus: consensus.clone() }),
            archive: Arc::new(filtering),
            audit: audit.trail.clone(),
            exec_streams: Arc::new(ExecStreamRouter {
                sessions: sessions.clone(),
                consensus: consensus.clone(),
            }),
            usage: Arc::new(UsageRouter { sessions: sessions.clone(), consensus: consensus.clone() }),
            proxies: Arc::new(Targets { proxy_reports: proxy_reports.clone(), consensus: consensus.clone() }),
            metrics: measures,
            clock: clock.clone(),
            entropy: entropy.clone(),
            policy: config.policy(),
            calls_per_key: config.calls_per_key,
            state_budget_mib: config.state_budget_mib,
            host_key_renewal: config.host_key_renewal.get(),
            regions: Regions::new(&identity.region, &config.regions),
            addressing,
            web: web.clone(),
            traffic_domain: config.traffic_domain.clone(),
            pool: config.pool().unwrap_or_default(),
            acme: crate::api::AcmeConfig {
                directory: config.acme_directory.clone(),
                dns_dir: config.acme_dns_dir.clone(),
                resolv_conf: Some("/etc/resolv.conf".into()),
            },
            blobs: blobs.clone(),
            registry_host: config.registry_host.clone().unwrap_or_else(|| aws_address.clone()),
            aws_address,
            aws_tls: config.aws_tls,
            smtp: config.smtp.clone(),
            registry: registry_access.map(|(url, secret)| api::dependencies::Registry { url, secret }),
            shutdown: shutdown.child(),
        };
        let api = Api::new(parts, identity, registry)?;
        let door = PeerBackend {
            sessions: sessions.clone(),
            channels: api.sessions(),
            leases: leases.clone(),
            proxy_reports: proxy_reports.clone(),
            reconcilers: reconciling,
            metrics: metrics.clone(),
            archive: archive.clone(),
            audit: audit.disk.clone(),
            copies,
            inspector,
        };
        let keyring = Some(api.authenticator().keyring().clone());
        let others = PeerService::routes(consensus.clone(), Arc::new(door), keyring)
            .add_service(blobs.peer_server())
            .add_service(AgentsServer::new(sessions.clone()))
            .add_service(ProxiesServer::new(proxies.clone()).max_decoding_message_size(PROXY_REPORT_BYTES));
        let routes = services::routes(&api, others);
        let internal = Internal { routes: routes.clone(), entropy: entropy.clone() };
        let client = Client::new(Arc::new(internal), api.handlers());
        let transport = if config.aws_tls { Transport::Tls } else { Transport::Plain };
        let aws =
            Endpoint::new(&api, routes.clone(), (clock.host(), entropy.clone()), transport, shutdown.child());
        let console = Console::new(
            &api,
            routes.clone(),
            consensus.feed().clone(),
            (clock.host(), entropy.clone()),
            transport,
            shutdown.child(),
        );
        let downloads =
            |routes| services::aws::elbv2::trust_store::download::add_routes(api.handlers().clone(), routes);
        let issuer = |routes| services::aws::sts::issuer::add_routes(api.handlers(), routes);
        let images = crate::registry::Registry::new(&api, routes.clone());
        let aws = api::audit::source::add_layer(
            aws.into_routes(|routes| console.add_routes(images.add_routes(downloads(issuer(routes))))),
        );
        let aws = if config.aws_trust_loopback { api::auth::loopback::trust(aws) } else { aws };
        metrics::register(registry, &sessions, consensus.feed(), [disk.clone(), audit.disk.clone()]);
        metrics::conditions::register(registry, consensus.clone());
        metrics::reconcilers::register(registry, current.clone());
        store::metrics::exposition::register(registry, metrics.clone(), clock.clone());
        let (feed, silent) = (consensus.feed().clone(), leases.clone());
        let (seen, live) = (proxy_reports.clone(), proxy_reports.clone());
        let measured = metrics.clone();
        let (samples, said) = (sessions.samples().clone(), proxy_reports.clone());
        let context = Context {
            view: Arc::new(move || feed.view()),
            proposer,
            entropy,
            policy: config.policy(),
            liveness: {
                let feed = consensus.feed().clone();
                Arc::new(move |view| {
                    // Prune the leases only in the reconcile run for the home region, so that it happens once for all
                    // regions.
                    if view.region().is_none() {
                        silent.forget_unknown(&feed.view());
                    }
                    (silent.silent(view, LIVENESS_WINDOW), silent.reconnected(view, session::leases::OVERDUE))
                })
            },
            peer_evidence: {
                let leases = leases.clone();
                Arc::new(move |view| leases.peer_evidence(view))
            },
            target_health: {
                let feed = consensus.feed().clone();
                Arc::new(move |view, now| seen.plan(view, feed.view().level(), now))
            },
            sleep: {
                let reports = proxy_reports.clone();
                Arc::new(move |view, now, ids| reports.plan_sleep(view, now, ids))
            },
            holders: Arc::new(move |view| live.live(view)),
            proxy_hosts: {
                let reports = proxy_reports.clone();
                Arc::new(move |view| reports.ready_hosts(view))
            },
            controllers: {
                let consensus = consensus.clone();
                Arc::new(move || consensus.controllers())
            },
            metrics: Arc::new(move |view| measured.for_region(&view.scope().region)),
            group_loads: {
                let samples = samples.clone();
                Arc::new(move |view, group, now| samples.of_group(view, group, now))
            },
            loads: Arc::new(move |view, key, now| {
                samples.of_service(view, key, &said.requests(view, key), now)
            }),
        };
        let binding = config.acme_eab_file.as_deref().map(acme::read_binding).transpose()?;
        let job = Job {
            operations: crate::services::operations(),
            handlers: api.handlers().clone(),
            client,
            feed: consensus.feed().clone(),
            proposer: consensus.proposer(),
            web,
            proxy_reports: proxy_reports.clone(),
            samples: sessions.samples().clone(),
            metrics: metrics.clone(),
            drivers,
            acme: config.acme_directory.clone().map(|directory| Acme { directory, binding }),
            ingress_dir: config.ingress_dir.clone(),
            remote_write: config.remote_write.clone(),
            before_round: None,
        };
        Ok(Self {
            routes,
            aws,
            sessions,
            leases,
            proxies,
            proxy_reports,
            context,
            job,
            current,
            usage: api.usage(),
            metrics,
            disk,
            archive,
            traffic_domain: config.traffic_domain.clone(),
        })
    }

    /// Starts the background tasks that require this controller to be a member of the Raft cluster.
    pub(super) fn start(
        self,
        consensus: &Consensus,
        (before_round, drivers): (Option<BeforeRound>, Option<berth_driver::Drivers>),
        threads: &Threads,
        shutdown: &Shutdown,
    ) {
        let until = |name, future: futures::future::BoxFuture<'static, ()>| {
            let token = shutdown.token().clone();
            shutdown.spawn(name, OnError::Shutdown, async move {
                token.run_until_cancelled_owned(future).await;
                Ok::<(), std::convert::Infallible>(())
            });
        };
        until("manifests", Box::pin(self.sessions.clone().follow(consensus.feed().clone())));
        let samples = self.sessions.samples().clone();
        let clock = || consensus.clock().clone();
        until("metrics", Box::pin(store::metrics::maintain(self.metrics.clone(), consensus.expiry_clock())));
        until(
            "metric replication",
            Box::pin(store::metrics::backfill(self.metrics.clone(), consensus.clone(), clock())),
        );
        until("names", Box::pin(self.sessions.clone().follow_names(self.traffic_domain)));
        until("task network", Box::pin(self.sessions.clone().follow_network(consensus.feed().clone())));
        until("sleeping services", Box::pin(self.proxies.clone().wake_services()));
        until("routing tables", Box::pin(self.proxies.clone().publish()));
        let observing =
            observations::report(self.proxies.clone(), self.proxy_reports.clone(), samples.clone());
        until("observations", Box::pin(observing));
        until("JWKS refresh", Box::pin(self.proxies.clone().follow_key_sets()));
        until(
            "proxy heartbeats",
            Box::pin(heartbeat::report(self.proxies.clone(), self.proxy_reports.clone())),
        );
        until(
            "liveness",
            Box::pin(session::liveness::report(
                self.sessions,
                self.leases.clone(),
                self.proxies,
                self.proxy_reports.clone(),
            )),
        );
        if let Some(disk) = self.disk {
            let (archive, entropy) = (self.archive, self.context.entropy.clone());
            until("log replication", Box::pin(logs::fill(disk.clone(), archive, entropy)));
            let sweep = logs::sweep(disk, consensus.clone());
            until("log sweep", Box::pin(sweep));
        }
        until("registry host", Box::pin(ecr::announce(self.job.handlers.clone())));
        until("key use", Box::pin(record_key_use(self.usage, self.context.proposer.clone())));
        let (leases, heard) = (self.leases, self.proxy_reports);
        let begin = move || {
            leases.reset();
            heard.reset();
            samples.reset();
        };
        let lead = leader::run(
            consensus.clone(),
            (self.context, Job { before_round, drivers: drivers.unwrap_or(self.job.drivers), ..self.job }),
            begin,
            self.current,
            shutdown.clone(),
        );
        let _entered = threads.enter();
        until("leader", Box::pin(lead));
    }
}

/// Periodically records when access keys were last used. A failed update is not retried: a later use of the key is
/// reported again.
async fn record_key_use(usage: Usage, proposer: Proposer) {
    loop {
        tokio::time::sleep(KEY_USE_PERIOD).await;
        let news = usage.take_unreported();
        if news.is_empty() {
            continue;
        }
        if let Err(error) = proposer.propose(Command::NoteKeyUse(news)).await {
            tracing::debug!(%error, "cannot record when access keys were last used");
        }
    }
}
