//! Properties of the protocol decoders that must hold for arbitrary input. The fuzz targets in `tests/fuzz/` and the unit
//! tests check them.

use super::json::{TimeFormat, read, write};
use super::schema::Schema;
use super::sigv4::{Authorization, DATE};

/// The fixed current time for signature checks: 2023-11-14T22:13:20Z.
const NOW_MS: i64 = 1_700_000_000_000;

/// Parses the JSON `document` as the protobuf message type with index `place`, and checks that valid JSON survives a
/// round trip through protobuf. Returns whether the document was valid.
pub fn transcoder(place: u16, document: &[u8]) -> bool {
    let names: Vec<&str> = Schema::get().names().collect();
    let name = names[usize::from(place) % names.len()];
    let index = Schema::get().message(name).expect("the message is in the schema");
    let Ok(message) = read(index, document) else { return false };
    let written = |message: &[u8]| {
        let mut document = Vec::new();
        write(index, message, TimeFormat::EpochSeconds, &mut document)
            .expect("the reader produces valid protobuf");
        document
    };
    let once = written(&message);
    let again = read(index, &once).expect("the writer produces valid JSON");
    assert_eq!(once, written(&again), "{name}");
    true
}

/// Reads arbitrary bytes as XML and as a URL-encoded form, which must not panic. Returns whether they are a valid form
/// for the message type with the index `place`.
pub fn form(place: u16, form: &[u8]) -> bool {
    let names: Vec<&str> = Schema::get().names().collect();
    let name = names[usize::from(place) % names.len()];
    let index = Schema::get().message(name).expect("the message is in the schema");
    let _ = super::rest_xml::read(index, serde_json::Map::new(), form);
    let Ok((document, unknown)) = super::form::document(index, form) else { return false };
    read(index, document.to_string().as_bytes()).is_ok() && unknown.is_none()
}

/// Reads arbitrary bytes as CBOR, which must not panic. Returns whether they are valid for the message type with the
/// index `place`.
pub fn cbor(place: u16, body: &[u8]) -> bool {
    let names: Vec<&str> = Schema::get().names().collect();
    let name = names[usize::from(place) % names.len()];
    let index = Schema::get().message(name).expect("the message is in the schema");
    super::cbor::read(index, body).is_ok()
}

