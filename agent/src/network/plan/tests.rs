//! Tests that a plan reaches the desired state, so that planning again yields no steps.

use super::*;

const TASK: &str = "berth0123456789";

fn block(text: &str) -> Block {
    text.parse().expect("the CIDR block is valid")
}

fn address(text: &str) -> Ipv4Addr {
    text.parse().expect("the address is valid")
}

fn task() -> TaskLink {
    TaskLink::new("0123456789abcdef", address("100.64.0.1"), 42)
}

fn peer(block_text: &str, at: &str) -> Peer {
    Peer { block: block(block_text), address: address(at), public_key: None, behind_nat: false }
}

/// Returns the peer with a WireGuard public key added.
fn keyed(peer: Peer, key: u8) -> Peer {
    Peer { public_key: Some(PublicKey::new([key; 32])), ..peer }
}

fn wanted(tasks: Vec<TaskLink>, peers: Vec<Peer>) -> Desired {
    Desired { tasks, block: Some(block("100.64.0.0/24")), peers: Some(peers), ..Desired::default() }
}

/// Returns a host with the address 10.0.0.1 in 10.0.0.0/24, and without any of Berth's links or routes.
fn host() -> Observed {
    let own = address("10.0.0.1");
    let subnet = Subnet { block: block("10.0.0.0/24"), own, link: "eth0".to_owned() };
    Observed { subnets: vec![subnet], ..Observed::default() }
}

/// Simulates the steps and returns the resulting kernel state.
fn after(mut observed: Observed, steps: &[Step]) -> Observed {
    let link = |address| Link { index: 7, is_up: true, address };
    for step in steps.iter().cloned() {
        match step {
            Step::RemoveLink(name) => {
                observed.links.remove(&name);
                observed.mtus.remove(&name);
                observed.routes.retain(|route| route.link != name);
                observed.neighbours.retain(|one| one.link != name);
                if name == OVERLAY {
                    observed.forwarding.clear();
                }
                if name == TUNNEL {
                    observed.tunnels = None;
                }
            }
            Step::AddTaskLink(task, _) => {
                observed.links.insert(task.name, link(None));
            }
            Step::AddOverlay(own) => {
                observed.links.insert(OVERLAY.to_owned(), link(Some(own)));
            }
            Step::AddTunnel(own) => {
                observed.links.insert(TUNNEL.to_owned(), link(Some(own)));
            }
            Step::AddressLink(name, own) => {
                observed.links.get_mut(name).expect("the link exists").address = Some(own);
            }
            Step::SetMtu(name, mtu) => {
                assert!(observed.links.contains_key(name), "it needs its link");
                observed.mtus.insert(name.to_owned(), mtu);
            }
            Step::SetTunnels(tunnels) => {
                assert!(observed.links.contains_key(TUNNEL), "they need their link");
                observed.tunnels = Some(tunnels);
            }
            Step::SetLinkUp(name) => observed.links.get_mut(&name).expect("the link exists").is_up = true,
            Step::RemoveRoute(route) => assert!(observed.routes.remove(&route), "{route:?}"),
            Step::RemoveNeighbour(one) => assert!(observed.neighbours.remove(&one), "{one:?}"),
            Step::RemoveForwarding(one) => assert!(observed.forwarding.remove(&one), "{one:?}"),
            Step::PutNeighbour(one) => assert!(observed.neighbours.insert(one)),
            Step::PutForwarding(one) => assert!(observed.forwarding.insert(one)),
            Step::PutRoute(route) => {
                observed.routes.retain(|other| other.to != route.to);
                observed.routes.insert(route);
            }
        }
    }
    observed
}

/// Simulates the plan, and asserts that planning again yields no steps.
fn settle(desired: &Desired, observed: Observed) -> Observed {
    let steps = plan(desired, &observed);
    let settled = after(observed, &steps);
    assert_eq!(plan(desired, &settled), [], "after {steps:?}");
    settled
}

#[test]
fn a_task_has_a_link_a_neighbour_and_a_route() {
    let steps = plan(&wanted(vec![task()], Vec::new()), &host());
    let neighbour = Neighbour { link: TASK.to_owned(), address: task().address, mac: task().mac_address() };
    let route = Route { to: block("100.64.0.1/32"), via: None, link: TASK.to_owned() };
    assert_eq!(
        steps,
        [Step::AddTaskLink(task(), 1_500), Step::PutNeighbour(neighbour), Step::PutRoute(route)]
    );
}

