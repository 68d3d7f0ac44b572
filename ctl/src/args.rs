//! The CLI's command tree and global options.

use clap::{Arg, Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use crate::cmd;
use crate::failure::EXIT_CODES;
use crate::output::{ColorChoice, Format};
use crate::profile::Overrides;

#[cfg(test)]
mod cures;
mod daily;
mod groups;
mod paragraphs;

const EXAMPLES: &str = "\
Start here:
  berth dev                                      start a local cluster
  berth run --image alpine -- echo hello         run a one-off task
  berth up web .                                 build and deploy a web service
  berth up web --image shop/web --port 5000      deploy an existing image
  berth task-definition register -f web.json     register an ECS task definition
  berth service create web -t web -n 3 --wait    create a service with three tasks
  berth apply -f compose.yaml                    deploy a Compose file
  berth ps                                       list tasks
  berth top                                      show resource usage
  berth logs -f web                              follow logs
  berth events -f                                follow events

`berth COMMAND --help` has more examples.";

/// The parsed command line.
#[derive(Debug, Parser)]
#[command(
    name = "berth",
    version = berth_process::version::long(),
    about = "Amazon ECS on your own hosts",
    long_about = "Berth runs containers on your own hosts, the way Amazon ECS does: clusters, task definitions, tasks \
                  and services, placed over availability zones and kept running.",
    after_help = EXAMPLES,
    after_long_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"),
    disable_help_subcommand = true,
    max_term_width = groups::HELP_WIDTH
)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The global options that only the top-level `berth --help` shows. In a subcommand's help they would crowd out its own
/// options.
const TOP_LEVEL_ONLY: [&str; 5] = ["profile", "region", "endpoints", "quiet", "color"];

/// Parses the command line, and also returns the name of the command, such as `berth compose up`. A usage error exits the
/// process with code 2.
pub(crate) fn parse() -> (Cli, String) {
    if std::env::args_os().len() == 1 {
        daily::exit_with_help();
    }
    let matches = command().get_matches();
    let names = std::iter::successors(Some(("berth", &matches)), |(_, below)| below.subcommand());
    let name = names.map(|(name, _)| name).collect::<Vec<_>>().join(" ");
    (Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()), name)
}

/// Builds the command tree, with some global options hidden from the help of subcommands.
fn command() -> clap::Command {
    let root = groups::with_grouped_help(Cli::command());
    let is_hidden = |argument: &&Arg| TOP_LEVEL_ONLY.contains(&argument.get_id().as_str());
    let hidden: Vec<Arg> =
        root.get_arguments().filter(is_hidden).map(|argument| argument.clone().hide(true)).collect();
    root.mut_subcommands(|below| paragraphs::rejoin(with_hidden(below, &hidden)))
}

/// Adds the `hidden` options to a command and all its subcommands. clap propagates a global option only to commands
/// that lack it, so the hidden copy takes precedence.
fn with_hidden(command: clap::Command, hidden: &[Arg]) -> clap::Command {
    let has = |one: &Arg| command.get_arguments().any(|argument| argument.get_id() == one.get_id());
    let lacking: Vec<Arg> = hidden.iter().filter(|one| !has(one)).cloned().collect();
    command.args(lacking).mut_subcommands(|below| with_hidden(below, hidden))
}

/// The global options, which every command accepts.
#[derive(Debug, Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct Global {
    /// Output format
    #[arg(
        short,
        long,
        global = true,
        value_enum,
        default_value = "table",
        env = "BERTH_OUTPUT",
        value_name = "FORMAT"
    )]
    #[arg(hide_env = true)]
    pub(crate) output: Format,

    /// ECS cluster [default: from the profile, or `default`]
    #[arg(short = 'C', long, global = true, env = "BERTH_CLUSTER", value_name = "NAME")]
    pub(crate) cluster: Option<String>,

    /// Region [default: from the profile, or the home region]
    #[arg(long, global = true, env = "BERTH_REGION", value_name = "REGION")]
    pub(crate) region: Option<String>,

    /// The profile to use: controllers, access key and cluster; see `berth profile`
    #[arg(long, global = true, env = "BERTH_PROFILE", value_name = "NAME")]
    pub(crate) profile: Option<String>,

    /// Controllers as HOST:PORT, instead of the profile's
    #[arg(long, global = true, env = "BERTH_ENDPOINTS", value_delimiter = ',', value_name = "HOST:PORT,...")]
    pub(crate) endpoints: Vec<String>,

    /// Suppress progress messages
    #[arg(short, long, global = true)]
    pub(crate) quiet: bool,

    /// When to use colours
    #[arg(long, global = true, value_enum, default_value = "auto", value_name = "WHEN")]
    pub(crate) color: ColorChoice,
}

