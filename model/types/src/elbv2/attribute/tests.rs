//! Tests of the attributes of load balancers, listeners and target groups.

use super::*;

type Given<'a> = &'a [(&'a str, &'a str)];

fn set(kind: Kind, given: Given<'_>) -> Result<BTreeMap<String, String>, String> {
    let one = |(key, value): &(&str, &str)| pb::Attribute {
        key: Some((*key).to_owned()),
        value: Some((*value).to_owned()),
    };
    let given: Vec<pb::Attribute> = given.iter().map(one).collect();
    kind.set(&BTreeMap::new(), &given).map_err(|rejection| rejection.message)
}

#[test]
fn set_attributes_are_returned_together_with_defaults() {
    let given =
        set(Kind::Balancer, &[(IDLE_TIMEOUT, "4000"), (DELETION_PROTECTION, "false")]).expect("allowed");
    assert_eq!(given.len(), 1, "what is as it was by itself is not kept");
    let shown = Attributes::of(Kind::Balancer, &given).to_api();
    let value = |key: &str| shown.iter().find(|one| one.key() == key).map(|one| one.value().to_owned());
    assert_eq!(value(IDLE_TIMEOUT).as_deref(), Some("4000"));
    assert_eq!(value(CLIENT_KEEP_ALIVE).as_deref(), Some("3600"));
    assert_eq!(shown.len(), BALANCER.len());
}

#[test]
fn unsupported_or_invalid_attributes_are_rejected() {
    let rows: [(Kind, Given<'_>, &str); 9] = [
        // Clients match this error message exactly, and then carry on without the rejected attribute.
        (Kind::Balancer, &[("a.b", "1")], "Load balancer attribute key 'a.b' is not recognized"),
        (Kind::Balancer, &[("health_check_logs.s3.enabled", "true")], "not supported yet"),
        (Kind::Balancer, &[(IDLE_TIMEOUT, "0")], "a number from 1 to 4000"),
        (Kind::Balancer, &[(IDLE_TIMEOUT, "+7")], "a number from 1 to 4000"),
        (Kind::Balancer, &[(PRESERVE_HOST, "yes")], "'true' and 'false'"),
        (Kind::Listener, &[("routing.http.response.x_frame_options.header_value", "a\nb")], "printable"),
        (Kind::Group, &[(SLOW_START, "30"), (ALGORITHM, RANDOM)], "Slow start"),
        (Kind::Group, &[(STICKY, "true"), (STICKY_TYPE, "app_cookie")], "cookie_name"),
        (Kind::Group, &[(STICKY_COOKIE, "AWSALBTG")], "AWSALB"),
    ];
    for (kind, given, expected) in rows {
        let rejection = set(kind, given).expect_err(expected);
        assert!(rejection.contains(expected), "{rejection}");
    }
    assert!(set(Kind::Group, &[(SLOW_START, "0"), (MIN_HEALTHY_PERCENT, "off")]).is_ok());
}

#[test]
fn response_header_attributes_map_to_http_header_names() {
    let given = [("routing.http.response.x_frame_options.header_value", "DENY")];
    let set = set(Kind::Listener, &given).expect("allowed");
    let headers: Vec<_> = Attributes::of(Kind::Listener, &set).headers().collect();
    assert_eq!(headers, [("x-frame-options".to_owned(), "DENY")]);
}
