// SPDX-License-Identifier: MIT OR GPL-2.0-only
// The maps that the sensor shares with the agent, and how an event is written. `event.rs` and `sensor.rs` have the
// same layouts.

enum signal {
    ENTRY, SCRIPT, NEW_BINARY, NEW_LIBRARY, FILELESS, REVERSE_SHELL, SERVICE_SHELL, ENGINE_SOCKET, ELEVATION, MOUNT,
    RELEASE_AGENT, USERFAULTFD, PTRACE_WRITE, PROC_WRITE, MEMORY_WRITE, TRACE_ME, MODULE, RUNC_ESCAPE, SIGNALS,
};
#define BIT(signal) (1u << (signal))

enum {
    TEXT = 256, ANCESTORS = 4, PATH_DEPTH = 24, CGROUP_DEPTH = 12, PID_LEVELS = 4, RING_BYTES = 2 << 20,
    // The events a second of one signal in one container. The lower limit applies while the ring is half full, which
    // leaves the other half to quiet containers.
    RATE = 200, RATE_UNDER_PRESSURE = 4,
};
#define SECOND 1000000000ull

struct container {
    // Since the boot.
    u64 watched_at_ns;
    // Since 1970. A file that has changed later is new.
    u64 started_at_ns;
    // How many bytes at the end of a command line to hash, to recognise the health check.
    u64 check_bytes;
    u64 second, spent[SIGNALS];
};

struct member {
    u64 container;
    // The start time of the ancestor that entered the container, 0 if that was not seen, or RUNTIME_HOOK.
    u64 entry;
};
#define RUNTIME_HOOK (~0ull)

struct version { u64 container, inode, changed_at_ns; };

struct process {
    u64 started_at_ns;
    u32 pid, namespace_pid, uid, euid;
    char name[16];
    // A path is a list of names from the file up to the root. Each ends with a zero byte, and so does the list.
    char executable[TEXT];
};

struct event {
    struct member member;
    u64 at_ns, inode, changed_at_ns, modified_at_ns, size, arguments_hash;
    u32 signals, ancestors, number, cursor;
    u8 peer_address[16];
    u16 peer_port, peer_family;
    char file_system[20];
    struct process processes[1 + ANCESTORS];
    char directory[TEXT], library[TEXT], text[TEXT], mount_target[TEXT];
};
_Static_assert(sizeof(struct event) == 2624, "event.rs has this size");

struct { int (*type)[RINGBUF]; int (*max_entries)[RING_BYTES]; } events SEC(".maps");
// By the first 16 digits of the container's id.
MAP(containers, HASH, 4096, u64, struct container);
// By process id.
MAP(members, HASH, 32768, u32, struct member);
// Files that look new, but which the agent has found to equal the image's.
MAP(unchanged, LRU_HASH, 4096, struct version, u8);
enum { LOST_EVENTS, AGENT_PID_NAMESPACE };
MAP(numbers, ARRAY, 2, u32, u64);

INLINE void count_loss(void) {
    u64 *lost = map_lookup(&numbers, &(u32){LOST_EVENTS});
    if (lost) __sync_fetch_and_add(lost, 1);
}

// Returns the watched container after which a cgroup is named: `ID`, or `docker-ID.scope` with the systemd driver. The
// id is known before the container starts, which the cgroup's number is not.
GLOBAL u64 container_named(u64 group) {
    u8 name[24] = {};
    const char *text = GET(GET((struct cgroup *)group, kn), name);
    if (read_kernel_text(name, sizeof name, text) < (long)sizeof name) return 0;
    if (name[6] == '-') read_kernel(name, 16, text + 7);
    u64 key = 0;
    for (int i = 0; i < 16; i++) key = key << 4 | (((name[i] & 15) + 9 * (name[i] >> 6)) & 15);
    return map_lookup(&containers, &key) ? key : 0;
}

// The outermost match counts, because a container may choose the names of the cgroups below its own.
GLOBAL u64 container_above(u64 group) {
    u64 found = 0;
    LOOP (int i = 0; i < CGROUP_DEPTH; i++) {
        struct cgroup_subsys_state *parent = GET((struct cgroup *)group, self.parent);
        if (!parent) break;
        found = container_named(group) ?: found;
        group = (u64)GET(parent, cgroup);
    }
    return found;
}

