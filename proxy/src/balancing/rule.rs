//! Listener rules: the conditions that match requests, and the actions for matching requests.

use std::net::IpAddr;
use std::sync::Arc;

use berth_proto::traffic::v1 as wire;
use http::header::{self, HeaderName, HeaderValue};
use http::request::Parts;
use http::uri::{PathAndQuery, Uri};
use regex::bytes::Regex;
use wire::Part;

use crate::balancing::group::Group;
use crate::http::fault::ProxyError;
use crate::http::jwt::JwtValidator;
use crate::http::path::{self, decode_unreserved};
use crate::http::pattern::{Case, CidrBlock, Patterns, expression, replacement};

/// A compiled listener rule.
#[derive(Debug)]
pub(crate) struct Rule {
    pub(crate) matcher: Arc<Matcher>,
    pub(crate) action: Action,
    /// Identifies the rule in access logs.
    pub(crate) priority: u32,
    /// The JWT validation that a request must pass before the action runs.
    pub(crate) jwt: Option<JwtValidator>,
    /// The login that a request must pass before the action runs.
    pub(crate) login: Option<Box<wire::Login>>,
    /// The idle timeout of the rule's requests. 0 means the listener's.
    pub(crate) idle_timeout_s: u32,
}

/// The compiled conditions and rewrites of a rule. Compiling is expensive, so a matcher is reused across versions of
/// the routing table.
#[derive(Debug, Default)]
pub(crate) struct Matcher {
    conditions: Vec<Condition>,
    host: Vec<(Regex, String)>,
    url: Vec<(Regex, String)>,
}

/// The action of a rule.
#[derive(Debug)]
pub(crate) enum Action {
    Forward(Forward),
    Redirect(wire::Redirect),
    FixedResponse(wire::Reply),
}

/// A forward action: the weighted target groups, and how long a client sticks to its group.
#[derive(Debug, Default)]
pub(crate) struct Forward {
    pub(crate) shares: Vec<(Arc<Group>, u64)>,
    pub(crate) sticky_s: u32,
}

/// A compiled rule condition.
#[derive(Debug)]
enum Condition {
    Host(Patterns),
    Path(Patterns),
    Header(HeaderName, Patterns),
    Method(Vec<String>),
    Source(Vec<CidrBlock>),
    Query(Vec<(Option<Patterns>, Patterns)>),
    /// A condition that this proxy does not support. It never matches.
    Unknown,
}

/// Returns the host of a request as the client wrote it. The URI's authority takes precedence over the Host header.
pub(crate) fn host(head: &Parts) -> &[u8] {
    let named =
        head.uri.authority().and_then(|authority| authority.as_str().rsplit('@').next()).map(str::as_bytes);
    named.or_else(|| head.headers.get(header::HOST).map(HeaderValue::as_bytes)).unwrap_or_default()
}

/// Strips the port from a host, if it has one.
pub(crate) fn without_port(host: &[u8]) -> &[u8] {
    let port = host.iter().rposition(|byte| *byte == b':');
    let is_port = |at: &usize| host[at + 1..].iter().all(u8::is_ascii_digit);
    port.filter(is_port).map_or(host, |at| &host[..at])
}

/// Returns the first rule that matches a request's normalised path.
///
/// A target may interpret the path more loosely than the RFC does. If the path, read that way, matches a rule that
/// blocks or authenticates requests, that rule is returned instead.
pub(crate) fn select<'a>(rules: &'a [Rule], head: &mut Parts, peer: IpAddr) -> Result<&'a Rule, ProxyError> {
    let first =
        |head: &Parts, path: &[u8]| rules.iter().position(|rule| rule.matcher.matches(head, path, peer));
    let given = head.uri.path().as_bytes();
    let tests_path =
        |rule: &Rule| rule.matcher.conditions.iter().any(|test| matches!(test, Condition::Path(_)));
    if path::is_plain(given) || !rules.iter().any(tests_path) {
        return first(head, given).map(|at| &rules[at]).ok_or(ProxyError::NoTarget);
    }
    let normal = path::normalize(given);
    let strict = first(head, &normal.path).ok_or(ProxyError::NoTarget)?;
    let mut chosen = &rules[strict];
    for loose in path::lenient_forms(&normal.path) {
        // A target may interpret the path more loosely than the RFC does. If that interpretation matches a later rule
        // than the normalised path did, consider that rule only if the path has dot segments, which can escape the
        // matched path. Otherwise keep the original match: `/projects/a%2Fb` may legitimately match a rule only in its
        // encoded form.
        let Some(at) = first(head, &loose.path).filter(|at| *at < strict || loose.had_dot_segments) else {
            continue;
        };
        let other = &rules[at];
        if !matches!(chosen.action, Action::Forward(_)) {
            break;
        }
        match other.action {
            Action::Forward(_) if !other.authenticates() || other.authenticates_like(chosen) => {}
            Action::Forward(_) if chosen.authenticates() => return Err(ProxyError::AmbiguousPath),
            _ => chosen = other,
        }
    }
    // Replace the path only when necessary. Forwarding it as the client sent it keeps signed URLs valid.
    if normal.had_dot_segments || !chosen.matcher.url.is_empty() {
        head.uri = with_path(&head.uri, normal.path).ok_or(ProxyError::AmbiguousPath)?;
    }
    Ok(chosen)
}

