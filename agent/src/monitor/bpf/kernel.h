// SPDX-License-Identifier: MIT OR GPL-2.0-only
// What the sensor needs of the kernel's definitions. The loader finds each field's offset in the running kernel's BTF.
// No system header is included, so the objects do not depend on the machine that compiles them.

typedef unsigned char u8;
typedef unsigned short u16;
typedef unsigned int u32;
typedef unsigned long long u64;

#define SEC(name) __attribute__((section(name), used))
#define INLINE static inline __attribute__((always_inline))
// The verifier checks such a function once, not at each call. Before Linux 5.12, its parameters must be numbers.
#define GLOBAL __attribute__((noinline))
#define LOOP _Pragma("nounroll") for
// Keeps the compiler from removing a bound that the verifier needs.
#define OPAQUE(value) asm volatile("" : "+r"(value))

// Source of the numbers: include/uapi/linux/bpf.h.
enum { HASH = 1, ARRAY = 2, LRU_HASH = 9, RINGBUF = 27 };
static void *(*const map_lookup)(void *map, const void *key) = (void *)1;
static long (*const map_update)(void *map, const void *key, const void *value, u64 flags) = (void *)2;
static long (*const map_delete)(void *map, const void *key) = (void *)3;
static struct task_struct *(*const current_task)(void) = (void *)35;
static long (*const read_user)(void *to, u32 size, u64 from) = (void *)112;
static long (*const read_kernel)(void *to, u32 size, const void *from) = (void *)113;
static long (*const read_user_text)(void *to, u32 size, u64 from) = (void *)114;
static long (*const read_kernel_text)(void *to, u64 size, const void *from) = (void *)115;
static u64 (*const boot_time_ns)(void) = (void *)125;
static void *(*const ring_reserve)(void *ring, u64 size, u64 flags) = (void *)131;
static void (*const ring_submit)(void *record, u64 flags) = (void *)132;
static u64 (*const ring_query)(void *ring, u64 what) = (void *)134;

#define MAP(name, kind, entries, Key, Value) \
    struct { int (*type)[kind]; int (*max_entries)[entries]; Key *key; Value *value; } name SEC(".maps")

// Reads kernel memory. A bad address gives zero.
#define AT(Type, address) ({ Type value_; read_kernel(&value_, sizeof value_, address); value_; })
#define GET(base, field) ({ __auto_type base_ = (base); AT(typeof(base_->field), &base_->field); })
#define OFFSET(Type, field) __builtin_preserve_field_info(((struct Type *)0)->field, 0)
#define HAS(Type, field) __builtin_preserve_field_info(((struct Type *)0)->field, 2)
#define SIZE(Type) __builtin_preserve_type_info(*(struct Type *)0, 1)

enum cgroup_subsys_id { pids_cgrp_id = 1 };
#define PIDS_CONTROLLER __builtin_preserve_enum_value(*(enum cgroup_subsys_id *)pids_cgrp_id, 1)