// Looks in the cgroup v2 hierarchy, and then in that of v1's pids controller.
GLOBAL u64 container_of(u64 task) {
    struct css_set *set = GET((struct task_struct *)task, cgroups);
    struct cgroup *unified = GET(set, dfl_cgrp);
    u64 found = container_above((u64)unified);
    if (found) return found;
    void *slot = (void *)set + OFFSET(css_set, subsys) + 8 * PIDS_CONTROLLER;
    struct cgroup *pids = GET(AT(struct cgroup_subsys_state *, slot), cgroup);
    return pids == unified ? 0 : container_above((u64)pids);
}

INLINE struct task_struct *parent_of(struct task_struct *task) { return GET(GET(task, real_parent), group_leader); }

INLINE struct upid *pid_at(struct pid *pid, u64 level) { return (void *)pid + OFFSET(pid, numbers) + level * SIZE(upid); }

INLINE u32 namespace_pid(struct task_struct *task) {
    struct pid *pid = GET(task, thread_pid);
    return GET(pid_at(pid, GET(pid, level)), nr);
}

// Returns the process id as the agent sees it. A host can be a container itself.
GLOBAL u32 host_pid(u64 task) {
    struct pid *pid = GET((struct task_struct *)task, thread_pid);
    u64 *wanted = map_lookup(&numbers, &(u32){AGENT_PID_NAMESPACE});
    if (!wanted) return 0;
    LOOP (u32 level = 0; level < PID_LEVELS && level <= GET(pid, level); level++)
        if (GET(GET(pid_at(pid, level), ns), ns.inum) == *wanted) return GET(pid_at(pid, level), nr);
    return GET(pid_at(pid, 0), nr);
}

// Returns whether any of the signals is within its rate.
GLOBAL int spend(u64 key, u64 signals) {
    struct container *container = map_lookup(&containers, &key);
    if (!container) return 0;
    u64 second = boot_time_ns() / SECOND, allowed = 0;
    if (container->second != second) {
        container->second = second;
        __builtin_memset(container->spent, 0, sizeof container->spent);
    }
    u64 rate = ring_query(&events, 0) > RING_BYTES / 2 ? RATE_UNDER_PRESSURE : RATE;
    // Without branches, each of which would double the verifier's work.
    LOOP (int i = 0; i < SIGNALS; i++) {
        allowed |= signals >> i & (container->spent[i] - rate) >> 63;
        container->spent[i] += signals >> i & 1;
    }
    return allowed;
}

// The position is kept in the event, where the verifier does not follow its possible values.
static __attribute__((noinline)) int write_path(struct event *event, char *to, struct path *path) {
    volatile u32 *cursor = &event->cursor;
    struct dentry *entry = GET(path, dentry);
    struct mount *mount = (void *)GET(path, mnt) - OFFSET(mount, mnt);
    *cursor = 0;
    LOOP (int i = 0; i < PATH_DEPTH; i++) {
        if (entry == GET(mount, mnt.mnt_root)) {
            struct mount *above = GET(mount, mnt_parent);
            if (above == mount) break;
            entry = GET(mount, mnt_mountpoint);
            mount = above;
            continue;
        }
        u64 at = *cursor & (TEXT - 1);
        long length = read_kernel_text(to + at, (TEXT - 1 - at) & (TEXT - 1), GET(entry, d_name.name));
        if (length <= 0) break;
        *cursor += length;
        struct dentry *parent = GET(entry, d_parent);
        if (parent == entry) break;
        entry = parent;
    }
    to[*cursor & (TEXT - 1)] = 0;
    return 0;
}

// Reserves an event, and describes the process and its ancestors in it.
INLINE struct event *begin_event(struct member *member, u32 signals) {
    struct event *event = spend(member->container, signals) ? ring_reserve(&events, sizeof *event, 0) : 0;
    if (!event) {
        count_loss();
        return 0;
    }
    // A failed read fills its destination with zeros.
    read_kernel(event, sizeof *event, 0);
    event->member = *member;
    event->signals = signals;
    event->at_ns = boot_time_ns();
    write_path(event, event->directory, &GET(current_task(), fs)->pwd);
    struct task_struct *task = GET(current_task(), group_leader);
    LOOP (int i = 0; i <= ANCESTORS; i++) {
        struct process *process = &event->processes[i];
        event->ancestors = i;
        process->started_at_ns = GET(task, start_boottime);
        process->pid = host_pid((u64)task);
        process->namespace_pid = namespace_pid(task);
        process->uid = GET(GET(task, cred), uid.val);
        process->euid = GET(GET(task, cred), euid.val);
        read_kernel_text(process->name, sizeof process->name, &task->comm);
        write_path(event, process->executable, &GET(GET(task, mm), exe_file)->f_path);
        task = parent_of(task);
        if (container_of((u64)task) != member->container) break;
    }
    return event;
}
