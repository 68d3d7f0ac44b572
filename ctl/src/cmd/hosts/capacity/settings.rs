//! The options that `berth capacity create` and `update` share, and their translation to API settings for a machine
//! driver.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::asg::v1 as asg;
use berth_proto::capacity::v1 as pb;
use clap::Args;

use crate::context::Session;
use crate::failure::Failure;
use crate::time::parse_duration;

pub(super) const NO_DRIVER: &str =
    "No machine driver is configured. Start the controllers with --drivers FILE.";
pub(super) const DRIVER_TAG: &str = "berth:driver";
pub(super) const FARGATE_TAG: &str = "berth:fargate";

/// Settings of a group.
#[derive(Debug, Default, Args)]
pub(super) struct Settings {
    /// Minimum number of machines [default for a new group: 0]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(i32).range(0..))]
    pub(super) min: Option<i32>,
    /// Shapes or EC2 instance types that machines may have [default for a new group: all of the driver's shapes]
    #[arg(long = "shape", value_delimiter = ',', value_name = "SHAPE,...")]
    pub(super) shapes: Vec<String>,
    /// One of the driver's images [default for a new group: its first]
    #[arg(long)]
    pub(super) image: Option<String>,
    /// Availability zones [default for a new group: those of the driver's shapes, or else of the existing hosts]
    #[arg(long = "zone", value_delimiter = ',', value_name = "ZONE,...")]
    pub(super) zones: Vec<String>,
    /// Share of the machines that should be in use; less than 100 keeps spare machines [default for a new group: 100]
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(i32).range(1..=100))]
    pub(super) target_capacity: Option<i32>,
    /// Grow for Fargate tasks, such as those of `berth up` [default for a new group: true in a cluster without capacity]
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    pub(super) fargate: Option<bool>,
    /// Be the cluster's default capacity provider strategy [default for a new group: true in a cluster without capacity]
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    pub(super) default: Option<bool>,
    /// Remove a machine that has been empty this long [default for a new group: 5m]
    #[arg(long, value_parser = seconds, value_name = "TIME")]
    idle: Option<String>,
    /// Do not scale in a machine that is younger than this [default for a new group: 10m]
    #[arg(long, value_parser = seconds, value_name = "TIME")]
    settle: Option<String>,
    /// Empty a machine whose tasks have fit on the others this long, or `off` [default for a new group: 1m]
    #[arg(long, value_parser = seconds_or_off, value_name = "TIME")]
    consolidation: Option<String>,
    /// Stop the tasks that are left on a draining machine after this time [default for a new group: 15m]
    #[arg(long, value_parser = seconds, value_name = "TIME")]
    drain_timeout: Option<String>,
    /// Replace a machine that has not joined after this time [default for a new group: 10m]
    #[arg(long, value_parser = seconds, value_name = "TIME")]
    join_timeout: Option<String>,
    /// Replace a machine whose host has been lost this long [default for a new group: 5m]
    #[arg(long, value_parser = seconds, value_name = "TIME")]
    unhealthy_timeout: Option<String>,
}

/// Returns the named machine driver, or the default driver if `name` is `None`.
pub(super) async fn driver(session: &Session, name: Option<&str>) -> Result<pb::Driver, Failure> {
    let drivers = session.client.call(pb::DescribeMachineDriversRequest {}).await?.drivers;
    let names = drivers.iter().map(|driver| driver.name.as_str()).collect::<Vec<_>>().join(", ");
    let is_only = drivers.len() == 1;
    let is_meant =
        |driver: &pb::Driver| name.map_or(driver.is_default || is_only, |name| driver.name == name);
    drivers.into_iter().find(is_meant).ok_or_else(|| match name {
        _ if names.is_empty() => Failure::rejected(NO_DRIVER).hint("see docs/operate/capacity.md"),
        Some(name) => {
            Failure::rejected(format!("there is no machine driver {name}; the drivers are: {names}"))
        }
        None => Failure::rejected(format!("no driver is the default; add `--driver` with one of: {names}")),
    })
}

/// Converts a group's `berth:` tags to the Auto Scaling API's format.
pub(super) fn group_tags(group: &str, tags: BTreeMap<&str, String>) -> Vec<asg::Tag> {
    let tag = |(key, value): (&str, String)| asg::Tag {
        resource_id: Some(group.to_owned()),
        resource_type: Some("auto-scaling-group".to_owned()),
        key: Some(key.to_owned()),
        value: Some(value),
        propagate_at_launch: Some(false),
    };
    tags.into_iter().map(tag).collect()
}

