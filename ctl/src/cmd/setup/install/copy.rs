//! `berth install --new-host`: makes a machine that was refused as a copy blank, so that it is installed like any other.

use berth_proto::host::v1::Host as Joined;

use super::host::Host;
use crate::context::Context;
use crate::failure::Failure;

/// Rejects copies, which would be taken for their originals.
pub(super) fn check_none(hosts: &[Host]) -> Result<(), Failure> {
    hosts.iter().find(|host| host.facts.is_copy).map(Host::destination).map_or(Ok(()), |destination| {
        Err(Failure::rejected(format!("{destination} is a copy of another host"))
            .hint(format!("`berth install {destination} --new-host NAME` makes it a new host")))
    })
}

/// `named` are the hosts on the command line. A host that has the new name already is left alone, so this can be repeated.
pub(super) async fn renew(
    context: &Context,
    named: &mut [Host],
    name: &str,
    joined: &[Joined],
) -> Result<(), Failure> {
    let [host] = named else { return Err(Failure::usage("--new-host takes one destination")) };
    let destination = host.destination().to_owned();
    if !host.facts.is_copy && host.facts.name == name {
        return Ok(());
    }
    let problem = if !host.facts.is_copy {
        format!("{destination} has not been refused as a copy of another host")
    } else if joined.is_empty() {
        "no controller of this installation responds".to_owned()
    } else if joined.iter().any(|one| one.name == name) {
        format!("the installation already has a host named {name}")
    } else {
        let kept = host.act("removing the original's identity", &["forget_original", name]).await?;
        context.output.note(&format!(
            "{destination} is now {name}. It keeps the original's data in {}, and in the volumes that `docker volume ls` \
             shows. Berth does not use them; delete them when you no longer need them.",
            kept.lines().last().unwrap_or_default()
        ));
        host.facts = host.look().await?;
        host.find_operator().await;
        return Ok(());
    };
    Err(Failure::rejected(problem).hint("nothing was changed"))
}
