//! Finds leaked resources: anything in the API or on the hosts that belongs to no running task of a service.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use anyhow::{Context as _, Result, ensure};
use berth_proto::ecs::v1 as ecs;
use berth_tests::harness::api::{Api, id_of};
use berth_tests::harness::cgroups;
use serde_json::Value;

use super::recovery::instances;
use crate::cluster::{Cluster, host_name};
use crate::kernel::{self, is_task_address};

/// The resources that a Compose service without resource settings reserves per task. Source: docs/reference/compose.md.
const RESERVED_PER_TASK: [(&str, usize); 2] = [("CPU", 0), ("MEMORY", 128)];

/// The tasks and addresses that are expected on one host. Anything else is a leak.
struct ExpectedResources {
    /// The ids of the host's tasks.
    tasks: BTreeSet<String>,
    /// The addresses of the tasks of all hosts.
    addresses: BTreeSet<Ipv4Addr>,
}

/// Checks for leaked resources. Each line of the error starts with the kind of leak.
pub(crate) async fn check(cluster: &Cluster) -> Result<()> {
    let api = &cluster.apis[0];
    let (tasks, strays): (Vec<_>, Vec<_>) = unstopped_tasks(api)
        .await?
        .into_iter()
        .partition(|task| task.group().starts_with("service:") && task.desired_status() == "RUNNING");
    let describe = |task: &ecs::Task| {
        format!("task: {} of {} is {}", id_of(task.task_arn()), task.group(), task.last_status())
    };
    let mut leaks: Vec<String> = strays.iter().map(describe).collect();
    let interfaces = tasks.iter().flat_map(|task| &task.containers).flat_map(|it| &it.network_interfaces);
    let addresses: BTreeSet<Ipv4Addr> =
        interfaces.filter_map(|it| it.private_ipv4_address().parse().ok()).collect();
    for (host, instance) in instances(api).await?.iter().enumerate() {
        let own =
            tasks.iter().filter(|task| task.container_instance_arn() == instance.container_instance_arn());
        let tasks = own.map(|task| id_of(task.task_arn()).to_owned()).collect();
        let expected = ExpectedResources { tasks, addresses: addresses.clone() };
        let mut found = expected.reservations(instance)?;
        found.extend(expected.in_engine(cluster, host)?);
        found.extend(expected.in_network(cluster, host)?);
        found.extend(expected.cgroups(id_of(instance.container_instance_arn())));
        leaks.extend(found.into_iter().map(|leak| format!("{leak} ({})", host_name(host))));
    }
    ensure!(leaks.is_empty(), "\n  {}", leaks.join("\n  "));
    Ok(())
}

async fn unstopped_tasks(api: &Api) -> Result<Vec<ecs::Task>> {
    let mut tasks = api.tasks(None).await?;
    let desired_status = Some(ecs::DesiredStatus::Stopped.into());
    let mut request = ecs::ListTasksRequest { desired_status, ..Default::default() };
    loop {
        let page = api.tasks.clone().list_tasks(request.clone()).await?.into_inner();
        if !page.task_arns.is_empty() {
            tasks.extend(api.describe_tasks(page.task_arns).await?);
        }
        request.next_token = page.next_token.filter(|token| !token.is_empty());
        if request.next_token.is_none() {
            tasks.retain(|task| task.last_status() != "STOPPED");
            return Ok(tasks);
        }
    }
}

// === impl ExpectedResources ===

impl ExpectedResources {
    fn reservations(&self, instance: &ecs::ContainerInstance) -> Result<Vec<String>> {
        let mut leaks = Vec::new();
        for (name, per_task) in RESERVED_PER_TASK {
            let amount = |all: &[ecs::Resource]| {
                all.iter()
                    .find(|it| it.name() == name)
                    .map(ecs::Resource::integer_value)
                    .context("a resource is missing")
            };
            let reserved = amount(&instance.registered_resources)? - amount(&instance.remaining_resources)?;
            if usize::try_from(reserved) != Ok(per_task * self.tasks.len()) {
                leaks.push(format!("reservation: {reserved} of {name} for {} tasks", self.tasks.len()));
            }
        }
        Ok(leaks)
    }

    fn in_engine(&self, cluster: &Cluster, host: usize) -> Result<Vec<String>> {
        let engine = cluster.hosts.engine(host);
        let mut leaks = self
            .containers_and_volumes(&engine.api_get("/containers/json?all=1")?, &engine.api_get("/volumes")?);
        // A Docker daemon that was killed can lose track of a container that still runs.
        let running = cluster.kernel.containers().into_iter().filter(|container| container.host == host);
        let orphans =
            running.filter(|container| container.task_id().is_none_or(|id| !self.tasks.contains(&id)));
        leaks.extend(orphans.map(|container| format!("container: {:.12} has processes", container.id)));
        Ok(leaks)
    }

    fn containers_and_volumes(&self, containers: &Value, volumes: &Value) -> Vec<String> {
        let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
        let (mut leaks, mut mounted, mut seen) = (Vec::new(), Vec::new(), BTreeSet::new());
        for container in list(containers) {
            let labels = &container["Labels"];
            let (pause, task) = (labels["berth.pause"].as_str(), labels["berth.task"].as_str());
            let task = pause.or(task).unwrap_or_default().to_owned();
            // Each task has one pause container and one application container.
            if self.tasks.contains(&task) && seen.insert((task, pause.is_some())) {
                mounted.extend(list(&container["Mounts"]).iter().map(|mount| mount["Name"].clone()));
            } else {
                leaks.push(format!("container: {} is {}", container["Names"][0], container["State"]));
            }
        }
        let unused =
            list(&volumes["Volumes"]).into_iter().filter(|volume| !mounted.contains(&volume["Name"]));
        leaks.extend(unused.map(|volume| format!("volume: {}", volume["Name"])));
        leaks
    }

