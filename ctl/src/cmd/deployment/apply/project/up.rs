//! `berth compose up`, `create`, `pull` and `build`.

use std::collections::BTreeSet;

use clap::Args;

use super::super::compose::load::{Project, text};
use super::super::selection::{Selection, check_defined};
use super::super::volume::VolumeArgs;
use super::super::{Apply, build, compose, invalid, pull, show, target};
use super::command::Run;
use super::lifecycle::Stop;
use super::logs::Logs;
use super::members::Members;
use super::{Files, WaitLimit, wait};
use crate::context::Context;
use crate::failure::{Exit, Failure};
use crate::image::Mode;
use crate::wait::{POLL, WaitArgs};

#[derive(Debug, Args)]
pub(super) struct Up {
    #[command(flatten)]
    selection: Selection,
    /// Exit when the tasks have started, instead of following their logs
    #[arg(short, long)]
    detach: bool,
    /// Exit when the services are healthy and their old tasks have stopped; one that outlasts --wait-timeout is only reported
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    limit: WaitLimit,
    /// Build the images, which is the default
    #[arg(long = "build", conflicts_with = "no_build")]
    _build: bool,
    /// Deploy the `image` of services that also have `build`
    #[arg(long)]
    no_build: bool,
    /// Delete services of the project that are no longer in the file
    #[arg(long)]
    remove_orphans: bool,
    /// Show what would change, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Wait, and undo the release's changes if it fails or exceeds --wait-timeout
    #[arg(long)]
    rollback_on_failure: bool,
    /// How long to watch each new version after it has become stable, and roll it back if it fails [default: 1m]
    #[arg(long, value_parser = crate::time::parse_duration, value_name = "TIME")]
    bake_time: Option<std::time::Duration>,
    /// Show no progress of pulls, which is the default
    #[arg(long = "quiet-pull")]
    _quiet_pull: bool,
    /// Run this service once, then stop the others, and exit with its code
    #[arg(long, conflicts_with_all = ["detach", "dry_run"], value_name = "SERVICE")]
    exit_code_from: Option<String>,
    /// Replace the tasks, stop all services when one of them exits, and exit with its code
    #[arg(long, conflicts_with_all = ["detach", "dry_run"])]
    abort_on_container_exit: bool,
    #[command(flatten)]
    volumes: VolumeArgs,
}

#[derive(Debug, Args)]
pub(super) struct Create {
    /// The services, and those that they depend on [default: all]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Build the images, which is the default
    #[arg(long = "build", conflicts_with = "no_build")]
    _build: bool,
    /// Deploy the `image` of services that also have `build`
    #[arg(long)]
    no_build: bool,
}

#[derive(Debug, Args)]
pub(super) struct Build {
    /// The services [default: all]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Use no cached layers
    #[arg(long)]
    no_cache: bool,
    /// Pull newer base images
    #[arg(long)]
    pull: bool,
}

#[derive(Debug, Args)]
pub(super) struct Pull {
    /// The services [default: all]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Continue after an image that cannot be pulled
    #[arg(long)]
    ignore_pull_failures: bool,
    /// Leave out the images that the project builds, which is the default
    #[arg(long = "ignore-buildable")]
    _ignore_buildable: bool,
}

// === impl Up ===

impl Up {
    pub(super) async fn run(mut self, context: &Context, files: &Files) -> Result<Exit, Failure> {
        let Some(key) = self.exit_code_from.take() else {
            let project = files.load(&self.selection.services)?;
            if self.abort_on_container_exit {
                return Box::pin(self.until_first_exit(context, files, project)).await;
            }
            return self.deploy(context, files, project).await.map(|()| Exit::Success);
        };
        let project = files.load(&[&self.selection.services[..], std::slice::from_ref(&key)].concat())?;
        check_defined(&project, &key)?;
        let others = self.services_beside(&project, &key)?;
        let (once, stop) = (
            Run::once(key, self.selection.no_deps, self.no_build, self.limit),
            Stop::of(others.clone(), self.limit),
        );
        if !others.is_empty() {
            (self.selection.services, self.detach) = (others, true);
            self.deploy(context, files, project).await?;
        }
        let exit = Box::pin(once.run(context, files)).await;
        if !stop.services.is_empty()
            && let Err(failure) = Box::pin(stop.run(context, files)).await
        {
            context.output.note(&format!("The other services were not all stopped: {failure}"));
        }
        exit
    }