/// The top-level subcommands of `berth`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Install Berth on hosts over SSH, or add hosts
    Install(cmd::setup::install::Install),
    /// Upgrade the hosts over SSH, one at a time
    Upgrade(cmd::setup::upgrade::Upgrade),
    /// Remove Berth from hosts over SSH
    Uninstall(cmd::setup::uninstall::Uninstall),
    /// Exchange data with other tasks, for the check of `berth install`
    #[command(hide = true)]
    InstallProbe(cmd::setup::install::probe::Probe),
    /// Create a cluster's identity files and a CLI profile
    Init(cmd::setup::init::Init),
    /// Run a development cluster on this machine
    Dev(cmd::setup::dev::Dev),
    /// Open the web console and log in
    Console(cmd::setup::console::Console),
    /// Run a task, print its output and exit with its exit code
    Run(cmd::deployment::run::Run),
    /// Deploy a web service from a Dockerfile or an image, and print its URL
    Up(Box<cmd::deployment::up::Up>),
    /// Change a service's variables, secrets, volumes and release command
    #[command(subcommand)]
    Config(cmd::deployment::config::Config),
    /// Apply a Compose file, a Copilot workspace or a manifest
    Apply(cmd::deployment::apply::Apply),
    /// Run Docker Compose's commands on a project: up, down, ps, logs, exec and more
    Compose(cmd::deployment::apply::project::Compose),
    /// List the releases of a project, or the deployments of a service
    History(cmd::project::verbs::History),
    /// Return a project or a service to an earlier version
    Rollback(cmd::project::verbs::Rollback),
    /// End the release in progress
    Cancel(cmd::project::verbs::Cancel),
    /// Replace the tasks of projects or services
    Restart(cmd::project::verbs::Restart),
    /// Change how many tasks services run
    Scale(cmd::project::verbs::Scale),
    /// Delete projects or services; volumes stay
    Down(cmd::project::verbs::Down),
    /// Print the environment for Terraform, the CDK and other AWS tools
    Env(cmd::setup::env::Env),
    /// List which resources of a Terraform plan are supported
    Check(cmd::setup::check::Check),
    /// Read a running ECS cluster into files for `berth apply`
    Import(cmd::setup::import::Import),
    /// Show the health of controllers, hosts, services, disks and certificates
    Status(cmd::monitoring::status::Status),
    /// List tasks and their hosts
    Ps(cmd::debugging::ps::Ps),
    /// Show live CPU and memory usage
    Top(cmd::debugging::top::Top),
    /// Show what would stay down without a host or a zone
    WhatIf(cmd::monitoring::what_if::WhatIf),
    /// Compare each service's reservations with its measured peak
    Reservations(cmd::monitoring::reservations::Reservations),
    /// Show container logs
    #[command(alias = "log")]
    Logs(cmd::debugging::logs::Logs),
    /// Run a command in a container of a task
    Exec(cmd::debugging::exec::Exec),
    /// Copy files to or from a container
    Cp(cmd::debugging::cp::Cp),
    /// Forward local ports to a task
    PortForward(cmd::debugging::port_forward::PortForward),
    /// Show cluster events
    #[command(alias = "event")]
    Events(cmd::monitoring::events::Events),
    /// Show the audit trail
    Audit(cmd::access::audit::Audit),
    /// Manage clusters
    #[command(subcommand, alias = "clusters")]
    Cluster(cmd::administration::cluster::Cluster),
    /// Manage task definitions
    #[command(subcommand, visible_alias = "td", alias = "task-definitions")]
    TaskDefinition(cmd::deployment::task_definition::TaskDefinition),
    /// Manage tasks
    #[command(subcommand, alias = "tasks")]
    Task(cmd::deployment::task::Task),
    /// Manage services and deployments
    #[command(subcommand, visible_alias = "svc", alias = "services")]
    Service(cmd::deployment::service::Service),
    /// Show event rules and their deliveries
    #[command(subcommand, alias = "rules")]
    Rule(cmd::monitoring::rule::Rule),
    /// Manage scheduled tasks
    #[command(subcommand, alias = "schedules")]
    Schedule(cmd::deployment::schedule::Schedule),
    /// Inspect CloudFormation stacks
    #[command(subcommand, alias = "stacks")]
    Stack(cmd::deployment::stack::Stack),
    /// Serve services over HTTPS at your own names
    #[command(subcommand, alias = "domains")]
    Domain(cmd::networking::domain::Domain),
    /// Get trusted certificates from Let's Encrypt or another ACME server
    #[command(subcommand)]
    Acme(cmd::networking::acme::Acme),
    /// Keep a floating IP, DNS or an outside load balancer pointed at healthy hosts
    #[command(subcommand)]
    Ingress(cmd::networking::ingress::Ingress),
    /// Reboot hosts one at a time, now or in a weekly window
    Reboot(cmd::hosts::reboot::Reboot),
    /// Show what uses the disks of hosts and controllers, and free space
    Disk(cmd::hosts::disk::Disk),
    /// Let tasks use AWS without access keys
    #[command(subcommand)]
    Federation(cmd::access::federation::Federation),
    /// Manage load balancers
    #[command(subcommand, visible_alias = "lb", alias = "load-balancers")]
    LoadBalancer(cmd::networking::load_balancer::LoadBalancer),
    /// Inspect service discovery names
    #[command(subcommand, alias = "names")]
    Name(cmd::networking::name::Name),
    /// List and chart metrics
    #[command(subcommand, alias = "metrics")]
    Metric(cmd::monitoring::metric::Metric),
    /// Manage alarms
    #[command(subcommand, alias = "alarms")]
    Alarm(cmd::monitoring::alarm::Alarm),
    /// Send what is wrong to a chat, and a heartbeat to a monitor
    #[command(subcommand)]
    Notify(cmd::monitoring::notify::Notify),
    /// Detect suspicious behaviour in containers
    #[command(subcommand)]
    Monitor(cmd::monitoring::monitor::Monitor),
    /// Show and archive the findings of `berth monitor`
    #[command(subcommand, alias = "findings")]
    Finding(cmd::monitoring::finding::Finding),
    /// Manage container instances (hosts)
    #[command(subcommand, alias = "instances", alias = "container-instance")]
    Instance(cmd::hosts::instance::Instance),
    /// Manage groups of machines that grow and shrink with their tasks
    #[command(subcommand)]
    Capacity(cmd::hosts::capacity::Capacity),
    /// Manage the credentials of hosts
    #[command(subcommand, alias = "hosts")]
    Host(cmd::hosts::host::Host),
    /// Manage the tokens with which hosts join
    #[command(subcommand, alias = "join-tokens")]
    JoinToken(cmd::hosts::join_token::JoinToken),
    /// Add this host to a cluster
    Join(cmd::hosts::join::Join),
    /// Check the hosts, and name the cure for each fault
    Doctor(cmd::debugging::doctor::Doctor),
    /// Test machine drivers
    #[command(subcommand, alias = "drivers")]
    Driver(cmd::hosts::driver::Driver),
    /// Rotate the CA and the keys in controller.json
    #[command(subcommand)]
    Rotate(cmd::administration::rotate::Rotate),
    /// Manage images in the cluster's registry
    #[command(subcommand, alias = "images")]
    Image(cmd::storage::image::Image),
    /// Manage persistent volumes
    #[command(subcommand, alias = "volumes")]
    Volume(cmd::storage::volume::Volume),
    /// Manage controllers
    #[command(subcommand, alias = "controllers")]
    Controller(cmd::administration::controller::Controller),
    /// Schedule, list and restore backups of the cluster state and of volumes
    #[command(subcommand, alias = "backups")]
    Backup(cmd::administration::backup::Backup),
    /// Manage SSM parameters
    #[command(subcommand, alias = "parameters")]
    Parameter(cmd::storage::parameter::Parameter),
    /// Manage secrets
    #[command(subcommand, alias = "secrets")]
    Secret(cmd::storage::secret::Secret),
    /// Manage security groups
    #[command(subcommand, visible_alias = "sg", alias = "security-groups")]
    SecurityGroup(cmd::networking::security_group::SecurityGroup),
    /// Manage access keys
    #[command(subcommand, alias = "keys")]
    Key(cmd::access::key::Key),
    /// Test and manage permissions
    #[command(subcommand)]
    Iam(cmd::access::iam::Iam),
    /// Log in with your identity provider
    Login(cmd::access::login::Login),
    /// End your login session
    Logout,
    /// Print your credentials for the credential_process of AWS tools
    Credentials,
    /// Manage single sign-on
    #[command(subcommand)]
    Sso(cmd::access::sso::Sso),
    /// Show your identity, role and policies
    Whoami,
    /// Print a bearer token for the gRPC API
    Token(cmd::access::token::Token),
    /// Inspect the controller's reconcilers
    #[command(subcommand, alias = "reconcilers")]
    Reconciler(cmd::administration::reconciler::Reconciler),
    /// Manage CLI connection profiles
    #[command(subcommand, alias = "profiles")]
    Profile(cmd::setup::profile::Profile),
    /// Print a completion script for a shell
    Completion(cmd::setup::completion::Completion),
}

