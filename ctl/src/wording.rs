//! Rewords ECS's fixed texts for people. Tools match on those texts, so they stay as they are in the API and in JSON.

use std::borrow::Cow;
use std::sync::LazyLock;

use regex::Regex;

/// Patterns with their replacements. The more specific ones come first.
const PHRASES: [(&str, &str); 5] = [
    ("Essential container in task exited", "Its container exited"),
    (r"failed ELB health checks in \((target-group|elb) [^ )]*\)", "failed its load balancer's health check"),
    (
        r"is unhealthy in \((target-group|elb) [^ )]*\) due to",
        "fails its load balancer's health check due to",
    ),
    (r"\(target-group [^ )]*\)", "its load balancer"),
    (r" For more information, see the Troubleshooting section of the Amazon ECS Developer Guide\.", ""),
];

/// Every pattern has one of these. Most runs of the CLI print none, and so compile no pattern.
const MARKS: [&str; 4] = ["Essential container", "(target-group ", "(elb ", "Developer Guide"];

static PATTERNS: LazyLock<[(Regex, &str); PHRASES.len()]> = LazyLock::new(|| {
    PHRASES.map(|(pattern, plain)| (Regex::new(pattern).expect("a test compiles it"), plain))
});

pub(crate) fn plain(text: &str) -> Cow<'_, str> {
    if !MARKS.iter().any(|mark| text.contains(mark)) {
        return text.into();
    }
    let mut text = text.to_owned();
    for (pattern, plain) in PATTERNS.iter() {
        text = pattern.replace_all(&text, *plain).into_owned();
    }
    text.into()
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_cause_stays_and_the_nouns_of_ecs_go() {
        let rows = [
            ("Essential container in task exited: code 3", "Its container exited: code 3"),
            (
                "(port 80) is unhealthy in (target-group arn:aws:x/y/1) due to (reason refused).",
                "(port 80) fails its load balancer's health check due to (reason refused).",
            ),
            ("Task failed ELB health checks in (elb web)", "Task failed its load balancer's health check"),
            ("aws elbv2 create-target-group", "aws elbv2 create-target-group"),
        ];
        for (text, expected) in rows {
            assert_eq!(super::plain(text), expected);
        }
    }
}