/// Checks that an arbitrary signature fails verification against a secret that the sender does not know. Returns
/// whether the headers could be parsed.
pub fn signature(value: &str, date: &str, body: &[u8]) -> bool {
    super::s3::fuzz(value, body);
    let Ok(authorization) = Authorization::parse(value) else { return false };
    let request = http::Request::post("/").header("host", "berth").header(DATE, date).body(());
    let Ok(request) = request else { return false };
    let verdict = authorization.verify(&request.into_parts().0, body, "a secret that nobody guesses", NOW_MS);
    assert!(verdict.is_err(), "{value}");
    true
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng};

    use super::*;

    const AUTHORIZATION: &str = "AWS4-HMAC-SHA256 Credential=BKADMIN/20231114/us-east-1/ecs/aws4_request, \
        SignedHeaders=host;x-amz-date, \
        Signature=99efe71b27b3d0238acf04fca1863f70019b439e9507a2ab088ba0c306b2b7cb";
    const DATE_TIME: &str = "20231114T221320Z";
    /// Fragments of JSON and signature syntax that `damage` inserts.
    const PIECES: [&[u8]; 16] = [
        b"{",
        b"}",
        b"[",
        b"]",
        b"\"",
        b",",
        b":",
        b"null",
        b"-1e308",
        b"18446744073709551616",
        b"\\u0000",
        b"\xff",
        b"=",
        b"/",
        b";",
        b"",
    ];

    /// Applies one random mutation: flips a bit, deletes or duplicates a range, or inserts one of `PIECES`.
    fn damage(bytes: &mut Vec<u8>, rng: &mut StdRng) {
        if bytes.is_empty() {
            return;
        }
        let from = rng.random_range(0..bytes.len());
        let to = rng.random_range(from..bytes.len().min(from + 40)) + 1;
        match rng.random_range(0..4) {
            0 => bytes[from] ^= 1 << rng.random_range(0..8),
            1 => drop(bytes.drain(from..to)),
            2 => {
                let part = bytes[from..to].to_vec();
                bytes.splice(to..to, part);
            }
            _ => drop(bytes.splice(from..from, PIECES[rng.random_range(0..PIECES.len())].iter().copied())),
        }
    }

    /// Returns one valid JSON document for each message of the schema.
    fn documents(seed: u64) -> Vec<Vec<u8>> {
        let document = |name: &str| {
            let message = super::super::json::tests::random_message(name, seed);
            let index = Schema::get().message(name).expect("the message is in the schema");
            let mut document = Vec::new();
            write(index, &message, TimeFormat::EpochSeconds, &mut document)
                .expect("the message is valid protobuf");
            document
        };
        Schema::get().names().map(document).collect()
    }

    #[test]
    fn a_damaged_document_is_rejected_or_round_trips() {
        let (mut read, mut all) = (0, 0);
        for seed in 0..10 {
            let mut rng = StdRng::seed_from_u64(seed);
            for (place, mut document) in documents(seed).into_iter().enumerate() {
                let place = u16::try_from(place).expect("the message index fits in a u16");
                assert!(transcoder(place, &document), "undamaged it can be read");
                for _ in 0..3 {
                    damage(&mut document, &mut rng);
                    read += usize::from(transcoder(place, &document));
                    all += 1;
                }
            }
        }
        assert!(
            0 < read && read < all,
            "{read} of {all} could be read: the damage is too great or too small"
        );
    }

    #[test]
    fn a_damaged_form_is_rejected_or_parsed() {
        let whole = b"Filter.1.Name=vpc-id&Filter.1.Value.1=x&Filter.1.Value.2=y%20z&MaxResults=5";
        let names: Vec<&str> = Schema::get().names().collect();
        let place = names.iter().position(|name| *name == "berth.ec2.v1.DescribeSubnetsRequest");
        let place = u16::try_from(place.expect("the message is in the schema"))
            .expect("the message index fits in a u16");
        let (mut read, all) = (0, 2_000);
        for seed in 0..all {
            let mut damaged = whole.to_vec();
            damage(&mut damaged, &mut StdRng::seed_from_u64(seed));
            read += u64::from(form(place, &damaged));
        }
        assert!(0 < read && read < all, "{read} of {all} could be read");
    }

    #[test]
    fn damaged_cbor_is_rejected_or_parsed() {
        let (mut read, mut all) = (0, 0);
        for (place, name) in Schema::get().names().enumerate() {
            let message = super::super::json::tests::random_message(name, 1);
            let index = Schema::get().message(name).expect("the message is in the schema");
            let mut document = Vec::new();
            write(index, &message, TimeFormat::EpochSeconds, &mut document)
                .expect("the message is valid protobuf");
            let mut body = super::super::cbor::write(index, &document);
            let place = u16::try_from(place).expect("the message index fits in a u16");
            assert!(cbor(place, &body), "{name}: undamaged it can be read");
            damage(&mut body, &mut StdRng::seed_from_u64(u64::from(place)));
            read += usize::from(cbor(place, &body));
            all += 1;
        }
        assert!(0 < read && read < all, "{read} of {all} could be read");
    }

    #[test]
    fn a_damaged_signature_is_rejected() {
        let (mut read, all) = (0, 20_000);
        for seed in 0..all {
            let mut rng = StdRng::seed_from_u64(seed);
            let (mut value, mut date) = (AUTHORIZATION.as_bytes().to_vec(), DATE_TIME.as_bytes().to_vec());
            damage(&mut value, &mut rng);
            damage(&mut date, &mut rng);
            let (value, date) = (String::from_utf8_lossy(&value), String::from_utf8_lossy(&date));
            read += u64::from(signature(&value, &date, b"{}"));
        }
        assert!(
            0 < read && read < all,
            "{read} of {all} could be read: the damage is too great or too small"
        );
    }
}
