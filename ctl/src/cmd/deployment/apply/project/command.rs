//! `berth compose exec`, `run` and `cp`.

use std::io::IsTerminal as _;
use std::os::unix::fs::FileTypeExt as _;

use berth_proto::agent::v1::ExtendedCommand;
use berth_proto::convention::phrase;
use berth_proto::ecs::v1 as ecs;
use clap::{ArgAction, Args};

use super::super::compose::load::Project;
use super::super::one_off::OneOff;
use super::members::{Members, stop_task};
use super::{Files, WaitLimit};
use crate::cmd::debugging::exec::{Settings, Streams, termination_signal};
use crate::cmd::deployment::run::follow::{INTERRUPTED, follow_task};
use crate::context::{Context, Session};
use crate::exec_stream::ContainerArgs;
use crate::failure::{Exit, Failure};
use crate::logs::Prefix;
use crate::names::short;
use crate::progress::Progress;
use crate::wait::POLL;
use crate::{api, service_tasks};

#[derive(Debug, Args)]
pub(super) struct Exec {
    /// Which of the service's tasks, counted from 1
    #[arg(long, default_value_t = 1, value_name = "N")]
    index: usize,
    #[command(flatten)]
    line: CommandLine,
}

#[derive(Debug, Args)]
pub(super) struct Run {
    /// Print the task ID and exit without waiting
    #[arg(short, long)]
    detach: bool,
    /// Do not deploy the services that it depends on
    #[arg(long)]
    no_deps: bool,
    /// Override the entry point
    #[arg(long, value_name = "COMMAND")]
    entrypoint: Option<String>,
    /// Remove the container afterwards, which is the default
    #[arg(long = "rm")]
    _rm: bool,
    /// Build the image, which is the default
    #[arg(long = "build", conflicts_with = "no_build")]
    _build: bool,
    /// Use the `image` of services that also have `build`
    #[arg(long)]
    no_build: bool,
    #[command(flatten)]
    limit: WaitLimit,
    #[command(flatten)]
    line: CommandLine,
}

#[derive(Debug, Args)]
pub(super) struct Cp {
    /// Source: a local path or SERVICE:PATH
    from: String,
    /// Destination: a local path or SERVICE:PATH
    to: String,
    /// Which of the service's tasks, counted from 1
    #[arg(long, value_name = "N")]
    index: Option<usize>,
}

#[derive(Debug, Default, Args)]
struct CommandLine {
    /// Run as this user [default: the container's]
    #[arg(short, long, value_name = "USER[:GROUP]")]
    user: Option<String>,
    /// The working directory [default: the container's]
    #[arg(short, long, value_name = "PATH")]
    workdir: Option<String>,
    /// Environment variable as NAME=VALUE, or NAME to use the value of the shell or the env file, if there is one
    #[arg(short, long = "env", value_name = "NAME=VALUE")]
    environment: Vec<String>,
    /// Allocate no pseudo-terminal [default: only if input and output are terminals]
    #[arg(short = 'T', long, alias = "no-TTY")]
    no_tty: bool,
    /// Accepted for the habit of typing -it
    #[arg(short = 't', long = "tty", hide = true)]
    _tty: bool,
    /// Forward standard input
    #[arg(short, long, action = ArgAction::Set, num_args = 0..=1, require_equals = true, value_name = "BOOL")]
    #[arg(default_value_t = true, default_missing_value = "true")]
    interactive: bool,
    /// The service, followed by the command and its arguments
    #[arg(required = true, trailing_var_arg = true, value_name = "SERVICE COMMAND")]
    words: Vec<String>,
}

// === impl CommandLine ===

impl CommandLine {
    /// Returns the service, as a list of one, and the command.
    fn split(&self) -> (&[String], Vec<String>) {
        let (service, command) = self.words.split_at_checked(1).unwrap_or_default();
        (
            service,
            command.iter().skip(usize::from(command.first().is_some_and(|it| it == "--"))).cloned().collect(),
        )
    }

    fn environment(&self, project: &Project) -> Result<Vec<ecs::KeyValuePair>, Failure> {
        let complete = |text: &String| match text.contains('=') {
            true => Some(text.clone()),
            false => {
                let value = project
                    .variables
                    .get(text)
                    .map(ToOwned::to_owned)
                    .or_else(|| std::env::var(text).ok())?;
                Some(format!("{text}={value}"))
            }
        };
        let pairs = self.environment.iter().filter_map(complete);
        pairs.map(|text| crate::syntax::environment(&text).map_err(Failure::usage)).collect()
    }

