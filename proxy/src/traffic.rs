//! What is served: the table as it is now, and the targets that left it and still have requests.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use berth_process::clock::Clock;
use berth_process::entropy::Entropy;
use berth_process::shutdown::{OnError, Shutdown};
use berth_proto::traffic::v1 as wire;
use parking_lot::{Mutex, RwLock};
use rustix::process::{Resource, getrlimit};
use tokio::sync::{Notify, watch};

use crate::balancing::group::Group;
use crate::balancing::routes::{Place, Routes};
use crate::balancing::signal::Signal;
use crate::balancing::target::{Target, Way};
use crate::control::log_delivery::Lines;
use crate::health::check;
use crate::http::cookie;
use crate::limits;
use crate::threads::Threads;
use crate::tls::tunnel::Passage;
use crate::transport::listener;
use crate::transport::socket_store::Sockets;
use crate::transport::udp::{self, Flows};
use crate::virtual_ip::conflict::Assignment;

/// Cheap to clone; all clones serve the same.
#[derive(Clone, Debug)]
pub struct Traffic(Arc<Inner>);

/// The room of one client, until it is dropped.
#[derive(Debug)]
pub(crate) struct Seat(Traffic);

#[derive(Debug)]
struct Inner {
    clients: AtomicUsize,
    client_limit: usize,
    routes: RwLock<Arc<Routes>>,
    leaving: Mutex<Vec<Arc<Target>>>,
    places: Mutex<BTreeMap<Place, Shutdown>>,
    flows: Flows,
    passage: Passage,
    access_logs: Lines,
    /// Addresses that the host is to have.
    addresses: watch::Sender<Assignment>,
    /// Whether a controller says so now, or did once.
    is_told: AtomicBool,
    news: Arc<Notify>,
    entropy: Entropy,
    clock: Clock,
    threads: Threads,
    sockets: Sockets,
    shutdown: Shutdown,
}

// === impl Traffic ===

impl Traffic {
    /// Serves nothing yet, and nothing any more once `shutdown` is cancelled.
    pub fn new(shutdown: Shutdown, threads: Threads, sockets: Sockets) -> Self {
        Self(Arc::new(Inner {
            clients: AtomicUsize::new(0),
            client_limit: limits::clients(getrlimit(Resource::Nofile).current),
            routes: RwLock::default(),
            leaving: Mutex::default(),
            places: Mutex::default(),
            flows: Flows::default(),
            passage: Passage::default(),
            access_logs: Lines::default(),
            addresses: watch::Sender::default(),
            is_told: AtomicBool::new(false),
            news: Arc::default(),
            entropy: Entropy::system(),
            clock: Clock::system(),
            threads,
            sockets,
            shutdown,
        }))
    }

    /// Serves this table from the next request on.
    pub fn serve(&self, table: &wire::Table) {
        let before = self.routes();
        self.0.passage.set(table.passage.as_ref());
        let mut known: BTreeMap<(&str, SocketAddr), &Arc<Target>> = BTreeMap::new();
        let previous: Vec<_> = before.groups.values().map(|group| group.targets()).collect();
        for target in previous.iter().flat_map(|targets| targets.iter()) {
            known.insert((&target.group, target.address), target);
        }
        let mut groups = BTreeMap::new();
        for group in &table.target_groups {
            let addresses = group.targets.iter().filter_map(|text| text.parse::<SocketAddr>().ok());
            let check = group.health_check.clone().unwrap_or_default();
            let old = before.groups.get(&group.arn).map(AsRef::as_ref);
            let fresh = || Arc::new(Signal::new(Arc::clone(&self.0.news)));
            let signal = old.map_or_else(fresh, |old| Arc::clone(&old.signal));
            let targets = addresses.map(|address| {
                let key = (group.arn.as_str(), address);
                let host = group.hosts.get(&address.to_string()).and_then(|host| host.parse().ok());
                let is_same = |target: &&Arc<Target>| target.check == check && target.way.host() == host;
                match known.get(&key).copied().filter(is_same) {
                    Some(same) => {
                        known.remove(&key);
                        same.expects_proxy_header.store(group.tells_client, Ordering::Relaxed);
                        Arc::clone(same)
                    }
                    None => {
                        let way = match host {
                            Some(host) => Way::ByHost(self.0.passage.clone(), host),
                            None if group.is_secure => Way::Secure,
                            None => Way::Plain,
                        };
                        self.begin(group, address, (check.clone(), way), (&table.cookie_key, &signal))
                    }
                }
            });
            let cookie = cookie::text(&table.cookie_key, &[&group.arn]);
            let now = Group::new(group, cookie, Arc::clone(&signal), old);
            now.set_targets(targets.collect(), group, &table.zone);
            groups.insert(group.arn.clone(), Arc::new(now));
        }
        let routes = Routes::new(table, groups, &before);
        let wanted = routes.places();
        // Nobody may find a target neither in the table nor among those that leave.
        let mut leaving = self.0.leaving.lock();
        *self.0.routes.write() = Arc::new(routes);
        // Only now: whoever finds one of them gone looks at the table again.
        for target in known.into_values() {
            target.leave();
            leaving.push(Arc::clone(target));
        }
        drop(leaving);
        self.listen(&wanted);
        self.0.addresses.send_if_modified(|known| {
            let previous = std::mem::replace(known, Assignment::of(table));
            previous.addresses != known.addresses || previous.served != known.served
        });
        self.0.news.notify_one();
    }