    async fn until_first_exit(
        mut self,
        context: &Context,
        files: &Files,
        project: Project,
    ) -> Result<Exit, Failure> {
        let (keys, limit) =
            (with_dependencies(&project, &self.selection.services, self.selection.no_deps), self.limit);
        let before = Members::of(context, project.clone(), &keys).await?;
        let known =
            wait::ended(&before, &BTreeSet::new()).await?.into_iter().filter_map(|it| it.task_arn).collect();
        // Otherwise a job that has completed in an earlier run would not run again.
        (self.selection.force_recreate, self.detach) = (true, true);
        // A job that fails also fails the deployment, and its exit code says more.
        let mut failure = match self.deploy(context, files, project.clone()).await {
            Err(failure) if failure.exit != Exit::WaitFailed => return Err(failure),
            result => result.err(),
        };
        let members = Members::of(context, project, &keys).await?;
        let task = loop {
            match (wait::ended(&members, &known).await?.into_iter().next(), failure.take()) {
                (Some(task), _) => break task,
                (None, Some(failure)) => return Err(failure),
                (None, None) => tokio::time::sleep(POLL).await,
            }
        };
        if let Err(failure) = Box::pin(Logs::default().show_task(context, &task)).await {
            context.output.note(&format!("The output is not available: {failure}"));
        }
        Box::pin(Stop::of(keys, limit).run(context, files)).await?;
        wait::report(context, &task)
    }

    /// Returns the selected services and all their dependencies, without `key`.
    fn services_beside(&self, project: &Project, key: &str) -> Result<Vec<String>, Failure> {
        let mut named = self.selection.services.clone();
        if !named.is_empty() {
            named.push(key.to_owned());
        }
        let mut found = with_dependencies(project, &named, self.selection.no_deps);
        if let Some(name) =
            found.iter().find(|name| project.model["services"][name]["depends_on"].get(key).is_some())
        {
            return Err(Failure::usage(format!(
                "--exit-code-from runs {key} last, but {name} depends on it"
            )));
        }
        found.retain(|name| name != key);
        Ok(found)
    }

    async fn deploy(self, context: &Context, files: &Files, project: Project) -> Result<(), Failure> {
        for warning in &project.warnings {
            context.output.note(warning);
        }
        let apply = Apply {
            selection: Selection { is_awaited: true, ..self.selection },
            prune: self.remove_orphans,
            no_build: self.no_build,
            dry_run: self.dry_run,
            rollback_on_failure: self.rollback_on_failure,
            bake_time: self.bake_time,
            volumes: self.volumes,
            wait: WaitArgs { wait: self.wait, timeout: self.limit.wait_timeout },
            ..files.apply(&[])
        };
        Box::pin(apply.deploy(context, project.clone(), apply.plain_name(Some(&project.model)))).await?;
        if self.detach || self.wait || self.dry_run || self.rollback_on_failure {
            return Ok(());
        }
        context.output.note("Following the logs. Ctrl-C leaves the services running.");
        let members = Members::of(context, project, &apply.selection.services).await?;
        Logs::following().show(context, &members).await
    }
}

/// Returns the `named` services, or all if none is named, with those that they depend on.
fn with_dependencies(project: &Project, named: &[String], no_deps: bool) -> Vec<String> {
    let (services, mut found) = (&project.model["services"], BTreeSet::new());
    let all = compose::entries(services).map(|(name, _)| name).filter(|_| named.is_empty());
    let mut left: Vec<&str> = named.iter().map(String::as_str).chain(all).collect();
    while let Some(name) = left.pop() {
        if found.insert(name) && !no_deps {
            let needs = compose::entries(&services[name]["depends_on"]).map(|(name, _)| name);
            left.extend(needs.filter(|name| services.get(name).is_some()));
        }
    }
    found.into_iter().map(str::to_owned).collect()
}