    fn streams(&self) -> Streams {
        let is_terminal = std::io::stdin().is_terminal();
        // Attaching needs a permission that deployers lack, and is pointless for /dev/null.
        let is_null =
            !is_terminal && std::fs::metadata("/dev/stdin").is_ok_and(|it| it.file_type().is_char_device());
        let has_input = self.interactive && !is_null;
        Streams {
            tty: has_input && is_terminal && std::io::stdout().is_terminal() && !self.no_tty,
            has_input,
        }
    }
}

// === impl Exec ===

impl Exec {
    pub(super) async fn run(self, context: &Context, files: &Files) -> Result<Exit, Failure> {
        let (keys, arguments) = self.line.split();
        if arguments.is_empty() {
            return Err(Failure::usage("name a command after the service"));
        }
        let members = Members::find(context, files, keys).await?;
        let service = members.require_deployed()?.service_name();
        let task = service_tasks::running(&members.session, service, self.index).await?;
        // Earlier releases deployed services without exec. The controller checks that the caller may bypass that.
        let container = ContainerArgs { container: None, force: !task.enable_execute_command() };
        let (user, workdir) = (self.line.user.clone(), self.line.workdir.clone());
        let command = Settings { user, workdir, environment: self.line.environment(&members.project)? }
            .command(arguments);
        self.line.streams().connect(&members.session, task.task_arn().to_owned(), &container, command).await
    }
}

// === impl Run ===

impl Run {
    /// Runs a service's own command, without input.
    pub(super) fn once(key: String, no_deps: bool, no_build: bool, limit: WaitLimit) -> Self {
        let line = CommandLine { no_tty: true, words: vec![key], ..CommandLine::default() };
        Self { detach: false, no_deps, entrypoint: None, _rm: true, _build: false, no_build, limit, line }
    }

    pub(super) async fn run(self, context: &Context, files: &Files) -> Result<Exit, Failure> {
        let streams =
            if self.detach { Streams { tty: false, has_input: false } } else { self.line.streams() };
        let request = Box::pin(self.prepare(context, files, streams)).await?;
        let session = &context.connect()?.for_waits();
        let with_exec = ecs::RunTaskRequest { enable_execute_command: Some(true), ..request.clone() };
        let mut response = match session.client.call(with_exec).await {
            // A policy may forbid exec, which only the input needs.
            Err(failure) if failure.is("AccessDeniedException") => session.client.call(request).await?,
            result => result?,
        };
        crate::cmd::deployment::task::check_placed(&response.failures)?;
        let task = response.tasks.pop().ok_or_else(|| Failure::rejected("no task was started"))?;
        if self.detach {
            context.output.line(short(task.task_arn()))?;
            return Ok(Exit::Success);
        }
        crate::interrupt::hand_over();
        let terminated = termination_signal()?;
        let exit = tokio::select! {
            // Not cancel-safe, which is fine: neither future is resumed afterwards.
            exit = Box::pin(attend(context, session, &task, streams)) => exit,
            exit = terminated => Ok(exit),
        };
        // Without this, a shell would wait for input for ever after its terminal was closed.
        if exit.is_ok() && !has_exited(session, &task).await? {
            stop_task(session, &task, "run").await?;
        }
        exit
    }

    /// Deploys what the task needs, and returns the request that starts it.
    async fn prepare(
        &self,
        context: &Context,
        files: &Files,
        streams: Streams,
    ) -> Result<ecs::RunTaskRequest, Failure> {
        let (keys, command) = self.line.split();
        let split =
            |line: &str| shlex::split(line).ok_or_else(|| Failure::usage("--entrypoint has an open quote"));
        let entry_point = self.entrypoint.as_deref().map(split).transpose()?;
        let mut project = files.load(keys)?;
        let mut apply = files.apply(keys);
        for warning in &project.warnings {
            context.output.note(warning);
        }
        apply.selection.no_deps = self.no_deps;
        apply.no_build = self.no_build;
        apply.wait.timeout = self.limit.wait_timeout;
        apply.one_off = Some(OneOff {
            key: keys.concat(),
            entry_point,
            user: self.line.user.clone(),
            workdir: self.line.workdir.clone(),
            tty: streams.tty,
            has_input: streams.has_input,
        });
        let former_name = apply.plain_name(Some(&project.model));
        // Viewers can read a task's overrides, so a secret variable takes the way of those in the file.
        let key = keys.concat();
        let (secret, environment): (Vec<_>, Vec<_>) =
            self.line.environment(&project)?.into_iter().partition(|variable| {
                berth_client::deploy::compose::is_secret_variable(&project, &key, variable.name())
            });
        for variable in secret {
            project.model["services"][&key]["environment"][variable.name()] = variable.value().into();
        }
        let request = Box::pin(apply.deploy(context, project, former_name)).await?;
        let mut request = request.expect("the plan always has the selected one-off service");
        for container in request.overrides.iter_mut().flat_map(|it| &mut it.container_overrides) {
            container.command.clone_from(&command);
            container.environment.clone_from(&environment);
        }
        Ok(request)
    }
}