fn with_path(uri: &Uri, mut path: Vec<u8>) -> Option<Uri> {
    if let Some(query) = uri.query() {
        path.extend(b"?".iter().chain(query.as_bytes()));
    }
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(PathAndQuery::try_from(path).ok()?);
    Uri::from_parts(parts).ok()
}

// === impl Rule ===

impl Rule {
    fn authenticates(&self) -> bool {
        self.jwt.is_some() || self.login.is_some()
    }

    fn authenticates_like(&self, other: &Self) -> bool {
        let has_same_jwt = match (&self.jwt, &other.jwt) {
            (Some(one), Some(other)) => one.is_same(other),
            (one, other) => one.is_none() && other.is_none(),
        };
        has_same_jwt && self.login == other.login
    }
}

// === impl Matcher ===

impl Matcher {
    pub(crate) fn new(rule: &wire::Rule) -> Self {
        let rewrites = |all: &[wire::Rewrite]| {
            let one = |rewrite: &wire::Rewrite| {
                Some((expression(&rewrite.expression, Case::Sensitive)?, replacement(&rewrite.replacement)))
            };
            all.iter().filter_map(one).collect()
        };
        Self {
            conditions: rule.conditions.iter().map(Condition::new).collect(),
            host: rewrites(&rule.host_rewrites),
            url: rewrites(&rule.url_rewrites),
        }
    }

    /// Returns whether all conditions match a request.
    pub(crate) fn matches(&self, head: &Parts, path: &[u8], peer: IpAddr) -> bool {
        self.conditions.iter().all(|test| test.matches(head, path, peer))
    }

    /// Applies the rule's host and URL rewrites to a request. Returns `None` if the result is not a valid request.
    pub(crate) fn rewrite(&self, head: &mut Parts) -> Option<()> {
        for (expression, with) in &self.host {
            let host = host(head);
            if expression.is_match(host) {
                let host = HeaderValue::from_bytes(&expression.replace(host, with.as_bytes())).ok()?;
                head.headers.insert(header::HOST, host);
            }
        }
        for (expression, with) in &self.url {
            let url = head.uri.path_and_query().map_or("/", PathAndQuery::as_str).as_bytes();
            if expression.is_match(url) {
                let url = expression.replace(url, with.as_bytes());
                head.uri = PathAndQuery::try_from(url.as_ref()).ok()?.into();
            }
        }
        Some(())
    }
}

// === impl Condition ===

impl Condition {
    fn new(given: &wire::Condition) -> Self {
        let patterns = |case| Patterns::new(&given.patterns, &given.expressions, case);
        match given.part() {
            Part::Host => Self::Host(patterns(Case::Insensitive)),
            Part::Path => Self::Path(patterns(Case::Sensitive)),
            Part::Header => match given.name.parse() {
                Ok(name) => Self::Header(name, patterns(Case::Insensitive)),
                Err(_) => Self::Unknown,
            },
            Part::Method => Self::Method(given.patterns.clone()),
            Part::Source => {
                Self::Source(given.patterns.iter().filter_map(|text| CidrBlock::parse(text)).collect())
            }
            Part::Query => {
                let escaped = |text: &str| Patterns::escaped(text, Case::Insensitive);
                let pair = |pair: &wire::Pair| (pair.key.as_deref().map(escaped), escaped(&pair.value));
                Self::Query(given.pairs.iter().map(pair).collect())
            }
            Part::Unspecified => Self::Unknown,
        }
    }