    fn in_network(&self, cluster: &Cluster, host: usize) -> Result<Vec<String>> {
        let links = cluster.on_host(host, "ip -oneline link | cut -d' ' -f2 | cut -d@ -f1 | tr -d :")?;
        let mut leaks: Vec<String> =
            links.lines().filter(|link| !self.has_link(link)).map(|link| format!("link: {link}")).collect();
        let init = cluster.topology.lock().inits[host].context("the host is off")?;
        // The addresses that the host may have, including that of Docker's bridge in a private range. The addresses
        // that Berth serves to tasks are link-local, and are filtered out below.
        let own = [cluster.hosts.address(host), cluster.virtual_ip(), Ipv4Addr::new(172, 31, 250, 1)];
        // The VXLAN link has the first address of the host's block.
        let is_tunnel = |it: &Ipv4Addr| matches!(it.octets(), [100, _, _, 0]);
        let foreign = kernel::addresses(init)
            .into_iter()
            .filter(|it| !own.contains(it) && !is_tunnel(it) && !it.is_loopback() && !it.is_link_local());
        leaks.extend(foreign.map(|address| format!("address: {address}")));
        let routes =
            cluster.on_host(host, "ip -4 route show table all; ip -4 neighbour show nud permanent")?;
        leaks.extend(
            routes.lines().filter(|line| self.is_stale(line)).map(|line| format!("route: {}", line.trim())),
        );
        leaks.extend(self.rules(&cluster.on_host(host, "nft --stateless list ruleset")?));
        Ok(leaks)
    }

    /// Returns the leaked firewall rules: those that refer to a stopped task, and Berth's rules that were added twice.
    fn rules(&self, ruleset: &str) -> Vec<String> {
        let (mut leaks, mut chain) = (Vec::new(), BTreeSet::new());
        for line in ruleset.lines().map(str::trim) {
            if line.ends_with('{') {
                chain.clear();
            }
            if self.is_stale(line) || line.contains("berth") && !chain.insert(line) {
                leaks.push(format!("rule: {line}"));
            }
        }
        leaks
    }

    fn cgroups(&self, instance: &str) -> Vec<String> {
        let groups = cgroups::of_instance(instance).into_iter().map(|group| group.display().to_string());
        let stale = groups.filter(|group| !self.tasks.iter().any(|task| group.ends_with(task)));
        stale.map(|group| format!("cgroup: {group}")).collect()
    }

    /// Whether this network interface is expected. The names of host-wide interfaces have a hyphen after `berth`. The
    /// name of a task's interface has the start of the task's id.
    fn has_link(&self, name: &str) -> bool {
        let is_own = |id: &str| id.starts_with('-') || self.tasks.iter().any(|task| task.starts_with(id));
        ["lo", "eth0", "docker0"].contains(&name) || name.strip_prefix("berth").is_some_and(is_own)
    }

    /// Whether a line refers to the address or the network interface of a task that is not running.
    fn is_stale(&self, line: &str) -> bool {
        line.split(|letter: char| !letter.is_ascii_alphanumeric() && !"./".contains(letter)).any(|word| {
            let is_task_link = word.len() == 15 && word.starts_with("berth");
            // The first address of a task address block belongs to the host.
            let word = if word.ends_with(".0") { "" } else { word };
            let address =
                word.trim_end_matches("/32").parse().ok().filter(|address| is_task_address(*address));
            is_task_link && !self.has_link(word)
                || address.is_some_and(|address| !self.addresses.contains(&address))
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const TASK: &str = "0123456789abcdef";

    fn expected() -> ExpectedResources {
        ExpectedResources {
            tasks: [TASK.to_owned()].into(),
            addresses: [Ipv4Addr::new(100, 64, 1, 2)].into(),
        }
    }

    #[test]
    fn finds_rules_of_tasks_that_are_gone_and_duplicates() {
        let clean = "chain ingress_berth0123456789 {\nip saddr 100.64.0.0/10 ip daddr 100.64.1.2 accept\niifname \"berth*\" accept\n}\n\
                     chain other {\niifname \"berth*\" accept\n";
        assert_eq!(expected().rules(clean), [""; 0]);
        for leak in [
            "elements = { 100.64.1.2, 100.64.1.3 }",
            "jump egress_berthffffffffff",
            "iifname \"berth*\" accept",
        ] {
            assert_eq!(expected().rules(&format!("{clean}{leak}")), [format!("rule: {leak}")]);
        }
    }

    #[test]
    fn finds_containers_and_volumes_of_no_task() {
        let container = |name: &str, label: &str, task: &str| json!({"Names": [name], "State": "exited", "Labels": {label: task}, "Mounts": [{"Name": name}]});
        let containers = json!([
            container("pause", "berth.pause", TASK),
            container("app", "berth.task", TASK),
            container("twin", "berth.task", TASK),
            container("old", "berth.task", "ffff"),
        ]);
        let leaks = expected()
            .containers_and_volumes(&containers, &json!({"Volumes": [{"Name": "app"}, {"Name": "old"}]}));
        assert_eq!(
            leaks,
            [r#"container: "twin" is "exited""#, r#"container: "old" is "exited""#, r#"volume: "old""#]
        );
    }
}
