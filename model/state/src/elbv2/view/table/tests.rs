//! Tests of the status code parser.

use super::*;

#[test]
fn status_codes_parse_as_single_codes_lists_and_ranges() {
    let read = |text: &str| {
        codes(text, HTTP_CODES).map(|all| all.iter().map(|one| (one.first, one.last)).collect::<Vec<_>>())
    };
    assert_eq!(read("200"), Some(vec![(200, 200)]));
    assert_eq!(read("200,302"), Some(vec![(200, 200), (302, 302)]));
    assert_eq!(read("200-299,404"), Some(vec![(200, 299), (404, 404)]));
    for wrong in ["", "2", "299-200", "200-", "ok", "200 ", "500"] {
        assert_eq!(read(wrong), None, "{wrong:?}");
    }
}
