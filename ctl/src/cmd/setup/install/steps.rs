//! Carries out the plan of `berth install`: prepares the hosts, starts the controllers, and joins the hosts.

use berth_proto::admin::v1::{AccessModeChange, UpdateAccessModeRequest};
use berth_proto::host::v1::{
    CreateJoinTokenRequest, CreateJoinTokenResponse, DeleteJoinTokenRequest, UpdateSharedKeysRequest,
};

use super::catalog::Offer;
use super::cluster::{self, START_TIMEOUT, until};
use super::host::{Host, all, each};
use super::plan::{Changes, Controller, Step};
use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::inventory::Inventory;
use crate::progress::Progress;

/// One host with everything that is to be done to it.
pub(super) struct Work<'a> {
    pub(super) host: &'a Host,
    pub(super) changes: &'a Changes,
    /// `None` if Berth is installed already.
    pub(super) offer: Option<Offer<'a>>,
    pub(super) warnings: Vec<String>,
    pub(super) joins: bool,
    /// Whether its `controller.json` is damaged.
    pub(super) replaces_keys: bool,
}

pub(super) async fn prepare(context: &Context, work: &[Work<'_>]) -> Result<(), Failure> {
    let progress = Progress::start(&context.output, "installing the packages");
    all(each(work.iter().map(Work::prepare)).await)?;
    progress.done("the packages are installed");
    Ok(())
}

/// Starts the controllers. `keys` is the content of `controller.json`.
pub(super) async fn start_controllers(
    context: &Context,
    session: &Session,
    work: &[Work<'_>],
    keys: &[u8],
    inventory: &mut Inventory,
) -> Result<(), Failure> {
    let mut progress = Progress::start(&context.output, "starting the controllers");
    for Work { host, .. } in work.iter().filter(|one| one.replaces_keys) {
        host.feed("replacing the damaged keys", &["repair_keys"], keys).await?;
        progress.print_above(&format!("Replaced the damaged controller.json of {}.", host.facts.name));
    }
    let mut controllers: Vec<(&Host, &Controller)> =
        work.iter().filter_map(|one| Some((one.host, one.changes.controller.as_ref()?))).collect();
    // Those with data start before any is waited for, because none can serve without a majority.
    for &(host, controller) in &controllers {
        if matches!(controller.step, Step::Keep | Step::Reconfigure) {
            // New settings are written just before the restart, so that an interrupted run still sees the difference.
            let mut flags = host.facts.controller_flags.clone();
            flags.remove("--bootstrap");
            host.feed("starting the controller", &["controller", "start", &flags.to_string()], keys).await?;
        } else if controller.step == Step::Reunite {
            let flags = controller.flags.to_string();
            host.feed("restarting the controller", &["controller", "restart", &flags], keys).await?;
        }
    }
    controllers
        .sort_by_key(|(_, controller)| (controller.step != Step::Bootstrap, controller.step == Step::Join));
    for (host, controller) in controllers {
        let flags = controller.flags.to_string();
        if !matches!(controller.step, Step::Keep | Step::Reunite) {
            progress.update(&format!("starting the controller on {}", host.facts.name));
            let origin = if inventory.restoring { super::restore::FLAG } else { " --bootstrap" };
            let first = if controller.step == Step::Bootstrap { origin } else { "" };
            host.feed(
                "starting the controller",
                &["controller", "restart", &format!("{flags}{first}")],
                keys,
            )
            .await?;
        }
        if let Err(failure) = until(START_TIMEOUT, || is_voting(session, &controller.address)).await {
            let message = format!("{}: the controller is not ready: {}", host.destination(), failure.message);
            return Err(host.with_log(Failure::timed_out(message), "controller").await.hint(
                "this machine and the other hosts must reach the controllers' port 7400; check the \
                 provider's firewall, then run the same command again",
            ));
        }
        if !inventory.bootstrapped {
            inventory.bootstrapped = true;
            inventory.store(context)?;
        }
        if controller.step == Step::Bootstrap {
            host.act("removing --bootstrap", &["flags", "controller", &flags]).await?;
        }
    }
    progress.done("the controllers run");
    Ok(())
}

/// Turns strict mode on and the shared keys off.
pub(super) async fn secure(session: &Session) -> Result<(), Failure> {
    let strict = UpdateAccessModeRequest { change: AccessModeChange::Strict.into(), roles: Vec::new() };
    session.client.call(strict).await?;
    session.client.call(UpdateSharedKeysRequest { enabled: false, force: false }).await.map(drop)
}

/// Joins the hosts that need it, and returns the IDs of all hosts.
pub(super) async fn join(
    context: &Context,
    session: &Session,
    work: &[Work<'_>],
    controllers: &[String],
) -> Result<Vec<String>, Failure> {
    let progress = Progress::start(&context.output, "starting the agents and proxies");
    let request = CreateJoinTokenRequest {
        cluster: session.cluster.clone(),
        max_uses: u32::try_from(work.iter().filter(|one| one.joins).count()).unwrap_or(u32::MAX),
        description: "berth install".to_owned(),
        ..CreateJoinTokenRequest::default()
    };
    let token = session.client.call(request).await?;
    let controllers = controllers.join(",");
    let joined = each(work.iter().map(|one| one.join(&token, &controllers))).await;
    // If this fails, the token expires within an hour.
    let token_id = token.join_token.unwrap_or_default().token_id;
    let _ = session.client.call(DeleteJoinTokenRequest { token_id }).await;
    let ids = all(joined)?;
    progress.done("the hosts have joined");
    Ok(ids)
}

async fn is_voting(session: &Session, address: &str) -> Result<(), Failure> {
    let all = cluster::controllers(session).await?;
    if !all.iter().any(|one| one.leader) {
        return Err(Failure::rejected("the controllers have no leader"));
    }
    let mut there = all.iter().filter(|one| one.address == address).peekable();
    if there.peek().is_none() || !there.all(|one| one.voter && one.reachable) {
        return Err(Failure::rejected(format!("{address} is not a reachable voter")));
    }
    // A leader serves other requests only once it has written the initial state.
    cluster::joined(session).await.map(drop)
}

// === impl Work ===

impl Work<'_> {
    /// Says in words what will change.
    pub(super) fn describe(&self) -> Vec<String> {
        let (changes, facts) = (self.changes, &self.host.facts);
        let mut lines = Vec::new();
        if changes.tools.contains(&"docker-ce") {
            lines.push("add Docker's repository to dnf, unless another one has docker-ce".to_owned());
        }
        if !changes.tools.is_empty() {
            lines.push(format!("install {}", changes.tools.join(", ")));
        }
        if changes.daemon_json.is_some() {
            lines.push("set live-restore in /etc/docker/daemon.json".to_owned());
        }
        lines.extend(self.offer.iter().map(|offer| format!("install {offer}")));
        if !changes.openings.is_empty() {
            let rules: Vec<String> = changes.openings.iter().map(|rule| rule.replace(',', " to ")).collect();
            lines.push(format!("allow in {}, unless it does already: {}", facts.firewall, rules.join(", ")));
        }
        if facts.is_renumbered {
            lines.push(format!(
                "use {} in place of the lost address {}",
                changes.place.address, facts.last_address
            ));
        }
        if self.replaces_keys {
            lines.push("replace the damaged /etc/berth/controller.json".to_owned());
        }
        if let Some(Controller { flags, step, .. }) = &changes.controller {
            match step {
                Step::Bootstrap => lines.push(format!("start the first controller, with {flags}")),
                Step::Join => lines.push(format!("start a controller, with {flags}")),
                Step::Reconfigure | Step::Reunite => {
                    lines.push(format!("restart the controller, with {flags}"))
                }
                Step::Keep if !facts.runs("controller") => lines.push("start the controller".to_owned()),
                Step::Keep => {}
            }
        }
        if self.joins {
            let zone = changes.zone.as_ref().map(|zone| format!(" in zone {zone}")).unwrap_or_default();
            let nat = if changes.place.behind_nat { ", behind NAT" } else { "" };
            lines.push(format!("start an agent and a proxy{zone}{nat}"));
        }
        lines
    }

    async fn prepare(&self) -> Result<(), Failure> {
        let (host, changes) = (self.host, self.changes);
        let mut tools = vec!["tools"];
        tools.extend_from_slice(&changes.tools);
        host.act("setting up Docker and the network tools", &tools).await?;
        if let Some(settings) = &changes.daemon_json {
            host.feed("setting live-restore", &["live_restore"], settings.as_bytes()).await?;
        }
        if let Some(Offer { package, .. }) = &self.offer {
            package.install(host).await?;
            package.record(host).await?;
        }
        if !changes.openings.is_empty() {
            let mut open = vec!["open", host.facts.firewall.as_str()];
            open.extend(changes.openings.iter().map(String::as_str));
            host.act("opening the firewall", &open).await?;
        }
        if host.facts.is_renumbered {
            host.act("setting the new address", &["set_address", &changes.place.address.to_string()]).await?;
        }
        Ok(())
    }

    async fn join(&self, token: &CreateJoinTokenResponse, controllers: &str) -> Result<String, Failure> {
        let (host, changes) = (self.host, self.changes);
        if !self.joins {
            // The running servers need no restart. At their next start, any of the controllers will do.
            for (unit, flags) in [("agent", &host.facts.agent_flags), ("proxy", &host.facts.proxy_flags)] {
                if flags.get("--controllers").is_some_and(|known| known != controllers) {
                    let mut flags = flags.clone();
                    flags.set("--controllers", controllers);
                    host.act("listing the controllers", &["flags", unit, &flags.to_string()]).await?;
                }
            }
            return Ok(host.facts.host_id.clone());
        }
        let address = changes.place.address.to_string();
        let mut words = vec!["join", "--controllers", controllers, "--ca-pin", token.ca_pin.as_str()];
        words.extend(["--address", address.as_str()]);
        if let Some(zone) = &changes.zone {
            words.extend(["--zone", zone.as_str()]);
        }
        if changes.place.behind_nat {
            words.extend(["--", "--behind-nat"]);
        }
        match host.feed("`berth join`", &words, token.token.as_bytes()).await {
            Ok(printed) => Ok(printed.lines().last().unwrap_or_default().to_owned()),
            Err(failure) => {
                Err(host.with_log(failure, "agent").await.hint("fix this, and run the same command again"))
            }
        }
    }
}
