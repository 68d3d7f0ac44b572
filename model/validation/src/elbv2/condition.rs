//! Validates the conditions of listener rules, and their transforms, which rewrite requests.

use berth_proto::elb::v2 as pb;
use berth_types::core::cidr;
use berth_types::core::error::ApiError;
use berth_types::core::limits::REGEX_DEPTH;
use berth_types::ec2::network::Block;
use berth_types::elbv2::ipv6::{IPV4, IPV6};
use berth_types::elbv2::limits::{EXPRESSION_BYTES, VALUES_PER_RULE, WILDCARDS_PER_RULE};
use regex::RegexBuilder;

/// The maximum length of a condition value. Source: ELB API, `RuleCondition`.
const VALUE_LENGTH: usize = 128;
/// The maximum length of a header name or an HTTP method. Source: ELB API, `HttpHeaderConditionConfig`.
const NAME_LENGTH: usize = 40;
/// The maximum length of a rewrite's regular expression, and of its replacement. Source: ELB API, `RewriteConfig`.
const REWRITE_LENGTH: usize = 1_024;
/// The condition fields that may appear at most once in a rule. Source: ELB API, `RuleCondition`.
const SINGLE_USE_FIELDS: [&str; 4] = ["http-request-method", "host-header", "path-pattern", "source-ip"];

/// The literal values and regular expressions that a condition matches, for any condition field.
#[derive(Default)]
struct ConditionValues {
    values: Vec<String>,
    expressions: Vec<String>,
}

/// Validates the conditions of a rule. Each returned condition includes its field-specific configuration, such as
/// `HostHeaderConfig`, because clients read that configuration.
pub(crate) fn parse(given: &[pb::RuleCondition]) -> Result<Vec<pb::RuleCondition>, ApiError> {
    if given.is_empty() {
        return Err(ApiError::invalid("A condition must be specified"));
    }
    let (mut parsed, mut values, mut wildcards): (Vec<pb::RuleCondition>, _, _) = (Vec::new(), 0, 0);
    for condition in given {
        let field = condition.field();
        if SINGLE_USE_FIELDS.contains(&field) && parsed.iter().any(|known| known.field() == field) {
            return Err(ApiError::invalid(format!("A rule can only have one '{field}' condition")));
        }
        let (condition, named) = parse_condition(condition)?;
        values += named.values.len() + named.expressions.len();
        if field != "http-request-method" {
            let signs = named.values.iter().flat_map(|value| value.chars());
            wildcards += signs.filter(|char| ['*', '?'].contains(char)).count();
        }
        parsed.push(condition);
    }
    if values > VALUES_PER_RULE || wildcards > WILDCARDS_PER_RULE {
        return Err(ApiError::invalid(format!(
            "A rule can have at most {VALUES_PER_RULE} condition values and {WILDCARDS_PER_RULE} wildcards"
        )));
    }
    Ok(parsed)
}

/// Like [`parse`], for a Network Load Balancer. Source: ELB API, `RuleCondition`.
pub(super) fn parse_network(given: &[pb::RuleCondition]) -> Result<Vec<pb::RuleCondition>, ApiError> {
    if let [one] = given
        && one.field() == "source-ip"
        && let Some(config) = &one.source_ip_config
        && config.values.is_empty()
        && [IPV4, IPV6].contains(&config.ip_address_type())
    {
        let (field, source_ip_config) = (one.field.clone(), Some(config.clone()));
        return Ok(vec![pb::RuleCondition { field, source_ip_config, ..pb::RuleCondition::default() }]);
    }
    Err(ApiError::invalid(
        "A rule of a Network Load Balancer must have one source-ip condition, with the IpAddressType ipv4 or ipv6",
    ))
}

fn parse_condition(given: &pb::RuleCondition) -> Result<(pb::RuleCondition, ConditionValues), ApiError> {
    let field = given.field();
    let mut parsed = pb::RuleCondition { field: Some(field.to_owned()), ..pb::RuleCondition::default() };
    let named = match field {
        "host-header" | "path-pattern" => {
            let is_host = field == "host-header";
            let config = if is_host { &given.host_header_config } else { &given.path_pattern_config };
            let named = patterns(given, config.as_ref());
            let shown =
                pb::PatternConfig { values: named.values.clone(), regex_values: named.expressions.clone() };
            *if is_host { &mut parsed.host_header_config } else { &mut parsed.path_pattern_config } =
                Some(shown);
            // Clients that predate the per-field configurations read `Values`.
            parsed.values.clone_from(&named.values);
            named
        }
        "http-header" => {
            let config = given.http_header_config.clone().unwrap_or_default();
            let name = config.http_header_name();
            if !is_token(name) || name.eq_ignore_ascii_case("host") {
                return Err(ApiError::invalid(format!(
                    "HTTP header name '{name}' must be a valid header name of at most {NAME_LENGTH} \
                     characters; for Host, use host-header"
                )));
            }
            let expressions = if config.regex_values.is_empty() {
                given.regex_values.clone()
            } else {
                config.regex_values.clone()
            };
            let named = ConditionValues { values: config.values.clone(), expressions };
            let regex_values = named.expressions.clone();
            parsed.http_header_config = Some(pb::HttpHeaderConfig { regex_values, ..config });
            named
        }
        "http-request-method" => {
            let config = given.http_request_method_config.clone().unwrap_or_default();
            let is_method = |method: &String| {
                let mut bytes = method.bytes();
                method.len() <= NAME_LENGTH && bytes.all(|it| it.is_ascii_uppercase() || b"-_".contains(&it))
            };
            if let Some(wrong) = config.values.iter().find(|method| !is_method(method)) {
                return Err(ApiError::invalid(format!(
                    "HTTP method '{wrong}' may contain only A-Z, - and _"
                )));
            }
            parsed.http_request_method_config = Some(config.clone());
            ConditionValues { values: config.values, expressions: Vec::new() }
        }
        "source-ip" => {
            let mut config = given.source_ip_config.clone().unwrap_or_default();
            if config.ip_address_type.take().is_some_and(|kind| !kind.is_empty()) {
                return Err(ApiError::invalid(
                    "IpAddressType in a condition is only for Network Load Balancers",
                ));
            }
            if let Some(wrong) = config.values.iter().find(|block| !is_cidr(block)) {
                let text = format!("Source IP '{wrong}' must be a CIDR block such as 10.0.0.0/8");
                return Err(ApiError::invalid(text));
            }
            parsed.source_ip_config = Some(config.clone());
            ConditionValues { values: config.values, expressions: Vec::new() }
        }
        "query-string" => {
            let config = given.query_string_config.clone().unwrap_or_default();
            let text = |pair: &pb::QueryStringKeyValuePair| format!("{}{}", pair.key(), pair.value());
            let values = config.values.iter().map(text).collect();
            parsed.query_string_config = Some(config);
            ConditionValues { values, expressions: Vec::new() }
        }
        other => {
            return Err(ApiError::invalid(format!(
                "Condition field '{other}' must be one of {}, http-header, query-string",
                SINGLE_USE_FIELDS.join(", ")
            )));
        }
    };
    check(field, &named)?;
    Ok((parsed, named))
}

