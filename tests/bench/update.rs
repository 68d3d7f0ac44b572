//! How long a rolling update takes: sixty containers on three hosts with an engine each, by Berth and by Docker Swarm.
//!
//! Both have the same engines, images, limits and stop timeout, and three managers. Both start all new containers at once and
//! before old ones go, publish a port of each that the engine chooses, ask no registry, and say that they are done when what
//! is new has run for five seconds: their defaults. What stays different is when an old container is stopped: by Swarm as
//! soon as its successor runs, by Berth once that one has run for five seconds.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use berth_model::core::time::Timestamp;
use berth_process::clock::Clock;
use berth_proto::ecs::v1::{ServiceDeployment, ServiceDeploymentStatus, Task};
use berth_tests::harness::fleet::{Fleet, ServiceSpec};
use berth_tests::harness::wait::until;

use super::report;

mod swarm;

use swarm::Swarm;

const CONTAINERS: usize = 60;
const HOSTS: usize = 3;
/// The images that containers are updated to, in turn: the median of as many updates is told.
const ROUNDS: [&str; 3] = ["2", "1", "2"];
const DEADLINE: Duration = Duration::from_secs(300);

/// When what had come to pass, in milliseconds after the call.
#[derive(Clone, Copy, Debug)]
struct Course {
    first_runs: i64,
    all_run: i64,
    old_stopped: i64,
    done: i64,
}

/// One of them.
type Part = fn(&Course) -> i64;

/// They take turns, so that both meet the same machine.
pub(crate) async fn measure() {
    let fleet = Fleet::builder().agents(HOSTS).on_hosts().start().await;
    let swarm = Swarm::form(&fleet);
    deploy(&fleet).await;
    if let Ok(swarm) = &swarm {
        swarm.deploy().await;
    }
    let (mut berth, mut other) = (Vec::new(), Vec::new());
    for image in ROUNDS {
        berth.push(update(&fleet, image).await);
        if let Ok(swarm) = &swarm {
            other.push(swarm.update(image).await);
        }
    }
    show("Berth", &berth);
    match swarm {
        Ok(_) => show("Docker Swarm", &other),
        Err(error) => report(&format!("update: no Docker Swarm here: {error:#}"), "-"),
    }
}

fn show(who: &str, courses: &[Course]) {
    let parts: [(&str, Part); 4] = [
        ("first new one runs", |course| course.first_runs),
        ("all new ones run", |course| course.all_run),
        ("all old ones stopped", |course| course.old_stopped),
        ("done", |course| course.done),
    ];
    for (part, of) in parts {
        let mut took: Vec<i64> = courses.iter().map(of).collect();
        took.sort_unstable();
        let median = Duration::from_millis(u64::try_from(took[took.len() / 2]).unwrap_or(0));
        report(&format!("update of {CONTAINERS}, {who}: {part}"), &format!("{:.1} s", median.as_secs_f64()));
    }
}

async fn deploy(fleet: &Fleet) {
    fleet.register("web", "1", &[]).await.expect("register a task definition");
    let count = i32::try_from(CONTAINERS).expect("a few");
    fleet.create_service(&ServiceSpec::new("web", count)).await.expect("create a service");
    until("the service is deployed", DEADLINE, async || deployed(fleet, 0).await).await;
}

async fn update(fleet: &Fleet, image: &str) -> Course {
    fleet.register("web", image, &[]).await.expect("register a task definition");
    let old = fleet.running("web", CONTAINERS).await.expect("all run");
    let began = Clock::system().unix_ms();
    fleet.berth(&["service", "update", "web", "--task-definition", "web"]).await.expect("update the service");
    let deployment = until("it is deployed", DEADLINE, async || deployed(fleet, began).await).await;
    let course = until("all old ones have stopped", DEADLINE, async || {
        let old = describe(fleet, &old).await?;
        let new = fleet.running("web", CONTAINERS).await?;
        course(&deployment, &old, &new)
    });
    course.await.since(began)
}

/// The newest service deployment, when it began after this moment and has ended well.
async fn deployed(fleet: &Fleet, since: i64) -> Result<ServiceDeployment> {
    let newest = fleet.service_deployments("web").await?.into_iter().next().context("there is none")?;
    let began = newest.created_at.as_ref().map(|at| Timestamp::from_message(at).unix_ms());
    ensure!(began >= Some(since), "it has not begun");
    ensure!(newest.status() == ServiceDeploymentStatus::Successful, "it is {:?}", newest.status());
    Ok(newest)
}

async fn describe(fleet: &Fleet, tasks: &[Task]) -> Result<Vec<Task>> {
    fleet.api().describe_tasks(tasks.iter().map(|task| task.task_arn().to_owned()).collect()).await
}

/// When everything was, by the wall clock.
fn course(deployment: &ServiceDeployment, old: &[Task], new: &[Task]) -> Result<Course> {
    let unix_ms = |at: &Option<_>| at.as_ref().map(|at| Timestamp::from_message(at).unix_ms());
    let started: Option<Vec<i64>> = new.iter().map(|task| unix_ms(&task.started_at)).collect();
    let stopped: Option<Vec<i64>> = old.iter().map(|task| unix_ms(&task.stopped_at)).collect();
    let (started, stopped) = started.zip(stopped).context("some have not stopped")?;
    Ok(Course {
        first_runs: *started.iter().min().context("none is new")?,
        all_run: *started.iter().max().context("none is new")?,
        old_stopped: *stopped.iter().max().context("none was old")?,
        done: unix_ms(&deployment.finished_at).context("it has not finished")?,
    })
}

// === impl Course ===

impl Course {
    fn since(self, began: i64) -> Self {
        Self {
            first_runs: self.first_runs - began,
            all_run: self.all_run - began,
            old_stopped: self.old_stopped - began,
            done: self.done - began,
        }
    }
}
