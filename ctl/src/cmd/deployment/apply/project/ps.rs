//! `berth compose ps`: the tasks of a project, with the states and JSON fields of Docker Compose.

use std::collections::BTreeSet;

use berth_proto::ecs::v1 as ecs;
use clap::Args;
use serde::Serialize;

use super::super::ports;
use super::Files;
use super::members::{Members, family};
use crate::context::Context;
use crate::failure::Failure;
use crate::names::{short, short_id};
use crate::table::{Table, Visibility};
use crate::view::task::{instance_arn, ports};
use crate::{api, service_tasks};

#[derive(Debug, Args)]
#[command(after_help = "-q prints only the task IDs.")]
pub(super) struct Ps {
    /// The services [default: all]
    #[arg(value_name = "SERVICE")]
    keys: Vec<String>,
    /// Also show the last task of services that have none now, and the tasks of `run`
    #[arg(short, long)]
    all: bool,
    /// Print only the names of the services
    #[arg(long)]
    services: bool,
    /// Only tasks in this state
    #[arg(long, value_parser = ["created", "running", "removing", "exited", "lost"], value_name = "STATE")]
    status: Vec<String>,
    /// With json, print one object per line
    #[arg(long, value_parser = ["table", "json"], default_value = "table", value_name = "FORMAT")]
    format: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Row {
    #[serde(rename = "ID")]
    id: String,
    name: String,
    service: String,
    image: String,
    state: &'static str,
    health: &'static str,
    exit_code: Option<i32>,
    running_for: String,
    host: String,
    ports: String,
}

// === impl Ps ===

impl Ps {
    pub(super) async fn run(self, context: &Context, files: &Files) -> Result<(), Failure> {
        let members = Members::find(context, files, &self.keys).await?;
        let mut rows = self.rows(context, &members).await?;
        rows.retain(|row| self.status.is_empty() || self.status.iter().any(|state| state == row.state));
        let output = &context.output;
        let ids = || rows.iter().map(|row| row.id.clone()).filter(|id| !id.is_empty()).collect::<Vec<_>>();
        if self.services {
            let keys: BTreeSet<&String> = rows.iter().map(|row| &row.service).collect();
            keys.into_iter().try_for_each(|key| output.line(key))
        } else if self.format == "json" {
            rows.iter().try_for_each(|row| output.json_line(row))
        } else if output.is_quiet() && output.is_human_readable() {
            ids().iter().try_for_each(|id| output.line(id))
        } else {
            let when_empty = format!("Project {} has no such tasks.", members.project.name);
            output.document(&rows, ids, || output.table(&table(&rows), &when_empty))
        }
    }

    async fn rows(&self, context: &Context, members: &Members) -> Result<Vec<Row>, Failure> {
        let (session, mut rows) = (&members.session, Vec::new());
        // Scripts take the listed tasks for those that they can use, unless they ask for more.
        let is_table =
            self.format == "table" && context.output.is_human_readable() && !context.output.is_quiet();
        let with_stopping = self.all || !self.status.is_empty() || is_table && !self.services;
        for service in &members.services {
            let name = service.service_name();
            let mut tasks = service_tasks::list(session, name, false).await?;
            // A service that should be serving is never hidden.
            let is_expected = service.desired_count() > 0 || service.sleeping();
            if tasks.is_empty() && (self.all || !self.status.is_empty() || is_expected) {
                tasks.push(service_tasks::list(session, name, true).await?.pop().unwrap_or_default());
            }
            if with_stopping {
                let filter =
                    ecs::ListTasksRequest { service_name: Some(name.to_owned()), ..Default::default() };
                let mut stopping = service_tasks::stopping(session, filter).await?;
                stopping.retain(|task| tasks.iter().all(|listed| listed.task_arn != task.task_arn));
                tasks.extend(stopping);
            }
            let published = if service.load_balancers.is_empty() {
                String::new()
            } else {
                ports::describe(session, name, &[], Some(service)).await?.addresses.join(", ")
            };
            for task in &tasks {
                let mut row = row(context, members, name, task);
                if service.sleeping() && row.state != "removing" {
                    (row.state, row.exit_code) = ("sleeping", None);
                } else if task.task_arn.is_none() && !is_expected {
                    row.state = "exited";
                }
                if !published.is_empty() {
                    row.ports.clone_from(&published);
                }
                rows.push(row);
            }
        }
        if self.all {
            rows.extend(
                members.one_off_tasks().await?.iter().map(|task| row(context, members, family(task), task)),
            );
        }
        let ids: BTreeSet<String> =
            rows.iter().map(|row| row.host.clone()).filter(|id| !id.is_empty()).collect();
        // A caller who may not describe instances sees their ids.
        for host in
            api::instances(session, &Vec::from_iter(ids)).await.unwrap_or_default().container_instances
        {
            for row in rows.iter_mut().filter(|row| row.host == short(host.container_instance_arn())) {
                host.ec2_instance_id().clone_into(&mut row.host);
            }
        }
        Ok(rows)
    }
}

fn row(context: &Context, members: &Members, name: &str, task: &ecs::Task) -> Row {
    let container = task.containers.last();
    let state = match task.last_status() {
        "STOPPED" => "exited",
        _ if task.connectivity() == ecs::Connectivity::Disconnected => "lost",
        _ if task.desired_status() == "STOPPED" => "removing",
        "RUNNING" => "running",
        _ => "created",
    };
    Row {
        id: short_id(task.task_arn()).to_owned(),
        name: name.to_owned(),
        service: members.key(name).to_owned(),
        image: container.map_or("", ecs::Container::image).to_owned(),
        state,
        health: match (state, crate::view::task::health_of(task)) {
            ("running", ecs::HealthStatus::Healthy) => "healthy",
            ("running", ecs::HealthStatus::Unhealthy) => "unhealthy",
            _ => "",
        },
        exit_code: container.and_then(|it| it.exit_code),
        running_for: crate::time::age(task.created_at.as_ref(), context.now_unix_ms()),
        host: short(instance_arn(task)).to_owned(),
        ports: ports(task),
    }
}

fn table(rows: &[Row]) -> Table {
    let mut table = Table::new(&[
        ("SERVICE", Visibility::Always),
        ("TASK", Visibility::Always),
        ("STATUS", Visibility::Always),
        ("HOST", Visibility::IfRoom(2)),
        ("AGE", Visibility::IfRoom(1)),
        ("PORTS", Visibility::Always),
        ("IMAGE", Visibility::Wide),
    ]);
    for row in rows {
        let status = match (row.exit_code, row.health) {
            (Some(code), _) => format!("{} ({code})", row.state),
            (None, "") => row.state.to_owned(),
            (None, health) => format!("{} ({health})", row.state),
        };
        let cells = [&row.service, &row.id, &status, &row.host, &row.running_for, &row.ports, &row.image];
        table.row(cells.map(|text| text.as_str().into()));
    }
    table
}