    /// How every target is.
    pub(crate) fn report(&self) -> Vec<wire::TargetReport> {
        let mut leaving = self.0.leaving.lock();
        let routes = self.routes();
        let present = routes.groups.values().flat_map(|group| group.targets().to_vec());
        // Of those that nobody checks it counts whether they have requests once they have left.
        let present = present.filter(|target| target.judge.is_none());
        let mut reports: Vec<wire::TargetReport> = present.map(|target| target.report()).collect();
        leaving.retain(|target| target.requests() > 0);
        reports.extend(leaving.iter().map(|target| target.report()));
        reports
    }

    /// How much every target group was asked for.
    pub(crate) fn report_groups(&self) -> Vec<wire::TargetGroupReport> {
        self.routes().groups.iter().map(|(arn, group)| group.tally.report(arn)).collect()
    }

    /// What every load balancer had to answer itself.
    pub(crate) fn report_balancers(&self) -> Vec<wire::LoadBalancerReport> {
        self.routes().faults.iter().map(|(arn, faults)| faults.report(arn)).collect()
    }

    /// Room for one more client; nothing when there are as many as there may be.
    pub(crate) fn seat(&self) -> Option<Seat> {
        let seated = self.0.clients.fetch_add(1, Ordering::Relaxed);
        let seat = Seat(self.clone());
        (seated < self.client_limit()).then_some(seat)
    }

    pub(crate) fn clients(&self) -> usize {
        self.0.clients.load(Ordering::Relaxed)
    }

    pub(crate) fn client_limit(&self) -> usize {
        self.0.client_limit
    }

    /// Returns when there is something new to report.
    pub(crate) async fn news(&self) {
        self.0.news.notified().await;
    }

    /// Whether no client is connected.
    pub(crate) fn is_quiet(&self) -> bool {
        self.0.clients.load(Ordering::Relaxed) == 0
    }

    /// Notes whether a controller says what to serve.
    pub(crate) fn set_told(&self, is_told: bool) {
        self.0.is_told.store(is_told, Ordering::Relaxed);
    }

    pub(crate) fn is_told(&self) -> bool {
        self.0.is_told.load(Ordering::Relaxed)
    }

    /// Addresses that the host is to have, now and later.
    pub(crate) fn addresses(&self) -> watch::Receiver<Assignment> {
        self.0.addresses.subscribe()
    }

    pub(crate) fn routes(&self) -> Arc<Routes> {
        Arc::clone(&self.0.routes.read())
    }

    /// Where connections are at home, those of clients and those to targets.
    pub(crate) fn scope(&self) -> &Shutdown {
        &self.0.shutdown
    }

    pub(crate) fn entropy(&self) -> &Entropy {
        &self.0.entropy
    }

    pub(crate) fn passage(&self) -> &Passage {
        &self.0.passage
    }

    pub(crate) fn flows(&self) -> &Flows {
        &self.0.flows
    }

    pub(crate) fn access_logs(&self) -> &Lines {
        &self.0.access_logs
    }

    pub(crate) fn sockets(&self) -> &Sockets {
        &self.0.sockets
    }

    pub(crate) fn threads(&self) -> &Threads {
        &self.0.threads
    }

    pub(crate) fn clock(&self) -> &Clock {
        &self.0.clock
    }

    fn begin(
        &self,
        group: &wire::TargetGroup,
        address: SocketAddr,
        check: (wire::HealthCheck, Way),
        (key, signal): (&[u8], &Arc<Signal>),
    ) -> Arc<Target> {
        let (scope, signal) = (self.0.shutdown.child(), Arc::clone(signal));
        let cookie = cookie::text(key, &[&group.arn, &address.to_string()]);
        let target = Arc::new(Target::new(&group.arn, address, check, cookie, scope, signal));
        target.expects_proxy_header.store(group.tells_client, Ordering::Relaxed);
        let is_asked = target.judge.is_none();
        let (checked, token) = (Arc::clone(&target), target.scope.token().clone());
        target.scope.spawn("health checks", OnError::Log, async move {
            let checking = async {
                if is_asked {
                    check::watch(Arc::clone(&checked)).await;
                }
            };
            token.run_until_cancelled(async { tokio::join!(checking, checked.pool.sweep()) }).await;
            checked.pool.clear();
            Ok::<(), std::convert::Infallible>(())
        });
        target
    }

    /// Takes the sockets that are wanted, and lets go of the others.
    fn listen(&self, wanted: &BTreeSet<Place>) {
        self.0.sockets.retain(|at| wanted.contains(&(at, false)));
        let mut places = self.0.places.lock();
        for ((at, is_datagram), scope) in places.extract_if(.., |place, _| !wanted.contains(place)) {
            scope.trigger();
            if !is_datagram {
                self.0.sockets.forget(at);
            }
        }
        for (at, is_datagram) in wanted {
            places.entry((*at, *is_datagram)).or_insert_with(|| {
                let scope = self.0.shutdown.child();
                if *is_datagram {
                    let serving = udp::serve(self.clone(), *at, scope.clone());
                    scope.spawn("UDP listener", OnError::Log, serving);
                } else {
                    scope.spawn("listener", OnError::Log, listener::serve(self.clone(), *at, scope.clone()));
                }
                scope
            });
        }
    }
}

// === impl Seat ===

impl Drop for Seat {
    fn drop(&mut self) {
        self.0.0.clients.fetch_sub(1, Ordering::Relaxed);
    }
}