// === impl Create ===

impl Create {
    /// Creates only the services that do not exist. Docker Compose would also stop and recreate one that has changed,
    /// which is an outage.
    pub(super) async fn run(self, context: &Context, files: &Files) -> Result<(), Failure> {
        let project = files.load(&self.services)?;
        let mut services = with_dependencies(&project, &self.services, false);
        let members = Members::of(context, project.clone(), &services).await?;
        services.retain(|key| members.services.iter().all(|it| members.key(it.service_name()) != key));
        if services.is_empty() {
            context.output.note("The services exist. `up` applies changes to them.");
            return Ok(());
        }
        let selection = Selection { services, no_deps: true, is_stopped: true, ..Selection::default() };
        let apply = Apply { selection, no_build: self.no_build, ..files.apply(&[]) };
        let former_name = apply.plain_name(Some(&project.model));
        Box::pin(apply.deploy(context, project, former_name)).await.map(drop)
    }
}

// === impl Pull ===

impl Pull {
    pub(super) async fn run(self, context: &Context, files: &Files) -> Result<(), Failure> {
        let members = Members::of(context, files.load(&self.services)?, &self.services).await?;
        let (session, project) = (&members.session, &members.project);
        files.check_repository(session, project, &members.prefix).await?;
        let mut keys = pull::pulled_services(project);
        keys.retain(|key| self.services.is_empty() || self.services.contains(key));
        keys.retain(|key| {
            let policy = text(&project.model["services"][key]["pull_policy"]);
            let is_cached = ["missing", "never"].contains(&policy);
            if is_cached {
                context
                    .output
                    .note(&format!("Skipped {key}: with `pull_policy: {policy}`, hosts keep their image."));
            }
            !is_cached
        });
        for (image, users) in pull::by_image(session, project, &members.prefix, &keys).await? {
            match users.outdated(context, session, image).await {
                Ok(outdated) => {
                    for service in outdated {
                        pull::mark(session, &service).await?;
                        let key = members.key(service.service_name());
                        context
                            .output
                            .note(&format!("{key} has a newer image, which the next `up` deploys."));
                    }
                }
                Err(failure) if self.ignore_pull_failures => {
                    context.output.note(&format!("{image}: {failure}"))
                }
                Err(failure) => {
                    return Err(Failure::rejected(format!("{image}: {failure}"))
                        .hint("`berth compose up -d --force-recreate` makes the hosts pull instead"));
                }
            }
        }
        Ok(())
    }
}

// === impl Build ===

impl Build {
    pub(super) async fn run(self, context: &Context, files: &Files) -> Result<(), Failure> {
        let mut project = files.load(&self.services)?;
        let selection = Selection { services: self.services, no_deps: true, ..Selection::default() };
        selection.prepare(&mut project)?;
        let services = project.model["services"].as_object_mut().into_iter().flatten();
        for settings in services.filter_map(|(_, service)| service.get_mut("build")) {
            for (key, _) in
                [("no_cache", self.no_cache), ("pull", self.pull)].into_iter().filter(|(_, is_set)| *is_set)
            {
                settings[key] = true.into();
            }
        }
        let session = context.connect()?;
        let mut target =
            target::read(&session, &project, &files.apply(&[]).plain_name(Some(&project.model))).await?;
        files.check_repository(&session, &project, &target.prefix).await?;
        target.may_build = true;
        let mut wanted = compose::read(&project, &target).map_err(|errors| invalid(&errors))?;
        selection.narrow(&mut wanted);
        build::check(&wanted)?;
        show(context, &Box::pin(build::run(context, &session, &mut wanted, Mode::Push)).await?, &[], &[])
    }
}
