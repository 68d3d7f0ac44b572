//! Applies the commands for hosted zones and record sets.

use berth_types::route53::Command;

use crate::apply::{APPLIED, Context};
use crate::command::Reply;
use crate::state::Installation;

pub(crate) fn apply(context: &mut Context<'_, Installation>, command: &Command) -> Reply {
    context.state.route53 = context.state.route53.applied(command)?;
    APPLIED
}