// === impl Settings ===

impl Settings {
    /// Returns the group tags that represent the options which were given.
    pub(super) fn tags(&self) -> BTreeMap<&'static str, String> {
        let all = [
            (FARGATE_TAG, self.fargate.map(|backs| backs.to_string())),
            ("berth:idle-seconds", self.idle.clone()),
            ("berth:settle-seconds", self.settle.clone()),
            ("berth:consolidation-seconds", self.consolidation.clone()),
            ("berth:drain-seconds", self.drain_timeout.clone()),
            ("berth:join-seconds", self.join_timeout.clone()),
            ("berth:unhealthy-seconds", self.unhealthy_timeout.clone()),
        ];
        all.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
    }

    /// Returns the AMI id that `--image` selects, if the option was given.
    pub(super) fn image_id(&self, driver: &pb::Driver) -> Result<Option<String>, Failure> {
        let Some(wanted) = &self.image else { return Ok(None) };
        let found = driver.images.iter().find(|image| image.name == *wanted).ok_or_else(|| {
            Failure::rejected(format!("driver {} has no image {wanted}", driver.name))
                .hint("`berth capacity drivers` shows the images")
        })?;
        Ok(Some(found.image_id.clone()))
    }

    /// Returns the mixed instances policy for the `--shape` option.
    pub(super) fn mixed_policy(
        &self,
        template: &asg::LaunchTemplateSpecification,
    ) -> Option<asg::MixedInstancesPolicy> {
        let shape = |name: &String| asg::LaunchTemplateOverrides {
            instance_type: Some(name.clone()),
            ..Default::default()
        };
        let launch_template = asg::LaunchTemplate {
            launch_template_specification: Some(template.clone()),
            overrides: self.shapes.iter().map(shape).collect(),
        };
        (!self.shapes.is_empty()).then(|| asg::MixedInstancesPolicy {
            launch_template: Some(launch_template),
            ..Default::default()
        })
    }

    /// Returns the given options whose values differ from those of an existing group.
    pub(super) fn differences(&self, group: &pb::Group) -> Vec<&'static str> {
        let differs = |given: Option<i32>, has: u32| given.is_some_and(|given| given.unsigned_abs() != has);
        let other_set = |given: &[String], has: &[String]| {
            !given.is_empty() && given.iter().collect::<BTreeSet<_>>() != has.iter().collect()
        };
        let other_timer =
            |(key, value): (&str, String)| group.settings.get(key).is_some_and(|has| *has != value);
        let provider = group.provider.as_ref();
        let associated = provider.filter(|provider| !provider.cluster.is_empty());
        let all = [
            ("--min", differs(self.min, group.min_size)),
            ("--shape", other_set(&self.shapes, &group.instance_types)),
            ("--image", self.image.as_ref().is_some_and(|image| *image != group.image)),
            ("--zone", other_set(&self.zones, &group.zones)),
            (
                "--target-capacity",
                provider.is_some_and(|it| differs(self.target_capacity, it.target_capacity)),
            ),
            ("--fargate", self.fargate == Some(!group.backs_fargate)),
            ("--default", associated.is_some_and(|it| self.default == Some(!it.is_default))),
            ("timers", self.tags().into_iter().any(other_timer)),
        ];
        all.into_iter().filter_map(|(option, differs)| differs.then_some(option)).collect()
    }
}

fn seconds(text: &str) -> Result<String, String> {
    let time = parse_duration(text)?;
    if time.subsec_nanos() > 0 {
        return Err("use whole seconds".to_owned());
    }
    Ok(time.as_secs().to_string())
}

fn seconds_or_off(text: &str) -> Result<String, String> {
    if text == "off" { Ok(text.to_owned()) } else { seconds(text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn only_given_options_can_differ_from_an_existing_group() {
        let group = pb::Group {
            min_size: 1,
            zones: words("a b"),
            settings: [("berth:idle-seconds".to_owned(), "300".to_owned())].into(),
            provider: Some(pb::Provider { target_capacity: 100, ..Default::default() }),
            ..Default::default()
        };
        assert!(Settings::default().differences(&group).is_empty());
        let same = Settings {
            zones: words("b a"),
            idle: seconds("5m").ok(),
            default: Some(true),
            ..Default::default()
        };
        assert!(same.differences(&group).is_empty(), "the association is still to be made");
        let other =
            Settings { min: Some(0), fargate: Some(true), idle: seconds("5").ok(), ..Default::default() };
        assert_eq!(other.differences(&group), ["--min", "--fargate", "timers"]);
    }
}
