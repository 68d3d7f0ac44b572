//! Tests that no alternative spelling of a URL bypasses a listener rule that blocks or authenticates it.

use berth_proto::traffic::v1 as wire;
use wire::Part;
use wire::rule::Action;

use super::{GROUP, Server, ok, send, start_with, table};

fn forward(part: Part, pattern: &str) -> wire::Rule {
    let pairs = vec![wire::Pair { key: None, value: pattern.into() }];
    let condition =
        wire::Condition { part: part.into(), patterns: vec![pattern.into()], pairs, ..Default::default() };
    let shares = vec![wire::Share { target_group: GROUP.into(), weight: 1 }];
    let action = Some(Action::Forward(wire::Forward { shares, sticky_s: 0 }));
    wire::Rule { conditions: vec![condition], action, ..Default::default() }
}

fn deny(part: Part, pattern: &str) -> wire::Rule {
    let reply = wire::Reply { status: 403, ..Default::default() };
    wire::Rule { action: Some(Action::Reply(reply)), ..forward(part, pattern) }
}

fn guarded(pattern: &str) -> wire::Rule {
    let token = Some(wire::Token { issuer: pattern.into(), ..Default::default() });
    wire::Rule { token, ..forward(Part::Path, pattern) }
}

/// Checks each row, which holds a URL to request and the expected result. The result is the URL that the target
/// receives, or else the response status.
async fn check(rules: &[wire::Rule], rows: &[(&str, &str)]) {
    let server = Server::start(|request| ok(request.split(' ').nth(1)?));
    let (_traffic, port, _shutdown) = start_with(|port| {
        let mut table = table(port, &[&server]);
        table.listeners[0].rules = rules.to_vec();
        table
    })
    .await;
    for (url, expected) in rows {
        let response = send(port, &format!("GET {url} HTTP/1.1\r\nHost: shop\r\n\r\n"));
        let status = &response[9..12];
        assert_eq!(
            if status == "200" { response.lines().last().unwrap() } else { status },
            *expected,
            "{url}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_protected_path_is_protected_in_every_spelling() {
    let urls = [
        "/admin/a",
        "/./admin/a",
        "/x/../admin/a",
        "/%61dmin/a",
        "/x/%2e%2E/admin/a",
        "//admin/a",
        "/admin%2fa",
        "/x/..%2Fadmin/a",
        "/admin;x/a",
        "/x/..;/admin/a",
        "/x\\..\\admin/a",
        "/admin/..%2Fa",
        "http://shop/../admin/a",
    ];
    for (rule, status) in [(deny(Part::Path, "/admin/*"), "403"), (guarded("/admin/*"), "401")] {
        check(&[rule, forward(Part::Path, "*")], &urls.map(|url| (url, status))).await;
    }
    check(&[guarded("/a/*"), guarded("/b/*")], &[("/a/..%2Fb/c", "400"), ("/a/b/..%2Fc", "401")]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_allowed_path_cannot_be_left_and_keeps_its_escapes() {
    let rules =
        [forward(Part::Path, "/public/*"), forward(Part::Path, "/get/http://*"), deny(Part::Path, "*")];
    let rows = [
        ("/public/../admin", "403"),
        ("/public/..%2Fadmin", "403"),
        ("/admin/../public/a?b=/../", "/public/a?b=/../"),
        ("/public/%7Ea%2Fb//c;d", "/public/%7Ea%2Fb//c;d"),
        ("/get/http://a", "/get/http://a"),
    ];
    check(&rules, &rows).await;
    check(&[], &[("/a/../b", "/a/../b")]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn hosts_and_queries_are_normalised_too() {
    let rules = [deny(Part::Host, "admin.test"), deny(Part::Query, "debug"), forward(Part::Path, "*")];
    let urls = ["http://admin.test.:80/", "http://user@admin.test/", "/?mode=%64ebug"];
    check(&rules, &urls.map(|url| (url, "403"))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_overrides_the_idle_timeout_of_its_listener() {
    let server = Server::start(|_| {
        std::thread::park_timeout(std::time::Duration::from_secs(3));
        ok("report")
    });
    let (_traffic, port, _shutdown) = start_with(|port| {
        let mut table = table(port, &[&server]);
        table.listeners[0].http = Some(wire::HttpSettings { idle_timeout_s: 1, ..Default::default() });
        table.listeners[0].rules = vec![wire::Rule { idle_timeout_s: 60, ..forward(Part::Path, "/report") }];
        table
    })
    .await;
    assert!(send(port, "GET /report HTTP/1.1\r\nHost: shop\r\n\r\n").ends_with("report"));
}
