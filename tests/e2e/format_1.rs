//! Tests that the data, flags and field numbers of commit 4e39740 (storage format 1) still work.
//!
//! `stored.tar.gz` has a controller's data and keys from that commit. The files beside it have the output of `berth`
//! for that data, the help texts, and the schema's field numbers. Never change these fixtures.

use berth_tests::harness::fleet::Fleet;

use super::formats::Format;

const FORMAT: Format = Format("format-1");

#[tokio::test(flavor = "multi_thread")]
async fn stored_data_opens() {
    let fleet =
        Fleet::builder().controllers(1).agents(0).stored_in(&FORMAT.file("stored.tar.gz")).start().await;
    FORMAT.check_cli_output(&fleet).await;
    fleet.berth(&["service", "scale", "web", "1"]).await.unwrap();
    fleet.finish().await;
}

#[test]
fn flags_still_exist() {
    FORMAT.check_flags(&["berth-controller", "berth-agent"]);
}

#[test]
fn field_numbers_still_exist() {
    FORMAT.check_field_numbers();
}