#[test]
fn same_subnet_peers_are_routed_directly_and_others_over_the_overlay() {
    let settled = settle(
        &wanted(Vec::new(), vec![peer("100.64.1.0/24", "10.0.0.2"), peer("100.64.2.0/24", "10.9.0.2")]),
        host(),
    );
    let routes: Vec<_> = settled.routes.iter().map(|route| (route.link.as_str(), route.via)).collect();
    assert_eq!(routes, [("eth0", Some(address("10.0.0.2"))), (OVERLAY, Some(address("100.64.2.0")))]);
    assert_eq!(settled.links[OVERLAY].address, Some(address("100.64.0.0")));
    let hosts: Vec<_> = settled.forwarding.iter().map(|one| one.host).collect();
    assert_eq!(hosts, [address("10.9.0.2")]);
}

#[test]
fn the_overlay_exists_only_for_peers_in_other_subnets() {
    let settled = settle(&wanted(Vec::new(), vec![peer("100.64.1.0/24", "10.9.0.2")]), host());
    assert!(settled.links.contains_key(OVERLAY));
    let settled = settle(&wanted(Vec::new(), vec![peer("100.64.1.0/24", "10.0.0.2")]), settled);
    assert!(settled.links.is_empty() && settled.forwarding.is_empty());
    assert_eq!(settled.routes.len(), 1);
}

#[test]
fn a_peer_that_is_this_host_needs_nothing() {
    for at in ["10.0.0.1", "127.0.0.1"] {
        assert_eq!(plan(&wanted(Vec::new(), vec![peer("100.64.1.0/24", at)]), &host()), []);
    }
}

#[test]
fn externally_removed_state_is_restored() {
    let wanted =
        wanted(vec![task()], vec![peer("100.64.1.0/24", "10.0.0.2"), peer("100.64.2.0/24", "10.9.0.2")]);
    let whole = settle(&wanted, host());
    let broken: [fn(&mut Observed); 6] = [
        |it| it.routes.clear(),
        |it| it.neighbours.clear(),
        |it| it.forwarding.clear(),
        |it| it.links.retain(|name, _| name != OVERLAY),
        |it| it.links.get_mut(TASK).expect("the task link exists").is_up = false,
        |it| it.links.get_mut(OVERLAY).expect("the overlay link exists").address = None,
    ];
    for break_it in broken {
        let mut observed = whole.clone();
        break_it(&mut observed);
        let repaired = settle(&wanted, observed);
        assert_eq!((&repaired.routes, &repaired.neighbours), (&whole.routes, &whole.neighbours));
        assert_eq!(repaired.links.keys().collect::<Vec<_>>(), whole.links.keys().collect::<Vec<_>>());
    }
}

#[test]
fn unused_links_and_routes_are_removed() {
    let whole = settle(&wanted(vec![task()], vec![peer("100.64.2.0/24", "10.9.0.2")]), host());
    let settled = settle(&wanted(Vec::new(), Vec::new()), whole);
    assert!(settled.links.is_empty() && settled.routes.is_empty() && settled.neighbours.is_empty());
}

#[test]
fn routes_to_peers_stay_until_a_controller_sends_the_peers() {
    let peers = vec![peer("100.64.1.0/24", "10.0.0.2"), peer("100.64.2.0/24", "10.9.0.2")];
    let whole = settle(&wanted(vec![task()], peers), host());
    let unknown = Desired { tasks: vec![task()], ..Desired::default() };
    assert_eq!(plan(&unknown, &whole), []);
    let bare = Desired::default();
    assert_eq!(plan(&bare, &whole), [Step::RemoveLink(TASK.to_owned())]);
}

#[test]
fn a_peer_that_moved_is_found_at_its_new_address() {
    let settled = settle(&wanted(Vec::new(), vec![peer("100.64.1.0/24", "10.0.0.2")]), host());
    let settled = settle(&wanted(Vec::new(), vec![peer("100.64.1.0/24", "10.0.0.3")]), settled);
    let ways: Vec<_> = settled.routes.iter().map(|route| route.via).collect();
    assert_eq!(ways, [Some(address("10.0.0.3"))]);
}

#[test]
fn overlay_only_uses_the_overlay_within_a_subnet_too() {
    let peers = vec![peer("100.64.1.0/24", "10.0.0.2")];
    let wanted = Desired { overlay_only: true, ..wanted(Vec::new(), peers) };
    let settled = settle(&wanted, host());
    assert!(settled.routes.iter().all(|route| route.link == OVERLAY) && settled.routes.len() == 1);
}

