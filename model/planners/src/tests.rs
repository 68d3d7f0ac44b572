//! Tests of commands that planners issue, from the plan to the state.

mod instances;
mod responses;
mod secrets;
