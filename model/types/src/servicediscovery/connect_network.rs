//! The addresses and security group ids of Service Connect, on which controllers and agents agree.

use core::net::Ipv4Addr;

use crate::ec2::network::Block;

/// The range of Service Connect virtual IPs. It is link-local, like the address of the task endpoint, and otherwise
/// unused.
pub const RANGE: Block = Block::containing(Ipv4Addr::new(169, 254, 176, 0), 20);

/// The address at which tasks reach their host's proxy, for listeners that are not bound to a specific address. It is
/// the first address of `RANGE`, so it is never assigned to a Service Connect port.
pub const PROXY: Ipv4Addr = Ipv4Addr::new(169, 254, 176, 0);

/// The id prefix of the implicit security groups that let proxies reach a task's port.
pub const PORT_GROUP: &str = "sg-connect";

/// Whether `id` is one of the implicit security groups that admit proxies to a port.
pub fn is_port_group(id: &str) -> bool {
    id.starts_with(PORT_GROUP)
}
