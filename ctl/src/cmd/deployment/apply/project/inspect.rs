//! `berth compose config`, `ls`, `port` and `version`.

use std::collections::{BTreeMap, BTreeSet};

use berth_process::version;
use berth_proto::elb::v2::{
    DescribeListenersRequest, DescribeLoadBalancersRequest, DescribeTargetGroupsRequest,
};
use clap::Args;
use serde_json::{Value, json};

use super::super::compose::entries;
use super::super::deployed::{self, PROJECT, tag};
use super::Files;
use super::members::Members;
use crate::context::Context;
use crate::failure::Failure;
use crate::output::Format;
use crate::table::Table;
use crate::table::Visibility::Always;
use crate::view::load_balancer::address;

#[derive(Debug, Args)]
pub(super) struct Config {
    /// The format of the file
    #[arg(long, value_parser = ["yaml", "json"], default_value = "yaml")]
    format: String,
    /// Print only the names of the services
    #[arg(long, group = "only")]
    services: bool,
    /// Print only the names of the volumes
    #[arg(long, group = "only")]
    volumes: bool,
    /// Print only the images that the file names
    #[arg(long, group = "only")]
    images: bool,
}

#[derive(Debug, Args)]
pub(super) struct Ls {
    /// Also list the projects that have no running task
    #[arg(short, long)]
    all: bool,
    /// The format of the list
    #[arg(long, value_parser = ["table", "json"])]
    format: Option<String>,
}

#[derive(Debug, Args)]
pub(super) struct Port {
    /// The service
    service: String,
    /// The port in the container
    port: i32,
}

#[derive(Debug, Args)]
pub(super) struct Version {
    /// Print only the number
    #[arg(long)]
    short: bool,
}

impl Config {
    pub(super) fn run(self, context: &Context, files: &Files) -> Result<(), Failure> {
        let (project, mut output) = (files.load(&[])?, context.output.clone());
        project.warnings.iter().for_each(|warning| output.note(warning));
        if output.is_quiet() {
            return Ok(());
        }
        if self.services || self.volumes || self.images {
            output.format = Format::Name;
        } else if output.is_human_readable() {
            output.format = if self.format == "json" { Format::Json } else { Format::Yaml };
        }
        let listed = entries(&project.model[if self.volumes { "volumes" } else { "services" }]);
        let names: BTreeSet<&str> = listed
            .filter_map(|(key, it)| if self.images { it["image"].as_str() } else { Some(key) })
            .collect();
        output.document(&project.printable(), || names.into_iter().map(str::to_owned).collect(), String::new)
    }
}

impl Ls {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let mut running = BTreeMap::<String, i32>::new();
        for service in deployed::services(&context.connect()?).await? {
            if let Some(project) = tag(&service.tags, PROJECT) {
                *running.entry(project.to_owned()).or_default() += service.running_count();
            }
        }
        running.retain(|_, count| self.all || *count > 0);
        let (mut table, mut rows) =
            (Table::new(&[("NAME", Always), ("STATUS", Always)]), Vec::<Value>::new());
        for (name, count) in &running {
            let status = if *count > 0 { format!("running({count})") } else { "exited".to_owned() };
            rows.push(json!({"Name": name, "Status": status}));
            table.row([name.clone().into(), status.into()]);
        }
        let mut output = context.output.clone();
        if self.format.as_deref() == Some("json") {
            output.format = Format::Json;
        } else if output.is_quiet() && output.is_human_readable() {
            output.format = Format::Name;
        }
        output.document(&rows, || running.into_keys().collect(), || output.table(&table, "No projects."))
    }
}

impl Port {
    pub(super) async fn run(self, context: &Context, files: &Files) -> Result<(), Failure> {
        let members = Members::find(context, files, std::slice::from_ref(&self.service)).await?;
        let client = &members.session.client;
        let absent = || {
            Failure::rejected(format!("no load balancer publishes port {} of {}", self.port, self.service))
        };
        let attached =
            members.require_deployed()?.load_balancers.iter().find(|it| it.container_port() == self.port);
        let group = attached.ok_or_else(absent)?.target_group_arn();
        let request =
            DescribeTargetGroupsRequest { target_group_arns: vec![group.to_owned()], ..Default::default() };
        let found = client.call(request).await?.target_groups.pop();
        let arn = found.and_then(|mut it| it.load_balancer_arns.pop()).ok_or_else(absent)?;
        let request = DescribeListenersRequest { load_balancer_arn: Some(arn.clone()), ..Default::default() };
        // A listener that shifts traffic names no single group. It is then the only one of its load balancer.
        let listeners = client.call(request).await?.listeners.into_iter();
        let listener =
            listeners.max_by_key(|it| it.default_actions.iter().any(|it| it.target_group_arn() == group));
        let request = DescribeLoadBalancersRequest { load_balancer_arns: vec![arn], ..Default::default() };
        let (balancer, listener) =
            client.call(request).await?.load_balancers.pop().zip(listener).ok_or_else(absent)?;
        print(context, &format!("{}:{}", address(&balancer), listener.port()))
    }
}

impl Version {
    pub(super) fn run(self, context: &Context) -> Result<(), Failure> {
        print(
            context,
            &if self.short {
                version::NUMBER.to_owned()
            } else {
                format!("berth compose {}", version::long())
            },
        )
    }
}

fn print(context: &Context, line: &str) -> Result<(), Failure> {
    context.output.document(&line, || vec![line.to_owned()], || line.to_owned())
}
