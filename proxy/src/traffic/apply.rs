//! Applies a new routing table, or a change to some target groups. Unchanged parts are reused.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use berth_process::shutdown::OnError;
use berth_proto::traffic::v1 as wire;

use super::Traffic;
use crate::balancing::group::Group;
use crate::balancing::routes::{ListenSocket, Parts, Routes};
use crate::balancing::signal::Signal;
use crate::balancing::target::Target;
use crate::health::check::{self, Start};
use crate::http::cookie;
use crate::tls::upstream::TargetTransport;
use crate::traffic::assignment::Assignment;

// === impl Traffic ===

impl Traffic {
    /// Replaces the routes and the target groups. Returns the addresses that need a listener.
    pub(crate) fn set_routes(&self, parts: &Parts<'_>) -> BTreeSet<ListenSocket> {
        let (before, settings) = (self.routes(), parts.settings);
        self.0.tunnel.set(settings.passage.as_ref());
        let is_same_place = before.zone == settings.zone && before.cookie_key == settings.cookie_key;
        let (mut groups, mut removed) = (BTreeMap::new(), Vec::new());
        for reported in &parts.groups {
            let old = before.groups.get(&reported.arn);
            let same = old.filter(|old| is_same_place && old.has_config(reported)).cloned();
            let group = same.unwrap_or_else(|| {
                let fresh = || Arc::new(Signal::new(&reported.arn, Arc::clone(&self.0.changed_groups)));
                let signal = old.map_or_else(fresh, |old| Arc::clone(&old.signal));
                let cookie = cookie::text(&settings.cookie_key, &[&reported.arn]);
                let group = Group::new(reported, cookie, signal, old.map(AsRef::as_ref));
                let previous = old.map(|old| old.targets()).unwrap_or_default();
                removed.extend(self.set_targets(
                    &group,
                    reported,
                    &previous,
                    (&settings.zone, &settings.cookie_key),
                ));
                Arc::new(group)
            });
            groups.insert(reported.arn.clone(), group);
        }
        for (_, gone) in before.groups.iter().filter(|(arn, _)| !groups.contains_key(*arn)) {
            removed.extend(gone.targets().iter().cloned());
        }
        let routes = Routes::new(parts, groups, &before);
        let wanted = routes.listen_sockets();
        self.replace(removed, || *self.0.routes.write() = Arc::new(routes));
        wanted
    }

    /// Publishes the virtual IPs that the routing table assigns to this host.
    pub(crate) fn set_addresses(&self, parts: &Parts<'_>) {
        self.0.addresses.send_if_modified(|known| {
            let listeners = parts.listeners.iter().map(AsRef::as_ref);
            let previous = std::mem::replace(known, Assignment::of(parts.settings, listeners));
            previous.addresses != known.addresses
                || previous.served != known.served
                || previous.ipv6 != known.ipv6
        });
    }

    /// Replaces only the targets of some groups. Returns false, and does nothing, if a group is new or its balancing
    /// settings have changed.
    pub(crate) fn serve_targets(&self, changed: &[Arc<wire::TargetGroup>]) -> bool {
        let routes = self.routes();
        let find = |reported: &Arc<wire::TargetGroup>| {
            routes.groups.get(&reported.arn).filter(|it| it.has_settings_of(reported))
        };
        let Some(groups) = changed.iter().map(find).collect::<Option<Vec<_>>>() else { return false };
        for (group, reported) in groups.into_iter().zip(changed) {
            let removed =
                self.set_targets(group, reported, &group.targets(), (&routes.zone, &routes.cookie_key));
            self.replace(removed, || ());
        }
        true
    }

    /// Starts or stops local health checks of a target group whose checks are assigned to other proxies.
    pub(crate) fn check_unassigned(&self, group: &Group, is_checked: bool) {
        if group.config().is_checked_elsewhere {
            group.targets().iter().for_each(|target| self.assign_checks(target, is_checked, true));
        }
    }

