#!/bin/sh
# Reports what a container sees, as lines of NAME: VALUE. The arguments are the host name and the address of the service
# api, and the host name of the service db.
lookup() { nslookup -type=a -timeout=3 "$@" 2>/dev/null | sed -n '/^Name:/,$s/^Address: *//p' | head -n 1; }
resolves() { if [ -n "$(lookup "$@")" ]; then echo yes; else echo no; fi; }
same() { if [ "$1" = "$2" ]; then echo yes; else echo no; fi; }
setting() { sed -n "s/^$1 //p" /etc/resolv.conf; }
reverse=$(nslookup -type=ptr "$(echo "$2" | awk -F . '{ print $4 "." $3 "." $2 "." $1 }').in-addr.arpa." | sed -n 's/.*name = //p')

echo "service: $(resolves api.)"
echo "service.network: $(resolves api.probe_default.)"
echo "container-name: $(resolves probe-api-1.)"
echo "peer-hostname: $(same "$(lookup "$1.")" "$2")"
echo "writer-hostname: $(resolves "$3.")"
echo "other-network: $(resolves apart.)"
echo "reverse-lookup: $(same "$(lookup "$reverse")" "$2")"
echo "docker-resolver: $(resolves api. 127.0.0.11)"
echo "docker-resolver-tcp: $(nc -w 2 127.0.0.11 53 </dev/null >/dev/null && echo yes)"
nc -l -p 53 &
echo "own-port-53: $(resolves api. 127.0.0.11) $(kill $! && echo listening)"
echo "reverse-name: $reverse"
echo "service-address: $(same "$(lookup api.)" "$2")"
echo "hostname: $(hostname | sed 's/^[0-9a-f]\{12\}$/container id/')"
echo "resolv.conf: $(setting nameserver), $(setting search)"
echo "interfaces: $(grep -o '^ *\(eth[0-9]*\|lo\):' /proc/net/dev | sort | xargs)"
echo "mtu: $(cat /sys/class/net/eth0/mtu)"
echo "variables: $(env | cut -d = -f 1 | sort | xargs)"
echo "user: $(id -u) $(id -G) $PWD $(umask)"
echo "capabilities: $(grep -E '^(CapEff|NoNewPrivs|Seccomp):' /proc/self/status | xargs)"
echo "first-process: $(xargs -0 </proc/1/cmdline)"
echo "shared-memory: $(df -k /dev/shm | awk 'NR == 2 { print $2 }')"
echo "dockerenv: $(ls /.dockerenv)"
echo "open-files: $(awk '/open files/ { print $4, $5 }' /proc/self/limits)"
echo "unprivileged: $(cat /proc/sys/net/ipv4/ip_unprivileged_port_start /proc/sys/net/ipv4/ping_group_range | xargs)"