/// Returns a desired state with encryption enabled and a WireGuard key for this host.
fn encrypted(tasks: Vec<TaskLink>, peers: Vec<Peer>) -> Desired {
    Desired { encrypted: true, public_key: Some(PublicKey::new([1; 32])), ..wanted(tasks, peers) }
}

#[test]
fn encrypted_peers_are_reached_through_tunnels_in_any_subnet() {
    let peers =
        [("100.64.1.0/24", "10.0.0.2"), ("100.64.2.0/24", "10.9.0.2")].map(|(block, at)| peer(block, at));
    let open = settle(&wanted(Vec::new(), peers.to_vec()), host());
    let peers = vec![keyed(peers[0], 2), keyed(peers[1], 3)];
    let settled = settle(&encrypted(Vec::new(), peers), open);
    assert_eq!(settled.links.keys().collect::<Vec<_>>(), [TUNNEL]);
    assert!(settled.routes.len() == 2 && settled.routes.iter().all(|route| route.link == TUNNEL));
    assert!(settled.neighbours.is_empty(), "nobody has a hardware address there");
    let tunnels = settled.tunnels.expect("the tunnels are configured");
    let ends: Vec<_> = tunnels
        .peers
        .iter()
        .map(|end| {
            (end.host.unwrap().to_string(), end.blocks.iter().map(Block::to_string).collect::<String>())
        })
        .collect();
    let expected = [("10.0.0.2:7412", "100.64.1.0/24"), ("10.9.0.2:7412", "100.64.2.0/24")];
    assert_eq!(ends, expected.map(|(host, block)| (host.to_owned(), block.to_owned())));
}

#[test]
fn an_encrypted_peer_gets_no_route_unless_both_hosts_have_keys() {
    let unkeyed = peer("100.64.1.0/24", "10.0.0.2");
    assert_eq!(plan(&encrypted(Vec::new(), vec![unkeyed]), &host()), []);
    let unable = Desired { public_key: None, ..encrypted(Vec::new(), vec![keyed(unkeyed, 2)]) };
    assert_eq!(plan(&unable, &host()), []);
    let open = settle(&wanted(Vec::new(), vec![unkeyed]), host());
    assert!(settle(&unable, open).routes.is_empty(), "what led there in the clear is gone");
}

#[test]
fn external_changes_to_tunnels_are_reverted() {
    let peers =
        vec![keyed(peer("100.64.1.0/24", "10.0.0.2"), 2), keyed(peer("100.64.2.0/24", "10.9.0.2"), 3)];
    let wanted = encrypted(vec![task()], peers);
    let whole = settle(&wanted, host());
    let tunnels = |it: &mut Observed, change: fn(&mut Tunnels)| {
        change(it.tunnels.as_mut().expect("the tunnels are configured"))
    };
    let broken: [&dyn Fn(&mut Observed); 7] = [
        &|it| it.routes.clear(),
        &|it| *it = after(it.clone(), &[Step::RemoveLink(TUNNEL.to_owned())]),
        &|it| it.links.get_mut(TUNNEL).expect("the tunnel link exists").address = None,
        &|it| it.tunnels = None,
        &|it| tunnels(it, |tunnels| tunnels.port = 51_820),
        &|it| tunnels(it, |tunnels| tunnels.own = PublicKey::new([9; 32])),
        &|it| tunnels(it, |tunnels| tunnels.peers.clear()),
    ];
    for break_it in broken {
        let mut observed = whole.clone();
        break_it(&mut observed);
        let repaired = settle(&wanted, observed);
        assert_eq!((&repaired.routes, &repaired.tunnels), (&whole.routes, &whole.tunnels));
        assert_eq!(repaired.links[TUNNEL].address, whole.links[TUNNEL].address);
    }
}

#[test]
fn a_new_key_of_a_peer_replaces_its_old_key() {
    let at = peer("100.64.1.0/24", "10.0.0.2");
    let before = settle(&encrypted(Vec::new(), vec![keyed(at, 2)]), host());
    let steps = plan(&encrypted(Vec::new(), vec![keyed(at, 3)]), &before);
    let [Step::SetTunnels(tunnels)] = steps.as_slice() else { panic!("{steps:?}") };
    assert_eq!(tunnels.peers.iter().map(|end| end.public_key).collect::<Vec<_>>(), [PublicKey::new([3; 32])]);
}

#[test]
fn tunnels_are_removed_without_peers_but_stay_while_peers_are_unknown() {
    let whole = settle(&encrypted(vec![task()], vec![keyed(peer("100.64.1.0/24", "10.0.0.2"), 2)]), host());
    let unknown = Desired { tasks: vec![task()], ..Desired::default() };
    assert_eq!(plan(&unknown, &whole), []);
    let settled = settle(&encrypted(vec![task()], Vec::new()), whole);
    assert_eq!(settled.links.keys().collect::<Vec<_>>(), [TASK]);
}