// === impl Global ===

impl Global {
    /// Returns the connection settings from flags and environment variables, which override the profile.
    pub(crate) fn overrides(&self) -> Overrides {
        Overrides {
            profile: self.profile.clone(),
            endpoints: self.endpoints.iter().filter(|endpoint| !endpoint.is_empty()).cloned().collect(),
            cluster: self.cluster.clone(),
            region: self.region.clone(),
            ..Overrides::from_environment()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_tree_is_valid() {
        command().debug_assert();
    }

    #[test]
    fn common_command_lines_parse() {
        let lines = [
            "berth dev --controllers 3 --agents 3 --zones a,b,c --detach",
            "berth dev down",
            "berth env --shell fish --url https://a",
            "berth check plan.json -o json",
            "berth apply --env test --prune",
            "berth compose -f a.yaml -p shop up -d --build --scale web=2 web",
            "berth compose logs -f -n all --no-color web",
            "berth compose exec -it -u postgres db psql -c select -o out",
            "berth compose run --rm -T --entrypoint sh web -c true",
            "berth up web --min 2 --max 4",
            "berth up web . -f docker/Dockerfile --build-arg A=b --platform linux/arm64 -- serve",
            "berth up web -- serve",
            "berth image push web:1 shop/web:1",
            "berth image ls",
            "berth image rm web:1 web:2 --force",
            "berth up web --least 2 --most 4",
            "berth init --dir /tmp/x --endpoint a:1,b:2",
            "berth cluster ls",
            "berth cluster get prod -o json",
            "berth td register -f -",
            "berth td list web --status inactive",
            "berth task-definition rm web:1",
            "berth task run web --count 2 --env A=b --tag team=x",
            "berth task start web --instance abcd1234",
            "berth task ls --all",
            "berth svc create web --task-definition web:1 --desired-count 3 --placement-strategy spread=zone --wait",
            "berth svc update web --force --minimum-healthy-percent 50",
            "berth svc scale web 5 --wait --timeout 2m",
            "berth svc rm web --force",
            "berth service wait web api --timeout 60s",
            "berth service events web -f",
            "berth instance drain abcd1234 --wait",
            "berth instance attribute put abcd1234 rack=r1",
            "berth run --image alpine -e A=b -- sh -c 'exit 3'",
            "berth run web --detach",
            "berth ps -C prod --service web -o wide",
            "berth logs -f service/web --tail 10 --since 5m -c app",
            "berth events -f --since 1h",
            "berth top web --once",
            "berth metrics ls AWS/ECS",
            "berth metric show CPUUtilization --service web --since 3h --stat Maximum",
            "berth metrics show Orders --namespace shop -d Path=/cart",
            "berth alarm create busy --metric CPUUtilization --service web --above 80 --periods 3",
            "berth alarms ls --state ALARM",
            "berth alarm mute busy --for 2h",
            "berth alarm rm busy",
            "berth stack events shop --follow",
            "berth rule describe failed-jobs --bus shop",
            "berth schedule create cleanup -t web --every 15m --run-timeout 10m -- ./cleanup",
            "berth notify add https://chat.example.com/hooks/abc",
            "berth key create --description pipeline",
            "berth exec -it 3f2a91c0b7e4 -- sh -c 'exit 3'",
            "berth exec -i 3f2a91c0b7e4 -c app -- cat",
            "berth cp a.txt 3f2a91c0b7e4:/srv --force",
            "berth cp 3f2a91c0b7e4:/srv - -c app",
            "berth port-forward 3f2a91c0b7e4 8080:80 :90 --address 0.0.0.0",
            "berth key ls",
            "berth parameter put /prod/db/url db:1 --type String",
            "berth parameter put /prod/db/password --file -",
            "berth parameter ls /prod",
            "berth secret create db --file db.json --description app",
            "berth secret put db new",
            "berth secret get db --stage AWSPREVIOUS",
            "berth secret rm db --force",
            "berth task run web --subnet a --security-group sg-1",
            "berth svc create web -t web --security-group db",
            "berth security-group create web --description front",
            "berth sg authorize db --ingress --protocol tcp --port 5432 --from web",
            "berth sg revoke web --egress --to 10.0.0.0/8",
            "berth sg ls",
            "berth svc create web -t web --port 8080 --expose 80 --health-path /healthz",
            "berth lb ls",
            "berth lb get web",
            "berth load-balancer delete web",
            "berth capacity create --fargate pool --max 4 --shape a,b --idle 5m --consolidation off --default=false",
            "berth capacity update pool --desired 2 --wait",
            "berth capacity refresh pool --cancel",
            "berth svc update web --capacity-provider pool:3:1 --capacity-provider FARGATE",
            "berth controller ls",
            "berth reconciler list -o yaml",
            "berth profile set prod --endpoint a:1 --default-region eu-west-1 --use",
            "berth ps --region eu-west-1",
            "berth init --region eu-west-1 --endpoint a:1",
            "berth completion fish",
        ];
        for line in lines {
            let matches = command().try_get_matches_from(line.split(' '));
            assert!(matches.is_ok_and(|matches| Cli::from_arg_matches(&matches).is_ok()), "{line}");
        }
    }

    #[test]
    fn invalid_usage_exits_with_code_2() {
        let lines = [
            "berth",
            "berth up web . --image web",
            "berth up web --target release",
            "berth image push --archive web.tar",
            "berth image delete Web",
            "berth service scale web",
            "berth service wait",
            "berth svc scale web many",
            "berth svc update web",
            "berth task run",
            "berth run",
            "berth run web --image alpine",
            "berth ps -o xml",
            "berth completion tcsh",
            "berth exec 3f2a91c0b7e4",
            "berth cp 3f2a91c0b7e4:/srv",
            "berth port-forward 3f2a91c0b7e4 80:",
            "berth capacity create pool",
            "berth capacity create ecs-pool --max 1",
            "berth capacity update pool",
            "berth capacity update pool --idle 1500ms",
            "berth run web --capacity-provider pool:many",
            "berth run web --capacity-provider pool --launch-type EC2",
            "berth secret put db",
            "berth service create web -t web --expose 80",
            "berth security-group authorize web --ingress --port many",
            "berth parameter put /x value --file y",
        ];
        for line in lines {
            let error = command().try_get_matches_from(line.split(' ')).expect_err(line);
            assert_eq!(error.exit_code(), 2, "{line}");
        }
    }
}
