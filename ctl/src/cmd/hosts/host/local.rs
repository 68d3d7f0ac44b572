//! The commands of `berth host` that change the machine on which they run. They need no controller.

use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::path::Path;

use berth_process::boot::COPY_MARKER;
use berth_process::own_address;

use crate::context::Context;
use crate::environment_file::{CONFIG_DIR, Environment};
use crate::failure::{Exit, Failure, OrUsage as _};

const UNITS: [&str; 3] = ["controller", "proxy", "agent"];
const ENDPOINT_FLAGS: [&str; 5] =
    ["--advertise", "--listen", "--ops-listen", "--aws-listen", "--controllers"];

pub(super) async fn set_address(context: &Context, address: Ipv4Addr) -> Result<Exit, Failure> {
    if address.is_loopback()
        || address.is_unspecified()
        || address.is_multicast()
        || !own_address::is_local(address)
    {
        return Err(Failure::usage(format!("other hosts cannot reach this machine at {address}"))
            .hint("run this on the host itself, with an address that `ip address` shows there"));
    }
    let mut units = configured()?;
    let mut former = Vec::new();
    for (_, environment) in &units {
        former.extend(environment.get("--address").and_then(|it| it.parse::<Ipv4Addr>().ok()));
        let advertised = environment.get("--advertise").or_else(|| environment.get("--listen"));
        former.extend(advertised.as_deref().and_then(own_address::of_endpoint));
    }
    // The agent is last, so that its flag still has the former address after an interruption.
    for (unit, environment) in &mut units {
        for flag in ENDPOINT_FLAGS {
            let value = environment.get(flag).map(|list| replace(&list, &former, address));
            environment.set(flag, value.as_deref())?;
        }
        environment.set("--address", (*unit == "agent").then(|| address.to_string()).as_deref())?;
        environment.store()?;
    }
    restart(&units).await?;
    context.output.note(&format!("This host now uses {address}. Its containers kept running."));
    Ok(Exit::Success)
}

pub(super) async fn take_over(context: &Context) -> Result<Exit, Failure> {
    let units = configured()?;
    for (unit, _) in &units {
        let marker = format!("/var/lib/berth-{unit}/{COPY_MARKER}");
        match std::fs::remove_file(&marker) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            removed => removed.or_usage(|| format!("removing {marker}"))?,
        }
    }
    restart(&units).await?;
    context.output.note("This machine takes the host's place, unless the other one still runs. `berth status` shows the result.");
    context.output.note(
        "It lacks the writes since its snapshot. Keep the original's disk until you know that you do not need them.",
    );
    Ok(Exit::Success)
}

fn configured() -> Result<Vec<(&'static str, Environment)>, Failure> {
    let mut units = Vec::new();
    for unit in UNITS {
        units.push((unit, Environment::load(Path::new(CONFIG_DIR).join(format!("{unit}.env")))?));
    }
    units.retain(|(_, environment)| !environment.flags().is_empty());
    if units.is_empty() {
        return Err(Failure::usage(format!("{CONFIG_DIR} configures no server on this machine"))
            .hint("run this as root on the host itself"));
    }
    Ok(units)
}

/// Restarts those of the units that run.
async fn restart(units: &[(&str, Environment)]) -> Result<(), Failure> {
    let mut command = tokio::process::Command::new("systemctl");
    command.arg("try-restart").args(units.iter().map(|(unit, _)| format!("berth-{unit}")));
    if command.status().await.is_ok_and(|status| status.success()) {
        return Ok(());
    }
    Err(Failure::usage("systemctl did not restart Berth's servers")
        .hint("the change is stored; restart them yourself"))
}

/// Replaces the `former` addresses in a list of `HOST:PORT`.
fn replace(list: &str, former: &[Ipv4Addr], new: Ipv4Addr) -> String {
    let endpoints = list.split(',').map(|endpoint| match endpoint.split_once(':') {
        Some((host, port)) if host.parse().is_ok_and(|it| former.contains(&it)) => format!("{new}:{port}"),
        _ => endpoint.to_owned(),
    });
    Vec::from_iter(endpoints).join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_former_address_is_replaced() {
        let replaced =
            replace("10.0.0.1:1,10.0.0.11:2,c:3,[::]:4", &[[10, 0, 0, 1].into()], [10, 0, 0, 9].into());
        assert_eq!(replaced, "10.0.0.9:1,10.0.0.11:2,c:3,[::]:4");
    }
}
