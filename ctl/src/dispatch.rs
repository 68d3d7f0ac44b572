//! Runs the command that the arguments name.

use clap::CommandFactory as _;

use crate::args::{Cli, Command};
use crate::cmd;
use crate::context::Context;
use crate::failure::{Exit, Failure, require_linux};

/// Runs one command. Each command's future is boxed, because otherwise this function's future would be as large as the
/// largest of them.
pub(crate) async fn run(command: Command, context: &Context) -> Result<Exit, Failure> {
    match command {
        Command::Install(install) => Box::pin(install.run(context)).await,
        Command::Upgrade(upgrade) => Box::pin(upgrade.run(context)).await,
        Command::Uninstall(uninstall) => Box::pin(uninstall.run(context)).await,
        Command::InstallProbe(probe) => Box::pin(probe.run()).await,
        Command::Init(init) => init.run(context),
        Command::Dev(dev) => {
            require_linux("dev")?;
            Box::pin(dev.run(context)).await
        }
        Command::Up(up) => Box::pin(up.run(context)).await,
        Command::Console(console) => Box::pin(console.run(context)).await,
        Command::Run(run) => Box::pin(run.run(context)).await,
        Command::Apply(apply) => Box::pin(apply.run(context)).await,
        Command::Compose(compose) => Box::pin(compose.run(context)).await,
        Command::History(history) => Box::pin(history.run(context)).await,
        Command::Rollback(rollback) => Box::pin(rollback.run(context)).await,
        Command::Cancel(cancel) => Box::pin(cancel.run(context)).await,
        Command::Restart(restart) => Box::pin(restart.run(context)).await,
        Command::Scale(scale) => Box::pin(scale.run(context)).await,
        Command::Down(down) => Box::pin(down.run(context)).await,
        Command::Import(import) => Box::pin(import.run(context)).await,
        Command::Env(env) => Box::pin(env.run(context)).await,
        Command::Check(check) => check.run(context),
        Command::Status(status) => Box::pin(status.run(context)).await,
        Command::Ps(ps) => Box::pin(ps.run(context)).await,
        Command::Top(top) => Box::pin(top.run(context)).await,
        Command::WhatIf(what_if) => Box::pin(what_if.run(context)).await,
        Command::Reservations(reservations) => Box::pin(reservations.run(context)).await,
        Command::Exec(exec) => Box::pin(exec.run(context)).await,
        Command::Cp(cp) => Box::pin(cp.run(context)).await,
        Command::PortForward(forward) => Box::pin(forward.run(context)).await,
        Command::Logs(logs) => Box::pin(logs.run_in_folder(context)).await,
        Command::Events(events) => Box::pin(events.run(context)).await,
        Command::Audit(audit) => Box::pin(audit.run(context)).await,
        Command::Cluster(cluster) => Box::pin(cluster.run(context)).await,
        Command::TaskDefinition(task_definition) => Box::pin(task_definition.run(context)).await,
        Command::Task(task) => Box::pin(task.run(context)).await,
        Command::Service(service) => Box::pin(service.run(context)).await,
        Command::Instance(instance) => Box::pin(instance.run(context)).await,
        Command::Capacity(capacity) => Box::pin(capacity.run(context)).await,
        Command::Host(host) => Box::pin(host.run(context)).await,
        Command::JoinToken(token) => Box::pin(token.run(context)).await,
        Command::Join(join) => {
            require_linux("join")?;
            Box::pin(join.run(context)).await
        }
        Command::Doctor(doctor) => Box::pin(doctor.run(context)).await,
        Command::Driver(driver) => {
            require_linux("driver")?;
            Box::pin(driver.run(context)).await
        }
        Command::Rotate(rotate) => Box::pin(rotate.run(context)).await,
        Command::Image(image) => Box::pin(image.run(context)).await,
        Command::Volume(volume) => Box::pin(volume.run(context)).await,
        Command::Controller(controller) => Box::pin(controller.run(context)).await,
        Command::Backup(backup) => Box::pin(backup.run(context)).await,
        Command::Key(key) => Box::pin(key.run(context)).await,
        Command::Iam(iam) => Box::pin(iam.run(context)).await,
        Command::Login(command) => Box::pin(command.run(context)).await,
        Command::Logout => Box::pin(cmd::access::login::logout(context)).await,
        Command::Credentials => Box::pin(cmd::access::login::credentials(context)).await,
        Command::Sso(command) => Box::pin(command.run(context)).await,
        Command::Whoami => Box::pin(cmd::access::whoami::run(context)).await,
        Command::Token(token) => token.run(context),
        Command::Parameter(parameter) => Box::pin(parameter.run(context)).await,
        Command::Config(config) => Box::pin(config.run(context)).await,
        Command::Secret(secret) => Box::pin(secret.run(context)).await,
        Command::Domain(domain) => Box::pin(domain.run(context)).await,
        Command::Federation(federation) => Box::pin(federation.run(context)).await,
        Command::Ingress(ingress) => Box::pin(ingress.run(context)).await,
        Command::Disk(disk) => Box::pin(disk.run(context)).await,
        Command::Reboot(reboot) => Box::pin(reboot.run(context)).await,
        Command::Acme(acme) => Box::pin(acme.run(context)).await,
        Command::LoadBalancer(balancer) => Box::pin(balancer.run(context)).await,
        Command::Name(name) => Box::pin(name.run(context)).await,
        Command::Metric(metric) => Box::pin(metric.run(context)).await,
        Command::Alarm(alarm) => Box::pin(alarm.run(context)).await,
        Command::Notify(notify) => Box::pin(notify.run(context)).await,
        Command::Monitor(monitor) => Box::pin(monitor.run(context)).await,
        Command::Finding(finding) => Box::pin(finding.run(context)).await,
        Command::Rule(rule) => Box::pin(rule.run(context)).await,
        Command::Schedule(schedule) => Box::pin(schedule.run(context)).await,
        Command::Stack(stack) => Box::pin(stack.run(context)).await,
        Command::SecurityGroup(group) => Box::pin(group.run(context)).await,
        Command::Reconciler(reconciler) => Box::pin(reconciler.run(context)).await,
        Command::Profile(profile) => profile.run(context),
        Command::Completion(completion) => completion.run(context, Cli::command()),
    }
}
