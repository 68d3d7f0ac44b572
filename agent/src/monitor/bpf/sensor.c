// SPDX-License-Identifier: MIT OR GPL-2.0-only
// The kernel's side of Runtime Monitoring. It only observes, and only the containers that the agent lists. Command lines
// and variables never leave the kernel. After a change, run `tools/sensor.sh`.

#include "kernel.h"
#include "events.h"

// The kernel offers its tracing functions only to programs with a licence that is compatible with the GPL.
char LICENSE[] SEC("license") = "Dual MIT/GPL";

enum { LISTENER_DESCRIPTORS = 64, SHELL_LINE = 64 };

// Compares bytes without a branch for each.
#define EQUAL(text, literal, length) ({ \
    u64 difference_ = 0; \
    _Pragma("unroll") for (u32 i_ = 0; i_ < (length); i_++) { difference_ |= (u8)(text)[i_] ^ (literal)[i_]; OPAQUE(difference_); } \
    !difference_; })
#define IS(text, literal) EQUAL(text, literal, sizeof literal)
#define STARTS(text, literal) EQUAL(text, literal, sizeof literal - 1)
// For a text in user memory, whose `length` includes the final zero.
#define ENDS(address, length, literal) ({ \
    char end_[sizeof literal]; \
    (length) >= (long)sizeof end_ && !read_user(end_, sizeof end_ - 1, (address) + (length) - sizeof end_) && STARTS(end_, literal); })

// === Processes ===

enum place { OUTSIDE, ENTERING, INSIDE };

INLINE int shares_mounts(struct task_struct *one, struct task_struct *other) {
    return GET(GET(one, nsproxy), mnt_ns) == GET(GET(other, nsproxy), mnt_ns);
}

INLINE void remember(struct task_struct *task, struct member *member) {
    if (map_update(&members, &(u32){GET(task, tgid)}, member, 0)) count_loss();
}

// Returns whether an unknown process in a container's cgroup belongs to the container runtime: its parent is outside,
// and it has not yet executed the container's command. Its name plays no part.
GLOBAL int is_entering(u64 address, u64 key) {
    struct task_struct *task = (void *)address, *parent = parent_of(task);
    struct container *container = map_lookup(&containers, &key);
    if (!container || container_of((u64)parent) == key) return 0;
    // An old process is a daemon that was orphaned in a shared PID namespace.
    if (GET(task, start_boottime) + 60 * SECOND < container->watched_at_ns) return 0;
    return GET(task, flags) & PF_FORKNOEXEC || shares_mounts(task, parent);
}

INLINE enum place locate(struct task_struct *task, struct member *member) {
    struct member *known = map_lookup(&members, &(u32){GET(task, tgid)});
    if (known) {
        *member = *known;
        return INSIDE;
    }
    *member = (struct member){container_of((u64)task), 0};
    if (!member->container) return OUTSIDE;
    return is_entering((u64)task, member->container) ? ENTERING : INSIDE;
}

// A child inherits its origin here, because it may get another parent later.
SEC("tp_btf/sched_process_fork") int berth_fork(u64 *context) {
    struct task_struct *child = AT(struct task_struct *, context + 1);
    if (GET(child, pid) != GET(child, tgid)) return 0;
    struct member member;
    enum place place = locate(GET(current_task(), group_leader), &member);
    if (place == OUTSIDE) return 0;
    if (place == ENTERING) {
        // The stages of runc are siblings. A real child is a hook, such as that for GPUs.
        if (container_of((u64)parent_of(child)) != member.container) return 0;
        member.entry = RUNTIME_HOOK;
    }
    remember(child, &member);
    return 0;
}

SEC("tp_btf/sched_process_exit") int berth_exit(u64 *context) {
    struct task_struct *task = current_task();
    if (!GET(GET(task, signal), live.counter)) map_delete(&members, &(u32){GET(task, tgid)});
    return 0;
}

// === Files and sockets ===

