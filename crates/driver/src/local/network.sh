#!/bin/sh
# The network of the local driver: up PORTS MASQUERADE | down | attach HOST PID | detach HOST. Each can be repeated.
#
# The bridge is in a namespace of its own, so that this computer's firewall does not filter traffic between machines.
set -eu
: "${NAME:?}" "${SUBNET:?}" "${GATEWAY:?}"

remove_links() {
    ip link delete "$NAME" 2>/dev/null || true
    [ ! -e "/run/netns/$NAME" ] || ip netns delete "$NAME"
}

# The interface comes up last, so it is complete if it is up.
create_links() {
    [ -z "$(ip link show dev "$NAME" up 2>/dev/null)" ] || return 0
    remove_links
    ip netns add "$NAME"
    ip link add "$NAME" type veth peer name uplink netns "$NAME"
    printf '%s\n' 'link add br0 up type bridge' 'link set uplink master br0 up' | ip -n "$NAME" -batch -
    ip address add "$GATEWAY/24" dev "$NAME"
    echo 1 >"/proc/sys/net/ipv4/conf/$NAME/route_localnet"
    ip link set "$NAME" up
}

# Machines reach the controllers' ports on 127.0.0.1 through the gateway's address, and no other port of loopback.
create_table() {
    nft -f - <<END
table ip $NAME { set controllers { type inet_service; }; }
flush table ip $NAME
table ip $NAME {
    chain guard {
        type filter hook prerouting priority raw;
        iifname "$NAME" ip daddr 127.0.0.0/8 drop
        iifname "$NAME" ip saddr 127.0.0.0/8 drop
    }
    chain inbound {
        type nat hook prerouting priority dstnat - 10;
        iifname "$NAME" ip daddr $GATEWAY tcp dport @controllers dnat to 127.0.0.1
    }
    chain outbound {
        type nat hook postrouting priority srcnat;
        $([ "$2" = false ] || echo "ip saddr $SUBNET oifname != \"berth*\" masquerade")
    }
}
${1:+add element ip $NAME controllers { $1 \}}
END
}

# Docker sets the policy of FORWARD to DROP, which only a rule in that chain overrides.
forward_rules() {
    "$1" FORWARD -i "$NAME" -j ACCEPT
    "$1" FORWARD -o "$NAME" -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
}

add_rule() {
    iptables -w -C "$@" 2>/dev/null || iptables -w -A "$@"
}

remove_rule() {
    while iptables -w -D "$@" 2>/dev/null; do :; done
}

detach() {
    ip -n "$NAME" link delete "port$1" 2>/dev/null || true
}

case $1 in
up)
    create_table "$2" "$3"
    create_links
    [ "$3" = false ] || forward_rules add_rule
    ;;
down)
    remove_links
    forward_rules remove_rule
    nft "table ip $NAME; delete table ip $NAME"
    ;;
attach)
    detach "$2"
    # The hardware address follows from the IP address, so neighbours' ARP caches stay valid when it is reused.
    ip -n "$NAME" link add "port$2" type veth peer name eth0 address "$(printf 02:62:00:00:00:%02x "$2")" netns "$3"
    ip -n "$NAME" link set "port$2" master br0 up
    ;;
detach) detach "$2" ;;
esac
