//! Validates the listener action that requires requests to carry a valid JSON Web Token. Source: ELB API,
//! `JwtValidationActionConfig`.

use berth_proto::elb::v2 as pb;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::http_url;

/// The action's `Type` in the API.
pub(super) const TYPE: &str = "jwt-validation";

/// The maximum length of the JWKS URL, the issuer, and each claim name and value. `CLAIMS` limits both the number of
/// claims and the number of values of each.
const LENGTH: usize = 256;
const CLAIMS: usize = 10;

/// The claims that are always validated, and so cannot be given as additional claims.
const RESERVED_CLAIMS: [&str; 4] = ["exp", "iss", "nbf", "iat"];

/// Validates a `jwt-validation` action for a listener with the given `protocol`, which must be HTTPS.
pub(super) fn parse(action: &pb::Action, protocol: &str) -> Result<pb::Action, ApiError> {
    if protocol != "HTTPS" {
        let text = "An action of type jwt-validation can be specified for HTTPS listeners only";
        return Err(ApiError::new(Exception::InvalidLoadBalancerAction, text));
    }
    let check = action.jwt_validation_config.clone().unwrap_or_default();
    let (url, issuer) = (check.jwks_endpoint(), check.issuer());
    let has_host = http_url::parse(url).is_some_and(|url| url.scheme == "https" && !url.authority.is_empty());
    if !has_host || url.len() > LENGTH || !url.bytes().all(|byte| (0x21..=0x7e).contains(&byte)) {
        let text = format!("JwksEndpoint '{url}' must be an https URL with at most {LENGTH} characters");
        return Err(ApiError::invalid(text));
    }
    if !(1..=LENGTH).contains(&issuer.len()) {
        return Err(ApiError::invalid(format!("Issuer must have 1 to {LENGTH} characters")));
    }
    if check.additional_claims.len() > CLAIMS {
        return Err(ApiError::invalid(format!("At most {CLAIMS} additional claims can be specified")));
    }
    check.additional_claims.iter().try_for_each(check_claim)?;
    let (r#type, order) = (action.r#type.clone(), action.order);
    Ok(pb::Action { r#type, order, jwt_validation_config: Some(check), ..pb::Action::default() })
}

fn check_claim(claim: &pb::JwtClaim) -> Result<(), ApiError> {
    let (name, format) = (claim.name(), claim.format());
    let refuse = |text: &str| Err(ApiError::invalid(format!("Additional claim '{name}' {text}")));
    if !(1..=LENGTH).contains(&name.len()) || RESERVED_CLAIMS.contains(&name) {
        return refuse("must have a name other than exp, iss, nbf and iat, which are always validated");
    }
    if !["single-string", "string-array", "space-separated-values"].contains(&format) {
        return refuse("must have the format single-string, string-array or space-separated-values");
    }
    let most = if format == "single-string" { 1 } else { CLAIMS };
    let has_space = |value: &String| format == "space-separated-values" && value.contains(' ');
    let is_wrong = |value: &String| !(1..=LENGTH).contains(&value.len()) || has_space(value);
    if !(1..=most).contains(&claim.values.len()) || claim.values.iter().any(is_wrong) {
        return refuse(
            "must have values: one for single-string, otherwise at most 10, each with 1 to 256 characters \
             and, for space-separated-values, no spaces",
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_jwt_validation_actions_are_rejected() {
        let claim = |name: &str, format: &str, values: &[&str]| pb::JwtClaim {
            name: Some(name.into()),
            format: Some(format.into()),
            values: values.iter().map(|value| (*value).to_owned()).collect(),
        };
        let action = |url: &str, claims: Vec<pb::JwtClaim>| {
            let check = pb::JwtValidationConfig {
                jwks_endpoint: Some(url.into()),
                issuer: Some("https://issuer.example".into()),
                additional_claims: claims,
            };
            pb::Action { jwt_validation_config: Some(check), ..pb::Action::default() }
        };
        let url = "https://issuer.example/keys";
        let good = vec![
            claim("scope", "space-separated-values", &["read", "write"]),
            claim("a", "single-string", &["b c"]),
        ];
        assert!(parse(&action(url, good.clone()), "HTTPS").is_ok());
        assert!(parse(&action(url, good), "HTTP").is_err());
        let wrong = [
            action("http://issuer.example/keys", vec![]),
            action("https://", vec![]),
            action(url, vec![claim("iss", "single-string", &["a"])]),
            action(url, vec![claim("a", "single-string", &["a", "b"])]),
            action(url, vec![claim("a", "list", &["a"])]),
            action(url, vec![claim("a", "string-array", &[])]),
            action(url, vec![claim("scope", "space-separated-values", &["a b"])]),
        ];
        for action in wrong {
            assert!(parse(&action, "HTTPS").is_err(), "{action:?}");
        }
    }
}
