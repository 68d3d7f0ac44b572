//! `berth capacity create`: creates a launch template, a group and a capacity provider, and associates the provider
//! with the cluster, in this order.
//!
//! Parts that already exist are skipped. If a request is rejected, the parts that this run created are deleted again.

use std::time::Duration;

use berth_proto::asg::v1 as asg;
use berth_proto::capacity::v1 as pb;
use berth_proto::ecs::v1 as ecs;
use clap::Args;

use super::provider::{self, Association};
use super::settings::{self, DRIVER_TAG, FARGATE_TAG, Settings};
use super::{delete, template};
use crate::context::{Context, Session};
use crate::failure::{Exit, Failure};
use crate::wait::WaitArgs;

/// The maximum length of a group's name. The launch template's name adds a prefix, and is limited to 128 characters.
const NAME_LENGTH: usize = 100;
/// How long a rollback waits to delete the machines that a new group has already started.
const ROLLBACK_TIMEOUT: Duration = Duration::from_secs(60);

/// Create a group with its launch template and capacity provider
#[derive(Debug, Args)]
#[command(after_help = "\
In a cluster without hosts, groups or a default strategy, all tasks use the new group. Elsewhere, select it with
`--capacity-provider NAME`, or add --default and --fargate. If the command is interrupted, run it again.

Examples:
  berth capacity create workers --max 4
  berth capacity create gpu --max 2 --driver rack --shape gpu-large --idle 30m
  berth capacity create web --min 2 --max 20 --zone a,b --target-capacity 80 --default --wait")]
pub(crate) struct Create {
    /// Name of the group and its capacity provider: letters, digits, - and _
    #[arg(value_parser = name)]
    name: String,
    /// Maximum number of machines
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(i32).range(0..))]
    max: i32,
    /// Machine driver [default: the default driver]
    #[arg(long, value_name = "NAME")]
    driver: Option<String>,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    wait: WaitArgs,
}

/// A resource that this run has created, and deletes again on rollback.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CreatedResource {
    Template,
    Group,
    Provider,
}

// === impl Create ===

impl Create {
    pub(super) async fn run(self, context: &Context, session: &Session) -> Result<(), Failure> {
        if self.settings.min.is_some_and(|min| min > self.max) {
            return Err(Failure::usage("--min must not be greater than --max"));
        }
        let mut created = Vec::new();
        if let Err(failure) = self.create(context, session, &mut created).await {
            return Err(self.roll_back(context, session, created, failure).await);
        }
        if self.wait.wait {
            super::until_stable(context, session, &self.name, self.wait.timeout).await?;
        }
        super::show(context, session, &self.name).await
    }

    async fn create(
        &self,
        context: &Context,
        session: &Session,
        created: &mut Vec<CreatedResource>,
    ) -> Result<(), Failure> {
        let name = self.name.as_str();
        // Read the cluster before the capacity group. In the opposite order, a machine of the group that joins between
        // the two reads would be counted as a host outside the group.
        let cluster = provider::cluster(session).await?;
        let known = super::describe(session, name).await?;
        let is_first = self.is_first_capacity(session, &cluster, &known.machines).await?;
        match &known.group {
            Some(group) => self.check_same(group, cluster.cluster_name())?,
            None => self.create_group(session, cluster.cluster_name(), is_first, created).await?,
        }
        let (group, _) = super::existing(session, name).await?;
        if group.provider.is_none() {
            provider::create(session, name, &group.arn, self.settings.target_capacity.unwrap_or(100)).await?;
            created.push(CreatedResource::Provider);
        }
        let provider =
            group.provider.unwrap_or_else(|| pb::Provider { name: name.to_owned(), ..Default::default() });
        if !provider.cluster.is_empty() && created.is_empty() {
            context.output.note(&format!("Group {name} already exists."));
            return Ok(());
        }
        let is_default = self.settings.default.unwrap_or(is_first);
        let association = if is_default { Association::Default } else { Association::Plain };
        provider::associate(session, &provider.name, association).await?;
        let usage = usage(&provider.name, is_default, group.backs_fargate);
        context.output.note(&format!("Created group {name} in cluster {}. {usage}", cluster.cluster_name()));
        Ok(())
    }

    /// Returns whether the cluster has no capacity apart from this group. In that case, making the group the cluster's
    /// default capacity provider moves no task.
    async fn is_first_capacity(
        &self,
        session: &Session,
        cluster: &ecs::Cluster,
        own: &[pb::Machine],
    ) -> Result<bool, Failure> {
        let joined = own.iter().filter(|machine| !machine.container_instance_arn.is_empty()).count();
        let hosts = usize::try_from(cluster.registered_container_instances_count()).unwrap_or(0);
        if hosts > joined || !cluster.default_capacity_provider_strategy.is_empty() {
            return Ok(false);
        }
        let request = pb::ListCapacityGroupsRequest { cluster: session.cluster.clone() };
        Ok(session.client.call(request).await?.groups.iter().all(|group| group.name == self.name))
    }