    /// Sets the targets of a group. Returns the targets in `previous` that were removed or replaced.
    fn set_targets(
        &self,
        group: &Group,
        reported: &Arc<wire::TargetGroup>,
        previous: &[Arc<Target>],
        (zone, cookie_key): (&str, &[u8]),
    ) -> Vec<Arc<Target>> {
        let mut known: BTreeMap<SocketAddr, &Arc<Target>> =
            previous.iter().map(|it| (it.address, it)).collect();
        let check = reported.health_check.clone().unwrap_or_default();
        let not_healthy: BTreeSet<&String> = reported.not_healthy.iter().collect();
        let withheld: BTreeSet<&String> = reported.withheld.iter().collect();
        let (mut targets, mut seen) = (Vec::new(), BTreeSet::new());
        for text in &reported.targets {
            let Some(address) = text.parse::<SocketAddr>().ok().filter(|it| seen.insert(*it)) else {
                continue;
            };
            let host = reported.hosts.get(text).and_then(|host| host.parse().ok());
            let old = known.get(&address).copied();
            let same = old.filter(|old| old.check == check && old.transport.host() == host);
            let target = match same {
                Some(same) => {
                    known.remove(&address);
                    Arc::clone(same)
                }
                None => {
                    let way = match host {
                        Some(host) => TargetTransport::Tunnel(self.0.tunnel.clone(), host),
                        None if reported.is_secure => TargetTransport::Tls,
                        None => TargetTransport::Plain,
                    };
                    let started =
                        self.start_target(group, (&reported.arn, address), (check.clone(), way), cookie_key);
                    if let Some(old) = old {
                        started.inherit_history(old);
                    }
                    started
                }
            };
            target.expects_proxy_header.store(reported.tells_client, Ordering::Relaxed);
            target.is_verified.store(reported.verifies_targets, Ordering::Relaxed);
            target.reports_early.store(reported.reports_early, Ordering::Relaxed);
            target.set_verdict(reported.has_verdicts && !not_healthy.contains(text), withheld.contains(text));
            // If the health check settings have just changed, the target health that the controller reports comes from
            // the old check, so it is not trusted.
            self.assign_checks(&target, !reported.is_checked_elsewhere, old.is_none() || same.is_some());
            targets.push(target);
        }
        group.set_targets(targets, Arc::clone(reported), zone);
        known.into_values().cloned().collect()
    }

    /// Publishes a routing change, and then drains the targets that it removes. A request that picks a removed target
    /// reads the routing table again.
    fn replace(&self, removed: Vec<Arc<Target>>, publish: impl FnOnce()) {
        let mut leaving = self.0.draining.lock();
        publish();
        for target in removed {
            target.start_draining();
            leaving.push(target);
        }
    }

    fn start_target(
        &self,
        group: &Group,
        (arn, address): (&str, SocketAddr),
        check: (wire::HealthCheck, TargetTransport),
        key: &[u8],
    ) -> Arc<Target> {
        let (scope, signal) = (self.0.shutdown.child(), Arc::clone(&group.signal));
        let cookie = cookie::text(key, &[arn, &address.to_string()]);
        let target = Arc::new(Target::new(arn, address, check, cookie, scope, signal));
        let (swept, token) = (Arc::clone(&target), target.scope.token().clone());
        target.scope.spawn("connection pool", OnError::Log, async move {
            token.run_until_cancelled(swept.pool.sweep()).await;
            swept.pool.clear();
            Ok::<(), Infallible>(())
        });
        target
    }

    /// Starts or stops the health checks of a target.
    fn assign_checks(&self, target: &Arc<Target>, is_checked: bool, trusts_verdict: bool) {
        let Some(token) = target.set_checked(is_checked) else { return };
        let phase =
            crate::millis(u32::try_from(self.0.entropy.below(target.check.interval_ms.into())).unwrap_or(0));
        let start = Start { phase, is_established: trusts_verdict && target.healthy_since().is_some() };
        let is_remote = || std::net::UdpSocket::bind((target.address.ip(), 0)).is_err();
        let is_simulated =
            self.0.is_simulated || (self.0.has_simulated_targets.load(Ordering::Relaxed) && is_remote());
        let checked = Arc::clone(target);
        target.scope.spawn("health checks", OnError::Log, async move {
            token.run_until_cancelled(Box::pin(check::watch(&checked, start, is_simulated))).await;
            Ok::<(), Infallible>(())
        });
    }
}