/// Connects the standard streams to a task until it exits. Without a terminal the output comes from the task's log, which
/// also has what was written before the connection.
async fn attend(
    context: &Context,
    session: &Session,
    task: &ecs::Task,
    streams: Streams,
) -> Result<Exit, Failure> {
    let container = task.containers.last().map_or("", ecs::Container::name);
    let mut follow = Box::pin(follow_task(context, session, task, container, None, Prefix::Raw));
    if streams.has_input {
        let attached = tokio::select! {
            // Cancel-safe: it is only borrowed, and is resumed below.
            exit = &mut follow, if !streams.tty => return exit,
            // The other two are not resumed.
            attached = Box::pin(attach(context, session, task, streams)) => attached,
            _ = tokio::signal::ctrl_c(), if streams.tty => return Ok(Exit::Container(INTERRUPTED)),
        };
        match attached {
            Ok(Some(exit)) if streams.tty => return Ok(exit),
            Err(failure)
                if !failure.message.contains(phrase::CONTAINER_EXITED)
                    && !has_exited(session, task).await? =>
            {
                context.output.note(&format!(
                    "The task gets no input; `--interactive=false` closes it instead. {failure}"
                ));
            }
            _ => {}
        }
    }
    follow.await
}

/// Attaches once the task runs, and returns its exit code. Returns `None` if it stops before that.
async fn attach(
    context: &Context,
    session: &Session,
    task: &ecs::Task,
    streams: Streams,
) -> Result<Option<Exit>, Failure> {
    let progress = streams.tty.then(|| Progress::start(&context.output, "starting the task"));
    loop {
        match refresh(session, task).await?.last_status() {
            "PROVISIONING" | "PENDING" | "ACTIVATING" => tokio::time::sleep(POLL).await,
            "RUNNING" => break,
            _ => return Ok(None),
        }
    }
    drop(progress);
    let wanted = ExtendedCommand { attach: true, ..Default::default() };
    streams.connect(session, task.task_arn().to_owned(), &ContainerArgs::default(), wanted).await.map(Some)
}

async fn has_exited(session: &Session, task: &ecs::Task) -> Result<bool, Failure> {
    Ok(refresh(session, task).await?.containers.iter().all(|it| it.exit_code.is_some()))
}

async fn refresh(session: &Session, task: &ecs::Task) -> Result<ecs::Task, Failure> {
    Ok(api::tasks(session, task.task_arn.as_slice()).await?.tasks.pop().unwrap_or_default())
}

// === impl Cp ===

impl Cp {
    pub(super) async fn run(self, context: &Context, files: &Files) -> Result<Exit, Failure> {
        let (mut ends, mut force) = ([self.from, self.to], false);
        for end in &mut ends {
            let Some((key, path)) = end.split_once(':').filter(|(key, _)| !key.contains('/')) else {
                continue;
            };
            let members = Members::find(context, files, &[key.to_owned()]).await?;
            let service = members.require_deployed()?;
            // Compose would copy to all replicas.
            if service.running_count() > 1 && self.index.is_none() {
                return Err(
                    Failure::usage(format!("{key} has several tasks")).hint("choose one with --index")
                );
            }
            let task =
                service_tasks::running(&members.session, service.service_name(), self.index.unwrap_or(1))
                    .await?;
            (*end, force) = (format!("{}:{path}", short(task.task_arn())), !task.enable_execute_command());
        }
        let [from, to] = ends;
        Box::pin(
            crate::cmd::debugging::cp::Cp { from, to, of: ContainerArgs { container: None, force } }
                .run(context),
        )
        .await
    }
}