/// Returns the values and regular expressions of a host or path condition, from its `config` if set there, and
/// otherwise from the condition itself.
fn patterns(given: &pb::RuleCondition, config: Option<&pb::PatternConfig>) -> ConditionValues {
    let of = |own: &Vec<String>, configured: Option<&Vec<String>>| {
        configured.filter(|values| !values.is_empty()).unwrap_or(own).clone()
    };
    ConditionValues {
        values: of(&given.values, config.map(|config| &config.values)),
        expressions: of(&given.regex_values, config.map(|config| &config.regex_values)),
    }
}

fn check(field: &str, condition_values: &ConditionValues) -> Result<(), ApiError> {
    let all = || condition_values.values.iter().chain(&condition_values.expressions);
    if all().next().is_none() || all().any(|value| value.is_empty()) {
        return Err(ApiError::invalid("A condition value must be specified"));
    }
    let is_plain = |value: &String| value.bytes().all(|byte| (0x20..=0x7e).contains(&byte));
    // The value of a query string condition is a key and a value here, and the limit applies to each.
    let most = if field == "query-string" { 2 * VALUE_LENGTH } else { VALUE_LENGTH };
    if let Some(wrong) = all().find(|value| value.len() > most || !is_plain(value)) {
        return Err(ApiError::invalid(format!(
            "The value '{wrong}' of condition {field} must have at most {most} printable characters"
        )));
    }
    condition_values.expressions.iter().try_for_each(|expression| check_expression(expression))
}

/// Checks that a regular expression compiles. Proxies compile it with the same library and the same size limit.
fn check_expression(expression: &str) -> Result<(), ApiError> {
    let read = RegexBuilder::new(expression).size_limit(EXPRESSION_BYTES).nest_limit(REGEX_DEPTH).build();
    read.map(drop).map_err(|error| {
        ApiError::invalid(format!("The regular expression '{expression}' cannot be used: {error}"))
    })
}

/// Validates the transforms of a rule: at most one rewrite of the host, and one of the path and query.
pub(super) fn transforms(given: &[pb::RuleTransform]) -> Result<Vec<pb::RuleTransform>, ApiError> {
    let mut parsed: Vec<pb::RuleTransform> = Vec::new();
    for transform in given {
        let kind = transform.r#type();
        let config = match kind {
            "host-header-rewrite" => &transform.host_header_rewrite_config,
            "url-rewrite" => &transform.url_rewrite_config,
            other => {
                let text = format!("Transform type '{other}' must be host-header-rewrite or url-rewrite");
                return Err(ApiError::invalid(text));
            }
        };
        if parsed.iter().any(|known| known.r#type() == kind) {
            return Err(ApiError::invalid(format!("A rule can only have one '{kind}' transform")));
        }
        let [rewrite] = config.as_ref().map(|config| config.rewrites.as_slice()).unwrap_or_default() else {
            return Err(ApiError::invalid(format!("A '{kind}' transform must have one rewrite")));
        };
        let is_short = rewrite.regex().len() <= REWRITE_LENGTH && rewrite.replace().len() <= REWRITE_LENGTH;
        if rewrite.regex().is_empty() || !is_short {
            return Err(ApiError::invalid(format!(
                "A rewrite must have a Regex, and Regex and Replace can have at most {REWRITE_LENGTH} characters"
            )));
        }
        check_expression(rewrite.regex())?;
        parsed.push(transform.clone());
    }
    Ok(parsed)
}

/// Returns whether `name` is a valid HTTP header name (a token) within the length limit. Source: RFC 9110 section
/// 5.6.2.
fn is_token(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    (1..=NAME_LENGTH).contains(&name.len()) && name.bytes().all(is_allowed)
}

fn is_cidr(text: &str) -> bool {
    text.parse::<Block>().is_ok() || cidr::parse(text).is_some_and(|block| block.addr().is_ipv6())
}