#[test]
fn a_subnet_address_is_routed_like_the_block_of_its_instance() {
    let peers =
        vec![keyed(peer("100.64.1.0/24", "10.0.0.2"), 2), keyed(peer("100.64.2.0/24", "10.9.0.2"), 3)];
    let routed = BTreeMap::from([
        (peers[0].block, vec![address("10.1.0.4")]),
        (peers[1].block, vec![address("10.1.0.5")]),
    ]);
    let links = |observed: &Observed| {
        Vec::from_iter(
            observed.routes.iter().filter(|route| route.to.prefix() == 32).map(|route| route.link.clone()),
        )
    };
    let open = settle(&Desired { routed: routed.clone(), ..wanted(Vec::new(), peers.clone()) }, host());
    assert_eq!(links(&open), ["eth0", OVERLAY]);
    let tunnelled = settle(&Desired { routed, ..encrypted(Vec::new(), peers.clone()) }, open.clone());
    assert_eq!(links(&tunnelled), [TUNNEL; 2]);
    assert!(
        tunnelled.tunnels.expect("the tunnels are configured").peers.iter().all(|end| end.blocks.len() == 2)
    );
    assert!(links(&settle(&wanted(Vec::new(), peers), open)).is_empty());
}

#[test]
fn the_mtu_of_the_overlay_and_of_new_tasks_follows_the_path() {
    let path = |mtu| vec![Path { to: block("10.9.0.0/16"), mtu }];
    let mut desired = wanted(Vec::new(), vec![peer("100.64.1.0/24", "10.9.0.2")]);
    let settled = settle(&desired, Observed { paths: path(1_500), ..host() });
    assert_eq!(settled.mtus[OVERLAY], 1_450);
    let smaller = Observed { paths: path(1_400), ..settled };
    assert_eq!(plan(&desired, &smaller), [Step::SetMtu(OVERLAY, 1_350)]);
    desired.tasks.push(task());
    assert!(plan(&desired, &smaller).contains(&Step::AddTaskLink(task(), 1_350)));
    desired.mtu = Some(1_300);
    assert_eq!(settle(&desired, smaller).mtus[OVERLAY], 1_250);
}

#[test]
fn an_overwritten_mtu_of_the_tunnel_is_restored() {
    let desired = encrypted(Vec::new(), vec![keyed(peer("100.64.1.0/24", "10.0.0.2"), 2)]);
    let mut observed = settle(&desired, host());
    observed.mtus.insert(TUNNEL.to_owned(), 1_420);
    assert_eq!(plan(&desired, &observed), [Step::SetMtu(TUNNEL, 1_440)]);
}

#[test]
fn the_side_behind_nat_opens_the_tunnel() {
    let at = Some(SocketAddrV4::new(address("10.9.0.2"), tunnel::PORT));
    let rows = [(false, false, at, 0), (true, false, at, 25), (false, true, None, 0), (true, true, at, 0)];
    for (own, behind_nat, endpoint, keepalive_s) in rows {
        let other = Peer { behind_nat, ..keyed(peer("100.64.1.0/24", "10.9.0.2"), 2) };
        let desired = Desired { behind_nat: own, ..encrypted(Vec::new(), vec![other]) };
        let mut observed = settle(&desired, host());
        let peers = &mut observed.tunnels.as_mut().expect("the tunnels are configured").peers;
        let end = peers.pop_first().expect("there is a peer");
        assert_eq!((end.host, end.keepalive_s), (endpoint, keepalive_s));
        peers.insert(TunnelPeer { host: Some(SocketAddrV4::new(address("203.0.113.9"), 40_000)), ..end });
        assert_eq!(plan(&desired, &observed).is_empty(), endpoint.is_none(), "a learnt endpoint stays");
    }
}

#[test]
fn a_host_with_a_new_block_gets_a_new_overlay() {
    let before = wanted(Vec::new(), vec![peer("100.64.1.0/24", "192.0.2.2")]);
    let observed = after(host(), &plan(&before, &host()));
    let desired = Desired { block: Some(block("100.64.2.0/24")), ..before };
    let steps = plan(&desired, &observed);
    assert_eq!(steps[..2], [Step::RemoveLink(OVERLAY.to_owned()), Step::AddOverlay(address("100.64.2.0"))]);
    assert_eq!(plan(&desired, &after(observed, &steps)), []);
}
