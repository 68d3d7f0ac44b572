#!/usr/bin/env bash
# Builds a guest image for the libvirt driver: Debian 12 with cloud-init, Docker and Berth.
#   guest-image.sh PACKAGE.deb IMAGE.qcow2
# It needs root, mmdebstrap, grub-pc-bin, fdisk and qemu-utils.
# BERTH_GUEST_BASE names a tar file that caches everything but Berth between builds.
set -euo pipefail
PATH=$PATH:/usr/sbin:/sbin

PACKAGES=linux-image-cloud-amd64,systemd-sysv,systemd-resolved,systemd-timesyncd,udev,dbus,kmod,apparmor,e2fsprogs
PACKAGES+=,cloud-init,cloud-guest-utils,fdisk,openssh-server,sudo,ca-certificates,curl,docker.io,iproute2,iptables,nftables
GRUB=/usr/lib/grub/i386-pc

die() { printf '%s\n' "guest-image: $*" >&2; exit 1; }

# `need COMMAND PACKAGE`
need() { command -v "$1" >/dev/null || die "$1 is not installed: apt-get install $2"; }

configure() {
    local root=$1
    echo '/dev/vda1 / ext4 defaults 0 1' >"$root/etc/fstab"
    echo '127.0.0.1 localhost' >"$root/etc/hosts"
    ln -sf /run/systemd/resolve/stub-resolv.conf "$root/etc/resolv.conf"
    printf '%s\n' '[Match]' 'Name=en*' '[Network]' 'DHCP=ipv4' >"$root/etc/systemd/network/lan.network"
    systemctl --quiet --root "$root" enable systemd-networkd
    # Only the seed disk is read, never a metadata service.
    printf '%s\n' 'datasource_list: [NoCloud, None]' 'network: {config: disabled}' 'locale: false' \
        >"$root/etc/cloud/cloud.cfg.d/99-berth.cfg"
    # Each machine generates its own.
    : >"$root/etc/machine-id"
    rm -f "$root"/etc/ssh/ssh_host_* "$root/etc/hostname" "$root/var/lib/dbus/machine-id"
}

[ $# = 2 ] || { sed -n '2,5p' "$0"; exit 2; }
[ -f "$1" ] || die "there is no package $1"
[ "$(id -u)" = 0 ] || die "run this as root"
need mmdebstrap mmdebstrap
need sfdisk fdisk
[ -f $GRUB/boot.img ] || die "GRUB is not installed: apt-get install grub-pc-bin"
need qemu-img qemu-utils
need mke2fs e2fsprogs

scratch=$(mktemp -d "$2.XXXXXX")
trap 'rm -rf "$scratch"' EXIT
base=${BERTH_GUEST_BASE:-$scratch/base.tar}
if [ ! -f "$base" ]; then
    mmdebstrap --quiet --variant=minbase --include="$PACKAGES" bookworm "$scratch/new.tar"
    mv "$scratch/new.tar" "$base"
fi

root=$scratch/root
mkdir "$root"
tar -C "$root" --numeric-owner --xattrs --xattrs-include='*' -xf "$base"
cp "$1" "$root/berth.deb"
chroot "$root" dpkg --install /berth.deb >/dev/null
rm "$root/berth.deb"
configure "$root"

# cloud-init grows the partition to the shape's disk size.
truncate -s 4G "$scratch/disk"
echo 'start=2048, bootable' | sfdisk --quiet "$scratch/disk"
mke2fs -q -t ext4 -E offset=1048576 -d "$root" "$scratch/disk" 4095M
# GRUB fits between the partition table and the partition. Debian's kernel packages maintain the two links.
printf '%s\n' 'linux /vmlinuz root=/dev/vda1 ro console=ttyS0 quiet' 'initrd /initrd.img' boot >"$scratch/grub.cfg"
grub-mkimage -O i386-pc -p '(hd0,msdos1)/boot' -c "$scratch/grub.cfg" -o "$scratch/core.img" biosdisk part_msdos ext2 linux boot
dd if=$GRUB/boot.img of="$scratch/disk" bs=440 count=1 conv=notrunc status=none
dd if="$scratch/core.img" of="$scratch/disk" bs=512 seek=1 conv=notrunc status=none
qemu-img convert -f raw -O qcow2 "$scratch/disk" "$scratch/image"
mv "$scratch/image" "$2"
