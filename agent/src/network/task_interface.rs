//! Configures the task's end of its veth pair, from inside the task's network namespace.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use rtnetlink::packet_route::route::RouteScope;
use rtnetlink::{Handle, LinkUnspec, RouteMessageBuilder};

use super::kernel::{TASK_INTERFACE, index, put_neighbour};
use super::link::{HOST_MAC, TaskLink};
use super::namespace::Namespace;
use super::{GATEWAY, ipv6};

/// Sets the address, the gateway and the routes of the task's interface.
pub(super) async fn configure(link: &TaskLink) -> Result<(), String> {
    let (pid, address, ipv6) = (link.pid, link.address, link.ipv6);
    let work = move || async move {
        if ipv6.is_some() {
            // Docker disables IPv6 in a namespace that it has not connected.
            ["lo", TASK_INTERFACE].into_iter().try_for_each(ipv6::sysctl::enable)?;
        }
        let (connection, handle, _unasked) =
            rtnetlink::new_connection().map_err(|error| format!("open a netlink connection: {error}"))?;
        // Cancel-safe: the connection is not needed once all requests have completed.
        tokio::select! {
            _ = connection => Err("the netlink connection closed".to_owned()),
            done = set_up(&handle, address, ipv6) => {
                done.map_err(|error| format!("set up {TASK_INTERFACE} of process {pid}: {error}"))
            }
        }
    };
    Namespace::OfProcess(pid).run(work).await
}

async fn set_up(handle: &Handle, address: Ipv4Addr, ipv6: Option<Ipv6Addr>) -> Result<(), rtnetlink::Error> {
    for name in ["lo", TASK_INTERFACE] {
        let up = LinkUnspec::new_with_ifindex(index(handle, name).await?).up().build();
        handle.link().change(up).execute().await?;
    }
    let eth0 = index(handle, TASK_INTERFACE).await?;
    handle.address().replace_ip(eth0, IpAddr::V4(address), 32).execute().await?;
    if let Some(address) = ipv6 {
        ipv6::routes::set_up_task(handle, eth0, address).await?;
    }
    put_neighbour(handle, eth0, GATEWAY.into(), HOST_MAC).await?;
    let to_gateway = RouteMessageBuilder::<Ipv4Addr>::new_static()
        .destination_prefix(GATEWAY, 32)
        .output_interface(eth0)
        .scope(RouteScope::Link);
    handle.route().replace(to_gateway.build()).execute().await?;
    let to_all = RouteMessageBuilder::<Ipv4Addr>::new_static().gateway(GATEWAY).output_interface(eth0);
    handle.route().replace(to_all.build()).execute().await
}
