//! ECS account settings: their allowed values and defaults.
//!
//! Source: ECS API, `SettingName`, and the developer guide, "Account settings".

use berth_proto::ecs::v1 as pb;

/// The allowed values and the default of an account setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SettingRules {
    /// The allowed values.
    pub allowed: &'static [&'static str],
    /// The value if the setting has not been set.
    pub default: &'static str,
    /// Whether only AWS may change the setting.
    pub is_managed: bool,
}

const SWITCH: [&str; 2] = ["enabled", "disabled"];

/// Returns the allowed values and the default of a setting, or `None` for `Unspecified`.
pub const fn rules(setting: pb::SettingName) -> Option<SettingRules> {
    let (allowed, default): (&'static [&'static str], _) = match setting {
        pb::SettingName::Unspecified => return None,
        // Only the long ARN format is supported.
        pb::SettingName::ServiceLongArnFormat
        | pb::SettingName::TaskLongArnFormat
        | pb::SettingName::ContainerInstanceLongArnFormat => (&["enabled"], "enabled"),
        pb::SettingName::AwsvpcTrunking
        | pb::SettingName::FargateFipsMode
        | pb::SettingName::GuardDutyActivate
        | pb::SettingName::FargateEventWindows => (&SWITCH, "disabled"),
        pb::SettingName::DualStackIpv6 => (&SWITCH, "enabled"),
        pb::SettingName::ContainerInsights => (&["enhanced", "enabled", "disabled"], "disabled"),
        pb::SettingName::TagResourceAuthorization => (&["on", "off"], "off"),
        pb::SettingName::FargateTaskRetirementWaitPeriod => (&["0", "7", "14"], "7"),
        pb::SettingName::DefaultLogDriverMode => (&["blocking", "non-blocking"], "non-blocking"),
    };
    Some(SettingRules { allowed, default, is_managed: matches!(setting, pb::SettingName::GuardDutyActivate) })
}
