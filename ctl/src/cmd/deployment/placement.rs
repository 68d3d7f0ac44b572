//! The `--priority` and `--placement-strategy` flags of the commands that deploy a service.

use berth_client::placement::{self, Choice};
use berth_proto::ecs::v1::PlacementStrategyList;
use clap::Args;

use crate::failure::Failure;

#[derive(Debug, Default, Args)]
pub(crate) struct PlacementArgs {
    /// From -1000 to 1000. When room is short, tasks of a lower priority are stopped [default for a new service: 0, or -100 with --expires]
    #[arg(long, value_parser = placement::priority, allow_negative_numbers = true, value_name = "NUMBER")]
    pub(crate) priority: Option<i32>,
    /// spread=zone, spread=FIELD, binpack=cpu, binpack=memory, random or default; several are applied in order
    #[arg(long, value_parser = placement::choice, value_name = "STRATEGY")]
    placement_strategy: Vec<Choice>,
}

// === impl PlacementArgs ===

impl PlacementArgs {
    pub(crate) fn strategies(&self) -> Result<Option<PlacementStrategyList>, Failure> {
        placement::strategies(&self.placement_strategy).map_err(Failure::usage)
    }
}