#pragma clang attribute push(__attribute__((preserve_access_index)), apply_to = record)
typedef struct { u32 val; } kuid_t;
typedef struct { int counter; } atomic_t;
struct kernfs_node { const char *name; };
struct cgroup_subsys_state { struct cgroup *cgroup; struct cgroup_subsys_state *parent; };
struct cgroup { struct cgroup_subsys_state self; struct kernfs_node *kn; };
struct css_set { struct cgroup_subsys_state *subsys[1]; struct cgroup *dfl_cgrp; };
struct super_block { unsigned long s_magic; };
struct timespec64 { long long tv_sec; long tv_nsec; };
struct inode {
    u16 i_mode;
    u32 i_nlink, i_rdev, i_ctime_nsec, i_mtime_nsec;
    unsigned long i_ino;
    long long i_size, i_ctime_sec, i_mtime_sec;
    struct super_block *i_sb;
};
// The times were renamed in Linux 6.6 and 6.7, and split in 6.11. The loader ignores what follows `___`.
struct inode___renamed { struct timespec64 __i_ctime, __i_mtime; };
struct inode___original { struct timespec64 i_ctime, i_mtime; };
struct qstr { const u8 *name; };
struct dentry { struct dentry *d_parent; struct qstr d_name; struct inode *d_inode; struct super_block *d_sb; };
struct vfsmount { struct dentry *mnt_root; };
struct mount { struct mount *mnt_parent; struct dentry *mnt_mountpoint; struct vfsmount mnt; };
struct path { struct vfsmount *mnt; struct dentry *dentry; };
struct file { struct inode *f_inode; struct path f_path; void *private_data; };
struct fdtable { u32 max_fds; struct file **fd; };
struct files_struct { struct fdtable *fdt; };
struct fs_struct { struct path root, pwd; };
struct mm_struct { unsigned long arg_start, arg_end; struct file *exe_file; };
struct signal_struct { atomic_t live; };
struct cred { kuid_t uid, euid; };
struct nsproxy { struct mnt_namespace *mnt_ns; };
struct ns_common { u32 inum; };
struct pid_namespace { struct ns_common ns; };
struct upid { int nr; struct pid_namespace *ns; };
struct pid { u32 level; struct upid numbers[1]; };
struct thread_info { unsigned long flags; u32 status; };
struct task_struct {
    struct thread_info thread_info;
    u32 flags;
    int pid, tgid;
    u64 start_boottime;
    char comm[16];
    struct task_struct *real_parent, *group_leader;
    struct pid *thread_pid;
    struct css_set *cgroups;
    struct files_struct *files;
    struct fs_struct *fs;
    struct mm_struct *mm;
    struct signal_struct *signal;
    struct nsproxy *nsproxy;
    struct cred *cred;
};
struct linux_binprm { struct file *file; int argc; const char *filename, *interp; };
struct in6_addr { u8 bytes[16]; };
struct sock_common { u32 skc_daddr; u16 skc_dport, skc_family; u8 skc_state; struct in6_addr skc_v6_daddr; };
struct sock { struct sock_common __sk_common; u32 sk_max_ack_backlog; };
struct socket { struct sock *sk; };
#pragma clang attribute pop

enum {
    AF_UNIX = 1, AF_INET = 2, AF_INET6 = 10, TCP_LISTEN = 10,
    S_IFMT = 0170000, S_IFSOCK = 0140000, S_IFREG = 0100000, S_IFCHR = 0020000, S_ISUID = 04000, PTS_MAJOR = 136,
    OVERLAYFS_MAGIC = 0x794c7630, TMPFS_MAGIC = 0x01021994, PF_FORKNOEXEC = 0x40,
    PROT_EXEC = 4, MAP_SHARED = 1, MAP_ANONYMOUS = 0x20, O_ACCMODE = 3,
    MS_REMOUNT = 0x20, MS_BIND = 0x1000, FSCONFIG_SET_STRING = 1,
    PTRACE_TRACEME = 0, PTRACE_POKETEXT = 4, PTRACE_POKEDATA = 5, PTRACE_POKEUSER = 6, PTRACE_SETREGS = 13,
    PTRACE_SETREGSET = 0x4205,
};

// The system calls, and the positions of their arguments in `struct pt_regs`. 32-bit programs have other numbers.
#if defined(TARGET_x86_64)
enum {
    SYS_OPEN = 2, SYS_MMAP = 9, SYS_CONNECT = 42, SYS_CHDIR = 80, SYS_PTRACE = 101, SYS_MOUNT = 165, SYS_INIT_MODULE = 175,
    SYS_OPENAT = 257, SYS_PROCESS_VM_WRITEV = 311, SYS_FINIT_MODULE = 313, SYS_USERFAULTFD = 323, SYS_FSCONFIG = 431,
};
enum { ARG0 = 14, ARG1 = 13, ARG2 = 12, ARG3 = 7, ARG4 = 9 };
#define IS_32_BIT(task) (GET(task, thread_info.status) & 2)
#elif defined(TARGET_aarch64)
enum {
    SYS_MOUNT = 40, SYS_CHDIR = 49, SYS_OPENAT = 56, SYS_INIT_MODULE = 105, SYS_PTRACE = 117, SYS_CONNECT = 203, SYS_MMAP = 222,
    SYS_PROCESS_VM_WRITEV = 271, SYS_FINIT_MODULE = 273, SYS_USERFAULTFD = 282, SYS_FSCONFIG = 431,
};
enum { ARG0, ARG1, ARG2, ARG3, ARG4 };
#define IS_32_BIT(task) (GET(task, thread_info.flags) & 1 << 22)
#endif
