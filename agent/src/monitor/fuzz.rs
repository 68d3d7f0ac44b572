//! Properties that must hold for any record of the sensor. Checked by a target in `tests/fuzz/` and by a test.

use super::detector::describe;
use super::event::{ANCESTORS, EVENT_BYTES, TEXT_BYTES, decode};
use crate::runtime::observer::Profile;

/// Asserts that exactly the records of the right size are decoded, and that their detections are within the limits of
/// the protocol. Returns the number of detections.
pub fn record(bytes: &[u8]) -> usize {
    assert_eq!(decode(bytes).is_some(), bytes.len() == EVENT_BYTES);
    let mut whole = bytes.to_vec();
    whole.resize(EVENT_BYTES, 0);
    let event = decode(&whole).expect("the record has the size of an event");
    for signal in &event.signals {
        let found = describe(&Profile::default(), &event, *signal, 1_800_000_000_000);
        assert!(found.lineage.len() <= ANCESTORS);
        let processes = found.process.iter().chain(&found.lineage);
        let texts = processes.flat_map(|process| [&process.name, &process.executable_path, &process.pwd]);
        for text in texts.chain(found.context.values()) {
            assert!(text.chars().count() <= TEXT_BYTES && !text.contains('\0'), "{text:?}");
        }
    }
    event.signals.len()
}

#[cfg(test)]
mod tests {
    use berth_process::entropy::Entropy;

    use super::*;

    #[test]
    fn any_record_gives_bounded_detections() {
        let entropy = Entropy::seeded(7);
        let mut detections = record(&[0xff; EVENT_BYTES]) + record(&[]);
        for round in 0..300 {
            let mut bytes = vec![0; EVENT_BYTES - 1 + round % 3];
            entropy.fill(&mut bytes);
            // More zeros make shorter names and deeper paths.
            bytes.iter_mut().filter(|byte| usize::from(**byte) < round % 40).for_each(|byte| *byte = 0);
            detections += record(&bytes);
        }
        assert!(detections > 1_000, "{detections}");
    }
}
