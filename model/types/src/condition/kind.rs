//! The kinds of conditions. A name is part of stored ids and of metrics, so it never changes.

use std::time::Duration;

const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// In a cure, backticks enclose a whole command. It is for the operator's machine, unless "on HOST" follows.
///
/// Each row has the name, the section of `berth status`, and the usual delay in seconds and cure.
macro_rules! kinds {
    ($($kind:ident: $name:literal, $section:literal, $seconds:expr, $cure:literal;)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Kind { $($kind),* }

        impl Kind {
            pub const ALL: &[Self] = &[$(Self::$kind),*];

            pub const fn name(self) -> &'static str { match self { $(Self::$kind => $name),* } }

            pub const fn section(self) -> &'static str { match self { $(Self::$kind => $section),* } }

            pub const fn delay(self) -> Duration {
                Duration::from_secs(match self { $(Self::$kind => $seconds),* })
            }

            pub const fn cure(self) -> &'static str { match self { $(Self::$kind => $cure),* } }
        }
    };
}

kinds! {
    NoLeader: "no-leader", "controllers", 0,
        "start a majority of the controllers. If they are lost for good, see docs/operate/controllers.md";
    ControllerDown: "controller-down", "controllers", MINUTE,
        "run `systemctl restart berth-controller` on HOST";
    ControllerClock: "controller-clock", "controllers", 10 * MINUTE,
        "correct the machine's clock. If that clock is right, run `berth controller reset-time`";
    StateDiffers: "state-differs", "controllers", 0,
        "see \"States that differ\" in docs/operate/controllers.md";
    StateRolledBack: "state-rolled-back", "controllers", 30,
        "stop all controllers, and start one with --recover, as in \"Recover from quorum loss\" in docs/operate/controllers.md. The hosts then follow this state, and stop the tasks that it does not know";
    StateSize: "state-size", "controllers", 5 * MINUTE,
        "run `berth disk prune`, delete unused resources, or raise --state-budget-mib on the controllers";
    LimitNear: "limit-near", "controllers", 5 * MINUTE,
        "delete those that are unused";
    ReconcilerStuck: "reconciler-stuck", "controllers", 5 * MINUTE,
        "change or delete the resource that `berth reconciler list` names, and report the error as a bug";
    ContentMissing: "content-missing", "controllers", HOUR,
        "make room on its disk. If no controller has them, push or delete them; see docs/deploy/images.md";
    CannotStart: "cannot-start", "hosts", 30,
        "correct that on HOST. It then starts by itself";
    HostLost: "host-lost", "hosts", 30,
        "start the machine, or run `systemctl restart berth-agent` on HOST. If the machine is gone, run `berth uninstall --lost HOST`";
    HostImpaired: "host-impaired", "hosts", 2 * MINUTE,
        "correct the cause, and run `berth doctor HOST` to check the host";
    PortClosed: "port-closed", "hosts", 5 * MINUTE,
        "allow TCP port NUMBER in the firewalls of the host and the provider. If it is closed or limited on purpose, run COMMANDS";
    HostCopied: "host-copied", "hosts", 0,
        "turn the copy off, or run `berth install DESTINATION --new-host NAME` to make it a new host. To replace the original without losing writes, see \"Resize or move a machine\" in docs/operate/hosts.md";
    HostAddressChanged: "host-address-changed", "hosts", 0,
        "run `berth install DESTINATION`, which updates your profile and the hosts' firewalls. This notice ends after an hour";
    HostRolledBack: "host-rolled-back", "hosts", 0,
        "repeat the changes that you made on the host since the snapshot. This notice ends after an hour";
    UsageUnknown: "usage-unknown", "hosts", 10 * MINUTE,
        "run `journalctl --unit berth-agent` on HOST, and correct the cause or replace the tasks that it names";
    HostDraining: "host-draining", "hosts", DAY,
        "run `berth instance activate INSTANCE`, or remove the host";
    HostRemoved: "host-removed", "hosts", DAY,
        "run `berth instance deregister INSTANCE --force`";
    NoHosts: "no-hosts", "hosts", DAY,
        "add one with `berth install DESTINATION`, where DESTINATION is what ssh takes";
    NoSpareRoom: "no-spare-room", "hosts", HOUR,
        "add a host, reserve less, or lower the priority of other services; `berth what-if HOST` has the details";
    CapacityGroup: "capacity-group", "hosts", 10 * MINUTE,
        "correct the driver or the group's settings; `berth capacity activities GROUP` has the details";
    ServiceUnhealthy: "service-unhealthy", "services", 5 * MINUTE,
        "correct what `berth service events SERVICE` and `berth logs SERVICE` show, or run `berth service rollback SERVICE`";
    DeploymentFailed: "deployment-failed", "services", DAY,
        "deploy a corrected version, or run `berth service rollback SERVICE`";
    DeploymentStuck: "deployment-stuck", "services", 15 * MINUTE,
        "add a host, or lower what the service reserves or requires";
    ReleaseFailed: "release-failed", "services", 0,
        "deploy a corrected version, or run `berth rollback PROJECT`";
    ReleaseStuck: "release-stuck", "services", 0,
        "correct what it waits for, or run `berth cancel PROJECT`";
    ImageUnavailable: "image-unavailable", "services", 30,
        "run `berth image copy IMAGE`, which copies it from a host into Berth's registry, or push it again";
    RegistryUnavailable: "registry-unavailable", "services", 30,
        "run `berth image login REGISTRY` with a valid token, or run `berth image copy IMAGE`";
    SecretUnavailable: "secret-unavailable", "services", MINUTE,
        "restore it, or let the service's execution role read it again";
    ReplicasShareHost: "replicas-share-host", "services", HOUR,
        "run `berth service rebalance SERVICE`, which moves a task or says why it cannot";
    PriorityAboveCeiling: "priority-above-ceiling", "services", HOUR,
        "run `berth service update SERVICE --priority 0`. To keep the priority, an administrator then sets it again";
    TaskWaiting: "task-waiting", "services", 15 * MINUTE,
        "correct what `berth task explain TASK` shows, or stop the task";
    HostDisk: "host-disk", "disks", 10 * MINUTE,
        "run `berth disk prune`, delete what `berth disk` shows, or enlarge the disk";
    ControllerDisk: "controller-disk", "disks", 10 * MINUTE,
        "run `berth disk prune`, delete what `berth disk` shows, or enlarge the disk";
    KeptCopy: "kept-copy", "disks", DAY,
        "delete it once you no longer need it; `berth disk` shows its size and the command";
    Certificate: "certificate", "certificates", 10 * MINUTE,
        "correct the cause, and Berth orders it again";
    CertificateFile: "certificate-file", "certificates", 0,
        "replace it with a current one";
    DomainUnrouted: "domain-unrouted", "certificates", 10 * MINUTE,
        "run `berth domain add SERVICE NAME` again, or remove the domain";
    VersionsMixed: "versions-mixed", "versions", DAY,
        "`berth upgrade` brings all hosts to one";
    TimeZonesOld: "time-zones-old", "versions", DAY,
        "run `berth upgrade`, or give the controllers --time-zones /usr/share/zoneinfo";
    Backup: "backup", "backups", 5 * MINUTE,
        "correct the cause, and run `berth backup run`";
    BackupHistory: "backup-history", "backups", 0,
        "if this installation is a copy, turn it off. Otherwise run `berth backup enable --take-over`, which keeps the backups of both histories. A restore then asks which one you mean";
    ImageUnsaved: "image-unsaved", "backups", DAY,
        "run `berth image push IMAGE` where Docker has the image, and deploy the name that it prints";
    Ingress: "ingress", "ingress", 10 * MINUTE,
        "correct the cause or the settings that `berth ingress describe` shows, and run `berth ingress check`";
    Reboot: "reboot", "reboots", DAY,
        "run `berth reboot HOST`, or correct what the reboot waits for";
    GroupSharesHost: "group-shares-host", "groups", DAY,
        "move the volume of one member to another host; see docs/deploy/storage.md";
    VolumeWriters: "volume-writers", "volumes", DAY,
        "give each service its own volume, or declare that they share it; see docs/deploy/storage.md";
    VolumeRolledBack: "volume-rolled-back", "volumes", 0,
        "run `berth backup restore VOLUME` to return to the backup, or run `berth volume accept VOLUME` to keep this data";
    AccessRules: "access-rules", "access", DAY,
        "change what `berth iam enforce --dry-run` lists, and run `berth iam enforce`";
    AccessKeyExpiry: "access-key-expiry", "access", 0,
        "replace it with a key from `berth key create --role ROLE`, and run `berth key delete KEY`";
    ScheduleFailed: "schedule-failed", "automation", 0,
        "correct the cause, and run `berth schedule run NAME`";
    StackFailed: "stack-failed", "automation", HOUR,
        "correct what `berth stack events NAME` shows, and update or delete the stack";
    RuleFailing: "rule-failing", "automation", 15 * MINUTE,
        "correct or remove the target that `berth rule describe NAME --bus BUS` shows";
    Alarm: "alarm", "automation", DAY,
        "correct what the alarm measures, or change or delete the alarm";
    WebhookFailing: "webhook-failing", "notifications", 15 * MINUTE,
        "correct or replace it, and run `berth notify test`";
    HeartbeatFailing: "heartbeat-failing", "notifications", 10 * MINUTE,
        "correct the monitor, or run `berth notify heartbeat URL` with its address";
}
