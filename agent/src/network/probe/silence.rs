//! Notices when one of the two nearest hosts in the ring stops answering (docs/design/host-failures.md).
//!
//! Time is counted in steps of the probe loop, so a stall of this agent counts as one step.

use std::collections::BTreeMap;

use berth_types::ec2::network::Block;

use super::echo::Received;
use crate::limits::PROBE_SILENT_STEPS;

/// The steps since each neighbour was last heard. One that was never heard is absent: a firewall may hide it.
#[derive(Debug, Default)]
pub(super) struct Silence(BTreeMap<Block, u32>);

// === impl Silence ===

impl Silence {
    /// Records the packets of one step, and returns the neighbours to report.
    pub(super) fn step(&mut self, neighbours: &[Block], received: &[Received]) -> Vec<Block> {
        self.0.retain(|block, steps| {
            *steps = steps.saturating_add(1);
            neighbours.contains(block)
        });
        for block in neighbours {
            // Only replies count, because only they would keep coming if the neighbour's agent were paused.
            if received.iter().any(|it| matches!(it, Received::Reply(echo) if echo.to == block.first())) {
                self.0.insert(*block, 0);
            }
        }
        let silent = self.0.iter().filter(|(_, steps)| PROBE_SILENT_STEPS.contains(steps));
        silent.map(|(block, _)| *block).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::echo::{Echo, SMALL_BYTES, Way};
    use super::*;

    /// Returns the steps, out of 100, in which a neighbour is reported.
    fn reported(packet: impl Fn(u32, Echo) -> Option<Received>) -> Vec<u32> {
        let (block, mut silence): (Block, _) = ("10.80.1.0/24".parse().unwrap(), Silence::default());
        let echo =
            Echo { way: Way::Host, round: 0, from: block.first(), to: block.first(), bytes: SMALL_BYTES };
        (0..100).filter(|step| silence.step(&[block], packet(*step, echo).as_slice()) == [block]).collect()
    }

    #[test]
    fn a_neighbour_is_reported_from_three_to_twelve_seconds_after_its_last_reply() {
        let steps = reported(|step, echo| (step == 0).then_some(Received::Reply(echo)));
        assert_eq!(steps, Vec::from_iter(12..48));
    }

    #[test]
    fn a_reply_ends_the_report() {
        let steps = reported(|step, echo| (step == 0 || step >= 14).then_some(Received::Reply(echo)));
        assert_eq!(steps, [12, 13]);
    }

    #[test]
    fn a_lossy_link_and_a_firewall_are_not_reported() {
        assert!(reported(|step, echo| (step % 10 == 0).then_some(Received::Reply(echo))).is_empty());
        assert!(reported(|step, echo| (step == 0).then_some(Received::Request(echo))).is_empty());
    }
}
