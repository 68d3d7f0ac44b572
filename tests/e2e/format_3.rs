//! Tests that the data, flags and field numbers of commit a98e7af6 (storage format 3) still work.
//!
//! `format_3/record.py` of commit 68241279 wrote the fixtures: the data directories of a controller, an agent and a
//! proxy, and the API's responses at that time. Never change them.

use super::formats::Format;

const FORMAT: Format = Format("format-3");

#[tokio::test(flavor = "multi_thread")]
async fn stored_data_opens() {
    FORMAT.check_installation(async |_| Ok(())).await;
}

#[test]
fn flags_still_exist() {
    FORMAT.check_flags(&["berth-controller", "berth-agent", "berth-proxy"]);
}

#[test]
fn field_numbers_still_exist() {
    FORMAT.check_field_numbers();
}
