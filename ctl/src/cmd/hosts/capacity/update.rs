//! `berth capacity update`: changes a group's sizes and settings. The options are validated as far as possible before
//! the first change.

use berth_proto::asg::v1 as asg;
use berth_proto::capacity::v1 as pb;
use berth_proto::ecs::v1 as ecs;
use clap::{ArgGroup, Args};

use super::provider::{self, Association};
use super::settings::{self, Settings};
use super::template;
use crate::context::{Context, Session};
use crate::failure::Failure;
use crate::wait::WaitArgs;

/// Change a group's sizes and settings
#[derive(Debug, Args)]
#[command(
    group(ArgGroup::new("change").required(true).multiple(true).args([
        "max", "desired", "min", "shapes", "image", "zones", "target_capacity", "fargate", "default", "idle", "settle",
        "consolidation", "drain_timeout", "join_timeout", "unhealthy_timeout",
    ])),
    override_usage = "berth capacity update <NAME> <OPTIONS>...",
    after_help = "\
Settings that you omit are unchanged. A new shape or image applies to new machines; `berth capacity refresh`
replaces the existing ones.

Examples:
  berth capacity update workers --min 2 --max 10 --wait
  berth capacity update workers --image debian-13 && berth capacity refresh workers
  berth capacity update workers --default=false"
)]
pub(crate) struct Update {
    /// Group name
    name: String,
    /// Maximum number of machines
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(i32).range(0..))]
    max: Option<i32>,
    /// Number of machines now; managed scaling changes it again as tasks need
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(i32).range(0..))]
    desired: Option<i32>,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    wait: WaitArgs,
}

// === impl Update ===

impl Update {
    pub(super) async fn run(self, context: &Context, session: &Session) -> Result<(), Failure> {
        let (name, settings) = (self.name.as_str(), &self.settings);
        let (group, known) = super::existing(session, name).await?;
        self.check(&group)?;
        let own = group.launch_template.clone().unwrap_or_default();
        let image_id = match settings.image.as_ref().filter(|image| **image != group.image) {
            Some(_) => settings.image_id(&settings::driver(session, Some(&group.driver)).await?)?,
            None => None,
        };
        let replaces = image_id.is_some() || !settings.shapes.is_empty();
        if let Some(request) = self.request(&own) {
            session.client.call(request).await?;
        }
        let tags = settings::group_tags(name, settings.tags());
        if !tags.is_empty() {
            session.client.call(asg::CreateOrUpdateTagsRequest { tags }).await?;
        }
        if let Some(image_id) = image_id {
            template::set_image(session, &own.id, image_id).await?;
        }
        if let Some(provider) = &group.provider {
            self.update_provider(&session.in_cluster(&group.cluster), provider).await?;
        }
        if replaces && !known.machines.is_empty() {
            context.output.note(&format!(
                "Existing machines are unchanged. `berth capacity refresh {name}` replaces them."
            ));
        }
        if self.wait.wait {
            super::until_stable(context, session, name, self.wait.timeout).await?;
        }
        super::show(context, session, name).await
    }

    fn check(&self, group: &pb::Group) -> Result<(), Failure> {
        let (name, settings) = (&self.name, &self.settings);
        if group.provider.is_none() && (settings.target_capacity.is_some() || settings.default.is_some()) {
            return Err(Failure::rejected(format!("group {name} has no capacity provider")));
        }
        match &group.launch_template {
            None if settings.image.is_some() || !settings.shapes.is_empty() => {
                Err(Failure::rejected(format!("group {name} belongs to a managed instances provider"))
                    .hint("change it with `aws ecs update-capacity-provider`"))
            }
            Some(own) if settings.image.is_some() && own.version != template::LATEST => {
                Err(Failure::rejected(format!("group {name} uses version {} of launch template {}", own.version, own.name))
                    .hint("--image needs a group that uses $Latest; add a version with `aws ec2 create-launch-template-version`"))
            }
            None | Some(_) => Ok(()),
        }
    }

    /// Builds the `UpdateAutoScalingGroup` request, or returns `None` if no option affects the group itself.
    fn request(&self, own: &pb::LaunchTemplate) -> Option<asg::UpdateAutoScalingGroupRequest> {
        let template = asg::LaunchTemplateSpecification {
            launch_template_id: Some(own.id.clone()),
            launch_template_name: None,
            version: Some(own.version.clone()),
        };
        let request = asg::UpdateAutoScalingGroupRequest {
            min_size: self.settings.min,
            max_size: self.max,
            desired_capacity: self.desired,
            availability_zones: self.settings.zones.clone(),
            mixed_instances_policy: self.settings.mixed_policy(&template),
            ..Default::default()
        };
        let auto_scaling_group_name = Some(self.name.clone());
        (request != asg::UpdateAutoScalingGroupRequest::default())
            .then_some(asg::UpdateAutoScalingGroupRequest { auto_scaling_group_name, ..request })
    }

    async fn update_provider(&self, session: &Session, known: &pb::Provider) -> Result<(), Failure> {
        if let Some(target) = self.settings.target_capacity {
            let managed_scaling = ecs::ManagedScaling { target_capacity: Some(target), ..Default::default() };
            let update = ecs::AutoScalingGroupProviderUpdate {
                managed_scaling: Some(managed_scaling),
                ..Default::default()
            };
            let request = ecs::UpdateCapacityProviderRequest {
                name: Some(known.name.clone()),
                auto_scaling_group_provider: Some(update),
                ..Default::default()
            };
            session.client.call(request).await?;
        }
        match self.settings.default {
            Some(true) => provider::associate(session, &known.name, Association::Default).await,
            Some(false) if known.is_default => {
                provider::associate(session, &known.name, Association::Plain).await
            }
            Some(false) | None => Ok(()),
        }
    }
}
