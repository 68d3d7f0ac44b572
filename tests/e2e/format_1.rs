//! What was stored and used at commit 4e39740, format 1, opens and works today.
//!
//! `stored.tar.gz` has the data of a controller of then with its keys, and the files beside it what `berth` said of them, what could be typed, and
//! the numbers of the schema. None of them is ever changed.

use berth_tests::harness::fleet::Fleet;

use super::formats::Format;

const FORMAT: Format = Format("format-1");

#[tokio::test(flavor = "multi_thread")]
async fn what_was_stored_opens_whole() {
    let fleet =
        Fleet::builder().controllers(1).agents(0).stored_in(&FORMAT.file("stored.tar.gz")).start().await;
    FORMAT.check_cli_output(&fleet).await;
    fleet.berth(&["service", "scale", "web", "1"]).await.unwrap();
    fleet.finish().await;
}

#[test]
fn what_could_be_typed_can_be_typed() {
    FORMAT.check_flags(&["berth-controller", "berth-agent"]);
}

#[test]
fn what_could_be_sent_can_be_sent() {
    FORMAT.check_field_numbers();
}
