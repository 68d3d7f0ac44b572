#!/bin/sh
# A machine of an ssh pool: OpenSSH's server, which listens while the file `on` exists. Run it in a new mount namespace.
#   machine.sh SSHD DIRECTORY PORT BINARIES DOCKER_HOST
# DIRECTORY appears as /run/machine. The keys are in its parent.
set -eu
sshd=$1 directory=$2 port=$3

# Nothing that a session does reaches this computer's /etc, systemd or Docker.
mount -t tmpfs -o mode=755 machine /run
mkdir /run/sshd /run/machine /run/upper /run/work
mount --bind "$directory" /run/machine
mount -t overlay -o lowerdir=/etc,upperdir=/run/upper,workdir=/run/work etc /etc
printf '%s\n' 'root:*:0:0::/run/machine:/bin/sh' 'sshd:*:999:999::/run/sshd:/bin/false' >/etc/passwd
cd "$directory"
cat >sshd_config <<CONFIG
Port $port
HostKey $directory/../host-key
AuthorizedKeysFile $directory/../key.pub
StrictModes no
PidFile none
SetEnv PATH=$4:$PATH DOCKER_HOST=$5
CONFIG
# Since OpenSSH 9.8 and 10.0 these are separate programs, which are not installed if the server is not.
for part in session auth; do
    program=${sshd%/sbin/sshd}/lib/openssh/sshd-$part
    [ ! -x "$program" ] || echo "Sshd${part}Path $program" >>sshd_config
done
[ ! -x "${sshd%/sbin/sshd}/lib/openssh/sshd-session" ] || echo 'PerSourcePenalties no' >>sshd_config

while :; do
    until [ -e on ]; do sleep 0.1; done
    : >up
    "$sshd" -D -f sshd_config -E sshd.log &
    while [ -e on ]; do sleep 0.1; done
    kill $!
    wait
    rm up
done
