//! Tests the `exec` driver's protocol, using shell scripts as drivers.

use std::path::Path;

use crate::contract::{Code, Create, Error, Join};
use crate::driver::{Driver, Verb};

fn script(text: &str) -> Driver {
    Driver::program(Path::new("sh"), ["-c", text, "driver"].map(str::to_owned).into())
}

#[tokio::test]
async fn list_follows_pages_and_fails_if_any_page_fails() {
    let pages = |last: &str| {
        script(&format!(
            r#"machine() {{ echo '{{"id":"'$1'","token":"'$1'","state":"running","tags":{{"berth:cluster":"c"}}}}'; }}
            case $(cat) in
            *second*) {last} ;;
            *) echo '{{"machines":['$(machine a)'],"nextToken":"second"}}' ;;
            esac"#
        ))
    };
    let listed =
        pages(r#"echo noise; echo '{"machines":['$(machine b)']}'; echo done"#).list("c").await.unwrap();
    assert_eq!(listed.iter().map(|machine| machine.id.as_str()).collect::<Vec<_>>(), ["a", "b"]);
    let rows = [
        (r#"echo '{"machines":[],"nextToken":"second"}'"#, "nextToken twice"),
        (r#"echo '{"machines":[]}'; echo expired >&2; exit 3"#, "list failed (exit status: 3): expired"),
        ("true", "list printed no JSON object"),
    ];
    for (last, expected) in rows {
        let error = pages(last).list("c").await.unwrap_err();
        assert!(error.code == Code::Unknown && error.message.contains(expected), "{error:?}");
    }
}

#[tokio::test]
async fn errors_retain_their_code_and_omit_the_join_token() {
    let join = Join { token: "BKJsecret".to_owned(), ..Join::default() };
    let request = Create { token: "i-1".to_owned(), join, ..Create::default() };
    let quota =
        script(r#"echo '{"error":{"code":"quota","message":"no BKJsecret","retryAfter":7}}'; exit 1"#);
    let expected = Error { code: Code::Quota, message: "no ***".to_owned(), retry_after: Some(7) };
    assert_eq!(quota.create(&request).await, Err(expected));
    let other = script(r#"echo '{"id":"1","token":"i-2","state":"running"}'"#);
    assert!(other.create(&request).await.unwrap_err().message.contains("token i-2, not i-1"));
    assert!(other.get("2").await.unwrap_err().message.contains("id 1, not 2"));
    assert_eq!(other.delete(None, "../x").await.unwrap_err().code, Code::Invalid);
    let missing = Driver::program(Path::new("/no/such/driver"), Vec::new()).describe().await.unwrap_err();
    assert!(missing.message.starts_with("cannot run /no/such/driver"), "{missing}");
}

#[tokio::test]
async fn a_call_that_hangs_times_out() {
    let mut driver = script("exec tail -f /dev/null");
    driver.timeouts.insert(Verb::Get, std::time::Duration::from_millis(20));
    assert_eq!(driver.get("1").await, Err(Error::unknown("get timed out after 20ms")));
}