// The top bit of the nanoseconds is a flag since Linux 6.13.
#define NANOSECONDS(base, seconds, rest) (GET(base, seconds) * SECOND + (GET(base, rest) & 0x3fffffff))
#define TIME(node, name) ( \
    HAS(inode, name##_sec) ? NANOSECONDS(node, name##_sec, name##_nsec) : \
    HAS(inode___renamed, __##name) ? NANOSECONDS((struct inode___renamed *)node, __##name.tv_sec, __##name.tv_nsec) : \
    NANOSECONDS((struct inode___original *)node, name.tv_sec, name.tv_nsec))

// Returns the inode that holds a file's data, or 0 for a file of an image layer. The upper entry follows the inode in
// `struct ovl_inode`, which the kernel's BTF lacks if overlayfs is a module.
INLINE struct inode *writable_inode(struct file *file) {
    struct inode *inode = GET(file, f_inode);
    if (GET(GET(inode, i_sb), s_magic) != OVERLAYFS_MAGIC) return inode;
    struct dentry *upper = AT(struct dentry *, (void *)inode + SIZE(inode));
    return upper ? GET(upper, d_inode) : 0;
}

GLOBAL int is_new(u64 address, u64 key) {
    struct file *file = (void *)address;
    struct inode *inode = writable_inode(file), *visible = GET(file, f_inode);
    struct container *container = map_lookup(&containers, &key);
    if (!container || !inode || (GET(inode, i_mode) & S_IFMT) != S_IFREG) return 0;
    struct version version = {key, GET(inode, i_ino), TIME(inode, i_ctime)};
    if (map_lookup(&unchanged, &version)) return 0;
    struct super_block *root = GET(GET(GET(current_task(), fs), root.dentry), d_sb);
    return (inode != visible && GET(visible, i_sb) == root) || version.changed_at_ns > container->started_at_ns;
}

INLINE void describe_file(struct event *event, struct file *file) {
    struct inode *inode = writable_inode(file) ?: GET(file, f_inode);
    event->inode = GET(inode, i_ino);
    event->size = GET(inode, i_size);
    event->changed_at_ns = TIME(inode, i_ctime);
    event->modified_at_ns = TIME(inode, i_mtime);
}

GLOBAL u64 open_file(u64 task, u64 descriptor) {
    struct fdtable *table = GET(GET((struct task_struct *)task, files), fdt);
    return descriptor < GET(table, max_fds) ? AT(u64, GET(table, fd) + descriptor) : 0;
}

GLOBAL u64 ip_socket(u64 task, u64 descriptor) {
    struct file *file = (void *)open_file(task, descriptor);
    if (!file || (GET(GET(file, f_inode), i_mode) & S_IFMT) != S_IFSOCK) return 0;
    struct sock *socket = GET((struct socket *)GET(file, private_data), sk);
    u16 family = GET(socket, __sk_common.skc_family);
    return family == AF_INET || family == AF_INET6 ? (u64)socket : 0;
}

GLOBAL int listens(u64 task) {
    LOOP (int i = 0; i < LISTENER_DESCRIPTORS; i++) {
        struct sock *socket = (void *)ip_socket(task, i);
        if (socket && GET(socket, __sk_common.skc_state) == TCP_LISTEN) return 1;
    }
    return 0;
}

// === Programs ===

GLOBAL int is_shell(u64 text) {
    char name[8] = {};
    read_kernel_text(name, sizeof name, (void *)text);
    return IS(name, "sh") || IS(name, "ash") || IS(name, "bash") || IS(name, "dash") || IS(name, "zsh") ||
           IS(name, "ksh") || IS(name, "mksh") || IS(name, "csh") || IS(name, "tcsh") || IS(name, "fish");
}

// A shell is interactive if it has neither a command nor a script, and has `-i`, a terminal or a connection.
GLOBAL int is_interactive(u64 task) {
    struct mm_struct *memory = GET((struct task_struct *)task, mm);
    u64 at = GET(memory, arg_start), end = GET(memory, arg_end);
    char word[SHELL_LINE] = {};
    int is_asked = 0;
    LOOP (int i = 0; i < 6 && at < end; i++) {
        long length = read_user_text(word, sizeof word, at);
        if (length <= 0 || (i && word[0] != '-')) return 0;
        if (i && length > 2 && (word[1] == 'i' || (word[1] != '-' && word[2] == 'i'))) is_asked = 1;
        at += length;
    }
    if (at < end) return 0;
    struct inode *input = GET((struct file *)open_file(task, 0), f_inode);
    return is_asked || ip_socket(task, 0) ||
           ((GET(input, i_mode) & S_IFMT) == S_IFCHR && GET(input, i_rdev) >> 20 == PTS_MAJOR);
}

GLOBAL u32 shell_signals(u64 task, u64 key) {
    // An accepted connection inherits the backlog of its listener, and an outgoing one has none.
    struct sock *input = (void *)ip_socket(task, 0);
    if (input && GET(input, __sk_common.skc_dport) && !GET(input, sk_max_ack_backlog)) return BIT(REVERSE_SHELL);
    if (!is_interactive(task)) return 0;
    if (input) return BIT(SERVICE_SHELL);
    LOOP (int i = 0; i < ANCESTORS; i++) {
        task = (u64)parent_of((void *)task);
        if (container_of(task) != key) break;
        if (listens(task)) return BIT(SERVICE_SHELL);
    }
    return 0;
}

GLOBAL u32 program_signals(u64 address, u64 key) {
    struct task_struct *task = current_task();
    struct linux_binprm *program = (void *)address;
    struct file *file = GET(program, file);
    struct inode *inode = GET(file, f_inode);
    const u8 *name = GET(GET(file, f_path.dentry), d_name.name);
    u32 signals = 0;
    if (!GET(inode, i_nlink) && GET(GET(inode, i_sb), s_magic) == TMPFS_MAGIC) signals = BIT(FILELESS);
    else if (is_new((u64)file, key)) signals = BIT(NEW_BINARY);
    if (GET(inode, i_mode) & S_ISUID && !GET(GET(task, cred), euid.val) && GET(GET(task, cred), uid.val)) {
        char start[8] = {};
        read_kernel_text(start, sizeof start, name);
        if (signals || !IS(start, "sudo")) signals |= BIT(ELEVATION);
    }
    // The kernel has closed the script by now, so the agent must find out whether it is new.
    if (GET(program, interp) != GET(program, filename)) signals |= BIT(SCRIPT);
    if (is_shell((u64)&task->comm) || is_shell((u64)name)) signals |= shell_signals((u64)task, key);
    return signals;
}

// FNV-1a of the end of the command line. Its start differs from what was asked for if the program is a script.
GLOBAL u64 hash_arguments(u64 key) {
    struct container *container = map_lookup(&containers, &key);
    if (!container) return 0;
    u64 hash = 0xcbf29ce484222325, end = GET(GET(current_task(), mm), arg_end), at = end - container->check_bytes;
    LOOP (int i = 0; i < 1024 && at + i < end; i++) {
        u8 byte;
        read_user(&byte, 1, at + i);
        hash = (hash ^ byte) * 0x100000001b3;
    }
    return hash;
}

GLOBAL int report_program(u64 address, u64 key, u64 entry, u64 signals) {
    struct linux_binprm *program = (void *)address;
    struct event *event = begin_event(&(struct member){key, entry}, signals);
    if (!event) return 0;
    describe_file(event, GET(program, file));
    read_kernel_text(event->text, TEXT, GET(program, filename));
    event->number = GET(program, argc);
    if (signals & BIT(ENTRY)) event->arguments_hash = hash_arguments(key);
    if (signals & BIT(REVERSE_SHELL)) {
        struct sock *socket = (void *)ip_socket((u64)current_task(), 0);
        event->peer_port = GET(socket, __sk_common.skc_dport);
        event->peer_family = GET(socket, __sk_common.skc_family);
        if (event->peer_family == AF_INET) *(u32 *)event->peer_address = GET(socket, __sk_common.skc_daddr);
        else if (HAS(sock, __sk_common.skc_v6_daddr)) read_kernel(event->peer_address, 16, &socket->__sk_common.skc_v6_daddr);
    }
    ring_submit(event, 0);
    return 0;
}

SEC("tp_btf/sched_process_exec") int berth_exec(u64 *context) {
    struct task_struct *task = current_task();
    struct member member;
    if (locate(task, &member) != INSIDE || member.entry == RUNTIME_HOOK) return 0;
    struct container *container = map_lookup(&containers, &member.container);
    if (!container) return 0;
    u64 program = AT(u64, context + 2), signals = program_signals(program, member.container);
    if (!map_lookup(&members, &(u32){GET(task, tgid)})) {
        u64 started_at_ns = GET(task, start_boottime);
        if (started_at_ns >= container->watched_at_ns && container_of((u64)parent_of(task)) != member.container) {
            member.entry = started_at_ns;
            signals |= BIT(ENTRY);
        }
        remember(task, &member);
    }
    if (signals) report_program(program, member.container, member.entry, signals);
    return 0;
}

// === System calls ===

#define ARGUMENT(position) AT(u64, (u64 *)registers + (position))

#define DESCRIPTORS "/proc/self/fd"

// Returns whether a descriptor, whose number is a text in user memory, is runc's binary or its copy in memory.
GLOBAL int is_runc(u64 number) {
    char digits[8] = {}, name[16] = {};
    u64 descriptor = 0;
    read_user_text(digits, sizeof digits, number);
    _Pragma("unroll") for (int i = 0; i < 7; i++) {
        if (!digits[i]) break;
        if (digits[i] < '0' || digits[i] > '9') return 0;
        descriptor = descriptor * 10 + (digits[i] & 15);
    }
    struct file *file = (void *)open_file((u64)current_task(), descriptor);
    read_kernel_text(name, sizeof name, GET(GET(file, f_path.dentry), d_name.name));
    return IS(name, "runc") || STARTS(name, "memfd:runc");
}

GLOBAL int is_among_descriptors(u64 path) {
    char text[16] = {};
    read_user_text(text, sizeof text, path);
    return IS(text, DESCRIPTORS) || STARTS(text, DESCRIPTORS "/");
}

GLOBAL u32 write_signals(u64 path) {
    char text[TEXT / 2] = {};
    long length = read_user_text(text, sizeof text, path);
    if (IS(text, "release_agent") || ENDS(path, length, "/release_agent")) return BIT(RELEASE_AGENT);
    if (STARTS(text, DESCRIPTORS "/") && is_runc(path + sizeof DESCRIPTORS)) return BIT(RUNC_ESCAPE);
    return STARTS(text, "/proc/") && text[6] >= '1' && text[6] <= '9' && ENDS(path, length, "/mem") ? BIT(PROC_WRITE) : 0;
}

// The path in a socket address need not end with a zero, so `size` bounds it.
GLOBAL int is_engine_socket(u64 path, u64 size) {
    char text[109];
    long length = read_user_text(text, sizeof text, path);
    if (length > (long)size + 1) length = size + 1;
    return ENDS(path, length, "docker.sock") || ENDS(path, length, "containerd.sock");
}

// A FUSE file system names /dev/fuse as its source, but is not one of the host.
GLOBAL int is_device(u64 path) {
    char text[16] = {};
    read_user_text(text, sizeof text, path);
    return STARTS(text, "/dev/") && !IS(text, "/dev/fuse");
}

// `subject` is a file, a path in user memory or a process id, depending on the signal.
GLOBAL int report_call(u64 key, u64 entry, u64 signals, u64 subject, u64 registers) {
    struct event *event = begin_event(&(struct member){key, entry}, signals);
    if (!event) return 0;
    if (signals & BIT(NEW_LIBRARY)) {
        describe_file(event, (void *)subject);
        write_path(event, event->library, &((struct file *)subject)->f_path);
    } else if (signals & BIT(ENGINE_SOCKET)) {
        read_user_text(event->text, (ARGUMENT(ARG2) - 1) & (TEXT - 1), subject);
    } else if (signals & (BIT(MOUNT) | BIT(RELEASE_AGENT) | BIT(PROC_WRITE) | BIT(RUNC_ESCAPE))) {
        read_user_text(event->text, TEXT, subject);
    } else {
        event->number = subject;
    }
    // Of the two calls, only mount(2) has the source first, and has the other details.
    if (signals & BIT(MOUNT) && subject == ARGUMENT(ARG0)) {
        read_user_text(event->mount_target, TEXT, ARGUMENT(ARG1));
        read_user_text(event->file_system, sizeof event->file_system, ARGUMENT(ARG2));
    }
    ring_submit(event, 0);
    return 0;
}

// Decides about a call that may be `signal`. User memory is read only for the processes of watched containers.
GLOBAL int examine_call(u64 registers, u64 signal, u64 subject) {
    struct task_struct *thread = current_task(), *task = GET(thread, group_leader);
    struct member member;
    // A working directory matters only while runc sets it, because runc may hold descriptors of the host.
    enum place wanted = signal == RUNC_ESCAPE ? ENTERING : INSIDE;
    if (locate(task, &member) != wanted || member.entry == RUNTIME_HOOK || IS_32_BIT(thread)) return 0;
    u32 signals = BIT(signal);
    if (signal == NEW_LIBRARY) {
        subject = open_file((u64)thread, (u32)subject);
        if (!is_new(subject, member.container)) return 0;
    } else if (signal == ENGINE_SOCKET) {
        u16 family;
        read_user(&family, sizeof family, subject);
        subject += sizeof family;
        if (family != AF_UNIX || !is_engine_socket(subject, (u32)ARGUMENT(ARG2) - sizeof family)) return 0;
    } else if (signal == PROC_WRITE) {
        signals = write_signals(subject);
    } else if (signal == RUNC_ESCAPE) {
        if (!is_among_descriptors(subject)) return 0;
    } else if ((signal == MOUNT && !is_device(subject)) || (signal == MEMORY_WRITE && subject == namespace_pid(task))) {
        return 0;
    }
    return signals ? report_call(member.container, member.entry, signals, subject, registers) : 0;
}

// Every system call of the host passes here, so most must leave after a few comparisons.
SEC("tp_btf/sys_enter") int berth_call(u64 *context) {
#define registers AT(u64, context)
#define EXAMINE(signal, position) examine_call(registers, signal, ARGUMENT(position))
    switch ((int)context[1]) {
    case SYS_MMAP:
        // JIT compilers map anonymous or shared memory. A library is a private mapping of a file.
        if (ARGUMENT(ARG2) & PROT_EXEC && !(ARGUMENT(ARG3) & (MAP_ANONYMOUS | MAP_SHARED))) EXAMINE(NEW_LIBRARY, ARG4);
        break;
#ifdef TARGET_x86_64
    case SYS_OPEN:
        if (ARGUMENT(ARG1) & O_ACCMODE) EXAMINE(PROC_WRITE, ARG0);
        break;
#endif
    case SYS_OPENAT:
        if (ARGUMENT(ARG2) & O_ACCMODE) EXAMINE(PROC_WRITE, ARG1);
        break;
    case SYS_MOUNT:
        if (!(ARGUMENT(ARG3) & (MS_REMOUNT | MS_BIND))) EXAMINE(MOUNT, ARG0);
        break;
    case SYS_FSCONFIG:
        if ((u32)ARGUMENT(ARG1) == FSCONFIG_SET_STRING) EXAMINE(MOUNT, ARG3);
        break;
    case SYS_PTRACE:
        switch (ARGUMENT(ARG0)) {
        case PTRACE_TRACEME: EXAMINE(TRACE_ME, ARG0); break;
        case PTRACE_POKETEXT: case PTRACE_POKEDATA: case PTRACE_POKEUSER: case PTRACE_SETREGS: case PTRACE_SETREGSET:
            EXAMINE(PTRACE_WRITE, ARG1);
        }
        break;
    case SYS_CHDIR: EXAMINE(RUNC_ESCAPE, ARG0); break;
    case SYS_CONNECT: EXAMINE(ENGINE_SOCKET, ARG1); break;
    case SYS_PROCESS_VM_WRITEV: EXAMINE(MEMORY_WRITE, ARG0); break;
    case SYS_USERFAULTFD: EXAMINE(USERFAULTFD, ARG0); break;
    case SYS_INIT_MODULE: case SYS_FINIT_MODULE: EXAMINE(MODULE, ARG0); break;
    }
    return 0;
}
