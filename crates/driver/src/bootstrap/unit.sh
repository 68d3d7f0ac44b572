#!/bin/sh
# The end of the script that cloud-init runs early in every boot. bootstrap.rs sets $machine and $join, the join script.

# cloud-init runs the user's scripts and the join once, so a script that reboots would prevent the join. This unit
# starts after those scripts in every boot, until the join has succeeded.
[ -d /run/systemd/system ] || exit 0
[ "$(cat /var/lib/berth-join/installed 2>/dev/null)" != "${machine?}" ] || exit 0
set -e
cat >/etc/systemd/system/berth-join.service <<'UNIT'
[Unit]
Description=Join this machine to Berth
# With the default dependencies there would be a cycle, because cloud-final.service starts after multi-user.target.
DefaultDependencies=no
Wants=network-online.target
After=basic.target network-online.target cloud-final.service
Conflicts=shutdown.target
Before=shutdown.target
ConditionPathExists=/var/lib/berth-join/join
StartLimitIntervalSec=0

[Service]
User=root
ExecStart=/bin/sh -c '/bin/sh /var/lib/berth-join/join && rm /var/lib/berth-join/join'
Restart=on-failure
RestartSec=5
RestartPreventExitStatus=2
StandardOutput=journal+console

[Install]
WantedBy=multi-user.target
UNIT
(umask 077 && mkdir -p /var/lib/berth-join && printf %s "${join:?}" >/var/lib/berth-join/join)
systemctl enable berth-join.service
# Otherwise a power cut could leave the mark below without the files above.
sync -f /etc /var/lib
systemctl start --no-block berth-join.service
printf '%s\n' "$machine" >/var/lib/berth-join/installed
