//! The finding types that the controllers accept. Source: GuardDuty user guide, "Runtime Monitoring finding types".

pub const LOW: u8 = 2;
pub const MEDIUM: u8 = 5;
pub const HIGH: u8 = 8;

/// The name and severity of each type, and what the container did. The last type is Berth's own.
pub const ALL: &[(&str, u8, &str)] = &[
    ("Execution:Runtime/NewBinaryExecuted", MEDIUM, "ran a program that is not in its image"),
    ("Execution:Runtime/NewLibraryLoaded", MEDIUM, "loaded a library that is not in its image"),
    ("Execution:Runtime/ReverseShell", HIGH, "started a shell that reads from a network connection"),
    ("Execution:Runtime/SuspiciousShellCreated", LOW, "started an interactive shell"),
    ("DefenseEvasion:Runtime/FilelessExecution", MEDIUM, "ran a program from memory"),
    ("DefenseEvasion:Runtime/ProcessInjection.Ptrace", MEDIUM, "used ptrace on another process"),
    ("DefenseEvasion:Runtime/ProcessInjection.Proc", HIGH, "opened another process's memory for writing"),
    ("DefenseEvasion:Runtime/ProcessInjection.VirtualMemoryWrite", HIGH, "wrote to another process's memory"),
    ("DefenseEvasion:Runtime/PtraceAntiDebugging", LOW, "asked to be traced, which keeps debuggers out"),
    ("DefenseEvasion:Runtime/KernelModuleLoaded", HIGH, "tried to load a kernel module"),
    ("PrivilegeEscalation:Runtime/DockerSocketAccessed", MEDIUM, "accessed the container engine's socket"),
    ("PrivilegeEscalation:Runtime/ElevationToRoot", MEDIUM, "became root through a set-uid program"),
    ("PrivilegeEscalation:Runtime/ContainerMountsHostDirectory", MEDIUM, "tried to mount a host directory"),
    (
        "PrivilegeEscalation:Runtime/CGroupsReleaseAgentModified",
        HIGH,
        "tried to set a cgroup's release agent",
    ),
    ("PrivilegeEscalation:Runtime/RuncContainerEscape", HIGH, "tried to escape through runc"),
    ("PrivilegeEscalation:Runtime/UserfaultfdUsage", MEDIUM, "called userfaultfd"),
    ("UnauthorizedAccess:Runtime/MetadataDNSRebind", HIGH, "resolved a name to the metadata address"),
    (
        "UnauthorizedAccess:Runtime/UnauthorizedExec",
        MEDIUM,
        "was entered by a process that Berth did not authorise",
    ),
];

/// Returns the severity of a type, and what the container did.
pub fn find(name: &str) -> Option<(u8, &'static str)> {
    ALL.iter().find(|(known, ..)| *known == name).map(|(_, severity, action)| (*severity, *action))
}
