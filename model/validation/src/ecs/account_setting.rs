//! Validates requests for ECS account settings.

use berth_proto::AwsName;
use berth_proto::ecs::v1 as pb;
use berth_state::command::Command;
use berth_state::state::State;
use berth_types::core::enums;
use berth_types::core::error::ApiError;
use berth_types::core::page::{self, Order};
use berth_types::ecs::account_setting::{SettingRules, rules};
use berth_types::ecs::command::AccountSetting;

use crate::{Accepted, Admission, ListResult};

/// The page size. Source: ECS API, `ListAccountSettings.maxResults`.
const PAGE: usize = 10;

/// An account setting as the API returns it, with its name, value and principal.
pub type RenderedSetting = pb::Setting;

/// Validates PutAccountSetting, which sets a value for the caller or for another principal.
pub fn put(
    request: &pb::PutAccountSettingRequest,
    view: &State,
    admission: &Admission,
) -> Accepted<RenderedSetting> {
    let principal = principal(request.principal_arn.as_deref(), view, admission)?;
    set(request.name, request.value(), Some(principal), view)
}

/// Validates PutAccountSettingDefault, which sets the value for all principals that have not set their own.
pub fn put_default(request: &pb::PutAccountSettingDefaultRequest, view: &State) -> Accepted<RenderedSetting> {
    set(request.name, request.value(), None, view)
}

/// Validates DeleteAccountSetting, after which the account default applies to the principal again.
pub fn delete(
    request: &pb::DeleteAccountSettingRequest,
    view: &State,
    admission: &Admission,
) -> Accepted<RenderedSetting> {
    let (setting, _) = parse_name(request.name)?;
    let principal = principal(request.principal_arn.as_deref(), view, admission)?;
    let value = account_default(setting, view).unwrap_or_default();
    let shown = render(setting, value, Some(&principal), view);
    let name = setting.aws_name().to_owned();
    Ok((shown, Command::PutAccountSetting(AccountSetting { principal: Some(principal), name, value: None })))
}

/// Serves ListAccountSettings: returns the values set for a principal or, with `effectiveSettings`, the values in
/// effect for it.
pub fn list(
    request: &pb::ListAccountSettingsRequest,
    view: &State,
    admission: &Admission,
) -> ListResult<RenderedSetting> {
    if request.max_results.is_some_and(|requested| !(1..=10).contains(&requested)) {
        let requested = request.max_results();
        return Err(ApiError::invalid(format!("maxResults must be between 1 and 10, is {requested}.")));
    }
    let bounds = page::parse(request.next_token.as_deref(), request.max_results, PAGE)?;
    let only = enums::member::<pb::SettingName>("name", request.name)?;
    let value = request.value.as_deref().filter(|value| !value.is_empty());
    if value.is_some() && only.is_none() {
        return Err(ApiError::invalid("You must specify a setting name when filtering by value."));
    }
    let principal = principal(request.principal_arn.as_deref(), view, admission)?;
    let effective = request.effective_settings();
    let settings = pb::SettingName::ALL.iter().filter(|setting| only.is_none_or(|only| only == **setting));
    let of = |setting: &pb::SettingName| {
        let own = view.account_setting(Some(&principal), setting.aws_name());
        let found = own.or_else(|| account_default(*setting, view).filter(|_| effective));
        found
            .filter(|found| value.is_none_or(|wanted| wanted == *found))
            .map(|found| render(*setting, found, Some(&principal), view))
    };
    let key = |shown: &RenderedSetting| shown.name().aws_name().to_owned();
    Ok(bounds.paginate(settings.filter_map(of).collect::<Vec<_>>(), Order::Ascending, key))
}

/// Returns the value of a setting that is in effect for `principal`, or `None` for an unknown setting.
pub(super) fn effective_value<'a>(
    setting: pb::SettingName,
    principal: &str,
    view: &'a State,
) -> Option<&'a str> {
    let own = view.account_setting(Some(principal), setting.aws_name());
    own.or_else(|| account_default(setting, view))
}

/// Returns the account default of a setting, which applies to principals that have not set their own value.
fn account_default(setting: pb::SettingName, view: &State) -> Option<&str> {
    if setting == pb::SettingName::GuardDutyActivate && view.guardduty().monitoring().is_some() {
        return Some("enabled");
    }
    let account = view.account_setting(None, setting.aws_name());
    account.or_else(|| rules(setting).map(|rules| rules.default))
}

fn set(name: Option<i32>, value: &str, principal: Option<String>, view: &State) -> Accepted<RenderedSetting> {
    let (setting, rules) = parse_name(name)?;
    let name = setting.aws_name();
    if rules.is_managed {
        return Err(ApiError::invalid(format!(
            "The setting {name} is managed by AWS and cannot be changed."
        )));
    }
    if !rules.allowed.contains(&value) {
        let allowed = rules.allowed.join(", ");
        return Err(ApiError::invalid(format!(
            "The setting {name} must be one of {allowed}, not {value:?}."
        )));
    }
    let shown = render(setting, value, principal.as_deref(), view);
    let command = AccountSetting { principal, name: name.to_owned(), value: Some(value.to_owned()) };
    Ok((shown, Command::PutAccountSetting(command)))
}

fn parse_name(name: Option<i32>) -> Result<(pb::SettingName, SettingRules), ApiError> {
    let setting = enums::member::<pb::SettingName>("name", name)?;
    let rules = setting.and_then(|setting| Some((setting, rules(setting)?)));
    rules.ok_or_else(|| ApiError::invalid("Setting name can not be blank."))
}

/// Returns the principal ARN that a request refers to: `given`, or the caller's ARN if `given` is absent or empty. A
/// given ARN must name this account's root user, or one of its users or roles.
fn principal(given: Option<&str>, view: &State, admission: &Admission) -> Result<String, ApiError> {
    let Some(arn) = given.filter(|arn| !arn.is_empty()) else { return Ok(admission.principal.clone()) };
    let scope = view.scope();
    let account = format!("arn:{}:iam::{}:", scope.partition, scope.account);
    match arn.strip_prefix(&account) {
        Some(rest) if rest == "root" || rest.starts_with("user/") || rest.starts_with("role/") => {
            Ok(arn.to_owned())
        }
        _ => Err(ApiError::invalid(format!(
            "Invalid principalArn: {arn} is not a user or role of this account."
        ))),
    }
}

fn render(setting: pb::SettingName, value: &str, principal: Option<&str>, view: &State) -> RenderedSetting {
    let scope = view.scope();
    let root = format!("arn:{}:iam::{}:root", scope.partition, scope.account);
    let is_managed = rules(setting).is_some_and(|rules| rules.is_managed);
    let kind = if is_managed { pb::SettingType::AwsManaged } else { pb::SettingType::User };
    pb::Setting {
        name: Some(setting.into()),
        value: Some(value.to_owned()),
        principal_arn: Some(principal.map_or(root, str::to_owned)),
        r#type: Some(kind.into()),
    }
}
