//! Tests of host port range allocation.

use super::*;

const DYNAMIC: (u16, u16) = (40_000, 40_019);

fn launch(name: &str, ranges: &[&str]) -> ContainerSpec {
    let mapping =
        |range: &&str| ecs::PortMapping { container_port_range: Some((*range).into()), ..Default::default() };
    let port_mappings = ranges.iter().map(mapping).collect();
    let definition = ecs::ContainerDefinition { port_mappings, ..Default::default() };
    let network_mode = ecs::NetworkMode::Bridge;
    ContainerSpec { name: name.into(), definition, network_mode, ..Default::default() }
}

fn choose(
    ranges: &Arc<RangeAllocator>,
    container_spec: &ContainerSpec,
    taken: &[u16],
    busy: &[u16],
) -> Result<RangeReservation, Error> {
    let taken = Requirements { tcp_ports: taken.iter().copied().collect(), ..Default::default() };
    let is_free = |udp: bool, port| udp || !busy.contains(&port);
    ranges.choose(container_spec, &PortConstraints { dynamic: DYNAMIC, taken: &taken, is_free: &is_free })
}

fn hosts(range_reservation: &RangeReservation) -> Vec<String> {
    range_reservation.published.iter().map(|published| published.host.to_string()).collect()
}

#[test]
fn a_range_avoids_used_and_reserved_ports() {
    let ranges = Arc::default();
    let chosen = choose(&ranges, &launch("a", &["8000-8004"]), &[40_002], &[40_008]).unwrap();
    assert_eq!(hosts(&chosen), ["40003-40007"]);
}

#[test]
fn a_reserved_range_is_not_given_to_another_container() {
    let ranges = Arc::default();
    let first = choose(&ranges, &launch("a", &["8000-8004", "9000-9001"]), &[], &[]).unwrap();
    assert_eq!(hosts(&first), ["40000-40004", "40005-40006"]);
    first.transfer_to("id-a");
    let second = choose(&ranges, &launch("b", &["8000-8009"]), &[], &[]).unwrap();
    assert_eq!(hosts(&second), ["40007-40016"]);
    assert!(choose(&ranges, &launch("c", &["8000-8004"]), &[], &[]).is_err());
    ranges.release("id-a");
    let third = choose(&ranges, &launch("c", &["8000-8004"]), &[], &[]).unwrap();
    assert_eq!(hosts(&third), ["40000-40004"]);
}

#[test]
fn dropping_a_reservation_releases_its_ports() {
    let ranges = Arc::default();
    drop(choose(&ranges, &launch("a", &["8000-8019"]), &[], &[]).unwrap());
    assert!(choose(&ranges, &launch("b", &["8000-8019"]), &[], &[]).is_ok());
}

#[test]
fn the_error_names_the_port_count_and_the_dynamic_range() {
    let refused = choose(&Arc::default(), &launch("a", &["8000-8020"]), &[], &[]).err();
    let text = "21 contiguous host ports unavailable for protocol tcp, dynamic port range 40000-40019";
    assert_eq!(refused, Some(Error::Rejected(text.into())));
}

#[test]
fn a_port_with_a_listener_is_not_free() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    assert!(!is_free(false, listener.local_addr().unwrap().port()));
    let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
    assert!(!is_free(true, socket.local_addr().unwrap().port()));
}

#[test]
fn ranges_round_trip_through_a_label() {
    let published = [
        PublishedRange {
            container: PortRange::new(8000, 10).unwrap(),
            host: PortRange::new(49_200, 10).unwrap(),
            udp: false,
        },
        PublishedRange {
            container: PortRange::new(53, 1).unwrap(),
            host: PortRange::new(49_300, 1).unwrap(),
            udp: true,
        },
    ];
    let label = PublishedRange::to_label(&published);
    assert_eq!(label, "8000-8010:49200-49210/tcp,53-54:49300-49301/udp");
    assert_eq!(PublishedRange::from_label(&label), published);
    assert!(PublishedRange::from_label("nonsense,1-2:3-9/tcp").is_empty());
}