    fn matches(&self, head: &Parts, path: &[u8], peer: IpAddr) -> bool {
        match self {
            Self::Host(patterns) => {
                let name = without_port(host(head));
                // A name with a trailing dot is the same host.
                patterns.is_match(name) || name.strip_suffix(b".").is_some_and(|name| patterns.is_match(name))
            }
            Self::Path(patterns) => patterns.is_match(path),
            Self::Header(name, patterns) => {
                head.headers.get_all(name).iter().any(|value| patterns.is_match(value.as_bytes()))
            }
            Self::Method(methods) => methods.iter().any(|method| method == head.method.as_str()),
            Self::Source(blocks) => blocks.iter().any(|block| block.contains(peer)),
            Self::Query(pairs) => {
                let query = head.uri.query().unwrap_or_default();
                let decoded = decode_unreserved(query.as_bytes());
                let decoded = str::from_utf8(&decoded).ok().filter(|decoded| *decoded != query);
                let mut said = query
                    .split('&')
                    .chain(decoded.unwrap_or_default().split('&'))
                    .filter(|said| !said.is_empty());
                said.any(|said| {
                    let (key, value) = said.split_once('=').unwrap_or((said, ""));
                    pairs.iter().any(|(name, patterns)| match name {
                        Some(name) => name.is_match(key.as_bytes()) && patterns.is_match(value.as_bytes()),
                        // Without a key, the pattern may match either the value or the whole `key=value` parameter.
                        None => patterns.is_match(value.as_bytes()) || patterns.is_match(said.as_bytes()),
                    })
                })
            }
            Self::Unknown => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;

    fn condition(part: Part, name: &str, patterns: &[&str]) -> wire::Condition {
        let patterns = patterns.iter().map(|one| (*one).to_owned()).collect();
        wire::Condition { part: part.into(), name: name.to_owned(), patterns, ..wire::Condition::default() }
    }

    fn query(pairs: &[(Option<&str>, &str)]) -> wire::Condition {
        let pair = |(key, value): &(Option<&str>, &str)| wire::Pair {
            key: key.map(str::to_owned),
            value: (*value).to_owned(),
        };
        let pairs = pairs.iter().map(pair).collect();
        wire::Condition { part: Part::Query.into(), pairs, ..wire::Condition::default() }
    }

    fn head(uri: &str) -> Parts {
        let request = Request::get(uri).header("Host", "Shop.Example:8080").header("X-Kind", "Beta");
        request.body(()).expect("the request is valid").into_parts().0
    }

    #[test]
    fn each_kind_of_condition_matches_the_expected_requests() {
        let peer: IpAddr = "10.1.2.3".parse().expect("the address is valid");
        let rows = [
            (condition(Part::Host, "", &["shop.example"]), true),
            (condition(Part::Host, "", &["*.example"]), true),
            (condition(Part::Host, "", &["example"]), false),
            (condition(Part::Path, "", &["/b/*", "/a/*"]), true),
            (condition(Part::Path, "", &["/A/*"]), false),
            (condition(Part::Path, "", &["/a/b?*"]), false),
            (condition(Part::Header, "x-kind", &["beta"]), true),
            (condition(Part::Header, "x-other", &["*"]), false),
            (condition(Part::Method, "", &["POST", "GET"]), true),
            (condition(Part::Source, "", &["10.0.0.0/8"]), true),
            (condition(Part::Source, "", &["10.0.0.0/16"]), false),
            (query(&[(Some("Version"), "V1")]), true),
            (query(&[(Some("version"), "v2"), (None, "*oo")]), true),
            (query(&[(None, "flag")]), true),
            (query(&[(Some("v1"), "*")]), false),
            (condition(Part::Unspecified, "", &["*"]), false),
        ];
        for (condition, expected) in rows {
            let rule = wire::Rule { conditions: vec![condition], ..wire::Rule::default() };
            let fits = Matcher::new(&rule).matches(&head("/a/b?version=v1&foo=foo&flag"), b"/a/b", peer);
            assert_eq!(fits, expected, "{rule:?}");
        }
    }

    #[test]
    fn rewrites_apply_only_to_matching_requests() {
        let rewrite = |expression: &str, replacement: &str| wire::Rewrite {
            expression: expression.to_owned(),
            replacement: replacement.to_owned(),
        };
        let rule = wire::Rule {
            host_rewrites: vec![rewrite("^Shop[.](.+):8080$", "internal.$1")],
            url_rewrites: vec![rewrite("^/v1/(.*)", "/$1")],
            ..wire::Rule::default()
        };
        let matcher = Matcher::new(&rule);
        let rewritten = |uri: &str| {
            let mut head = head(uri);
            matcher.rewrite(&mut head).map(|()| (head.uri.to_string(), host(&head).to_vec()))
        };
        assert_eq!(rewritten("/v1/a?b=c"), Some(("/a?b=c".to_owned(), b"internal.Example".to_vec())));
        assert_eq!(rewritten("/v2/a").expect("an unmatched request stays valid").0, "/v2/a");
    }
}
