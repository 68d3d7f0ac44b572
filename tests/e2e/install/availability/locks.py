"""A reboot of m1 waits for dpkg, and for a lock of logind that is taken while its tasks stop."""

import time

from machines import apply, berth, boot_id, run, until

PACKAGE = r"""mkdir -p slow/DEBIAN; chmod -R 755 slow
printf 'Package: slow\nVersion: 1\nArchitecture: all\nMaintainer: none\nDescription: slow\n' >slow/DEBIAN/control
printf '#!/bin/sh\ntouch /run/reboot-required; until [ -e /run/go ]; do sleep 1; done\n' >slow/DEBIAN/postinst
chmod 755 slow/DEBIAN/postinst; dpkg-deb --build slow /run/slow.deb; systemd-run dpkg --install /run/slow.deb"""


def waits(*words):
    status = berth("reboot status")
    assert all(word in status for word in words), status


apply("shop", services={"db": {"image": "berth-shell:1", "command": ["sleep", "9999"], "stop_grace_period": "20s"}})
before = boot_id("m1")
run("m1", PACKAGE)
# With a window, the status says what a reboot would wait for.
berth(time.strftime("reboot window --day %a", time.gmtime(time.time() + 3 * 86_400)))
until(lambda: waits("REQUIRED", "dpkg (process"))
berth("reboot m1 --no-wait")
waits("QUEUED", "dpkg (process")
run("m1", "touch /run/go")
until(lambda: waits("STOPPING"))
run("m1", "systemd-run --unit dump systemd-inhibit --what shutdown --why 'a dump' sleep 999")
until(lambda: waits("REBOOTING", "blocks shutdowns: a dump"))
assert boot_id("m1") == before and "stopping" not in run("m1", "systemctl is-system-running", status=None)
run("m1", "systemctl stop dump", status=None)
until(lambda: boot_id("m1") != before)
until(lambda: berth("reboot status --output name") == "")
assert "install ok installed" in run("m1", "dpkg --status slow")