    fn check_same(&self, group: &pb::Group, cluster: &str) -> Result<(), Failure> {
        let name = &self.name;
        let exists = |how: String| Failure::rejected(format!("group {name} already exists {how}"));
        if group.status == "DELETING" {
            return Err(exists("and is being deleted".to_owned())
                .hint(format!("`berth capacity delete {name}` waits until it is gone")));
        }
        if group.launch_template.as_ref().is_none_or(|own| own.name != template::name(name)) {
            return Err(exists("and was not created by this command".to_owned()).hint("choose another name"));
        }
        if group.cluster != cluster {
            return Err(exists(format!("in cluster {}", group.cluster)).hint("choose another name"));
        }
        let mut differences = self.settings.differences(group);
        differences.extend((self.max.unsigned_abs() != group.max_size).then_some("--max"));
        differences
            .extend(self.driver.as_ref().filter(|driver| **driver != group.driver).map(|_| "--driver"));
        if differences.is_empty() {
            return Ok(());
        }
        Err(exists(format!("with other settings: {}", differences.join(", ")))
            .hint(format!("change it with `berth capacity update {name}`")))
    }

    async fn create_group(
        &self,
        session: &Session,
        cluster: &str,
        is_first: bool,
        created: &mut Vec<CreatedResource>,
    ) -> Result<(), Failure> {
        let driver = settings::driver(session, self.driver.as_deref()).await?;
        if template::put(session, &self.name, cluster, self.settings.image_id(&driver)?).await? {
            created.push(CreatedResource::Template);
        }
        let template = asg::LaunchTemplateSpecification {
            launch_template_id: None,
            launch_template_name: Some(template::name(&self.name)),
            version: Some(template::LATEST.to_owned()),
        };
        let mut tags = self.settings.tags();
        tags.insert(DRIVER_TAG, driver.name);
        tags.entry(FARGATE_TAG).or_insert_with(|| is_first.to_string());
        let mixed_instances_policy = self.settings.mixed_policy(&template);
        let request = asg::CreateAutoScalingGroupRequest {
            auto_scaling_group_name: Some(self.name.clone()),
            launch_template: mixed_instances_policy.is_none().then_some(template),
            mixed_instances_policy,
            min_size: Some(self.settings.min.unwrap_or(0)),
            max_size: Some(self.max),
            availability_zones: self.settings.zones.clone(),
            tags: settings::group_tags(&self.name, tags),
            ..Default::default()
        };
        session.client.call(request).await?;
        created.push(CreatedResource::Group);
        Ok(())
    }

    /// Deletes the resources in `created` if a request was rejected. Returns `failure`, extended with any resources
    /// that could not be deleted.
    async fn roll_back(
        &self,
        context: &Context,
        session: &Session,
        mut created: Vec<CreatedResource>,
        failure: Failure,
    ) -> Failure {
        let name = self.name.as_str();
        // Roll back only after a rejection. After any other failure, the request may have taken effect.
        let is_rejected = failure.exit == Exit::Rejected;
        if is_rejected && created.contains(&CreatedResource::Group) {
            context.output.note("A request was rejected. Deleting what was created.");
        }
        while let Some(part) = created.last().filter(|_| is_rejected) {
            let deleted = match part {
                CreatedResource::Provider => provider::delete(session, name).await,
                CreatedResource::Group => delete::group(context, session, name, ROLLBACK_TIMEOUT).await,
                CreatedResource::Template => template::delete(session, name).await,
            };
            if let Err(second) = deleted {
                context.output.note(&format!("What was created could not be deleted: {second}"));
                break;
            }
            created.pop();
        }
        if created.is_empty() {
            return failure;
        }
        let part = |part: &CreatedResource| match part {
            CreatedResource::Template => format!("launch template {}", template::name(name)),
            CreatedResource::Group => format!("group {name}"),
            CreatedResource::Provider => format!("capacity provider {name}"),
        };
        let left = created.iter().map(part).collect::<Vec<_>>().join(", ");
        failure.hint(format!(
            "created so far: {left}. Run the command again to finish, or `berth capacity delete {name}` to undo it"
        ))
    }
}

/// Returns a message that explains which tasks will run on a new Auto Scaling group.
fn usage(provider: &str, is_default: bool, backs_fargate: bool) -> String {
    match (is_default, backs_fargate) {
        (true, true) => "It grows for all new tasks.".to_owned(),
        (true, false) => {
            "It grows for new tasks, except Fargate tasks such as those of `berth up`.".to_owned()
        }
        (false, true) => {
            format!("It grows for Fargate tasks, and for tasks with `--capacity-provider {provider}`.")
        }
        (false, false) => format!("It grows for tasks with `--capacity-provider {provider}`."),
    }
}

/// Checks that a name is valid for the launch template, the group, the capacity provider and its association. Source:
/// ECS API, `CreateCapacityProvider`.
fn name(text: &str) -> Result<String, String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    if !(1..=NAME_LENGTH).contains(&text.len()) || !text.bytes().all(is_allowed) {
        return Err(format!("use up to {NAME_LENGTH} letters, digits, - and _"));
    }
    if ["aws", "ecs", "fargate"].iter().any(|prefix| text.to_lowercase().starts_with(prefix)) {
        return Err("the name of a capacity provider cannot begin with aws, ecs or fargate".to_owned());
    }
    Ok(text.to_owned())
}
