// Harmless actions for the tests of Runtime Monitoring: `act ACTION [ARGUMENT...]`. Each touches only this process, its
// own child, and sockets and files that it creates itself. Exits with 1 if a step fails.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <fcntl.h>
#include <pty.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/mount.h>
#include <sys/ptrace.h>
#include <sys/sendfile.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <unistd.h>

#define MUST(call) must((long)(call), #call)

static long must(long result, const char *call) {
    if (result != -1) return result;
    perror(call);
    exit(1);
}

static void wait_for_success(void) {
    int status;
    MUST(wait(&status));
    if (status) exit(1);
}

// Returns a connection to a listener of this process. `bind` fails if the address belongs to anything else.
static int connect_to_self(void *address, socklen_t size) {
    int family = ((struct sockaddr *)address)->sa_family;
    int listener = MUST(socket(family, SOCK_STREAM | SOCK_CLOEXEC, 0)), client = MUST(socket(family, SOCK_STREAM, 0));
    MUST(bind(listener, address, size));
    MUST(listen(listener, 1));
    MUST(getsockname(listener, address, &size));
    MUST(connect(client, address, size));
    return client;
}

static int loopback(void) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr = {htonl(INADDR_LOOPBACK)}};
    return connect_to_self(&address, sizeof address);
}

static void run_on_terminal(char **command) {
    int terminal;
    if (!MUST(forkpty(&terminal, NULL, NULL, NULL))) MUST(execvp(*command, command));
    dprintf(terminal, "exit\n");
    wait_for_success();
}

static void run_from_memory(const char *name) {
    int copy = MUST(memfd_create(name, 0));
    MUST(sendfile(copy, MUST(open("/proc/self/exe", O_RDONLY)), NULL, 1 << 24));
    MUST(fexecve(copy, (char *[]){(char *)name, "nothing", NULL}, environ));
}

// Writes a variable of a child as a debugger does. Docker 20.10 allows `process_vm_writev` only with SYS_PTRACE.
static void debug_child(int has_capability) {
    static long variable;
    pid_t child = MUST(fork());
    if (!child) {
        MUST(ptrace(PTRACE_TRACEME, 0, NULL, NULL));
        _exit(raise(SIGSTOP));
    }
    MUST(wait(NULL));
    MUST(ptrace(PTRACE_POKEDATA, child, &variable, NULL));
    struct iovec place = {&variable, sizeof variable};
    if (has_capability) MUST(process_vm_writev(child, &place, 1, &place, 1, 0));
    char path[32];
    snprintf(path, sizeof path, "/proc/%d/mem", child);
    MUST(pwrite(MUST(open(path, O_WRONLY)), &variable, sizeof variable, (off_t)&variable));
    MUST(ptrace(PTRACE_DETACH, child, NULL, NULL));
    wait_for_success();
}

// These calls name no real device, file system or module, so they all fail. The sensor reports attempts.
static void make_invalid_calls(void) {
    mount("/dev/stand-in", "/nowhere", "stand-in", MS_RDONLY, NULL);
    syscall(SYS_finit_module, -1, "", 0);
    syscall(SYS_userfaultfd, -1);
}

int main(int count, char **words) {
#define IS(name, arguments) (count >= 2 + (arguments) && !strcmp(words[1], name))
    if (IS("memory", 1)) {
        run_from_memory(words[2]);
    } else if (IS("load", 1)) {
        MUST(mmap(NULL, 4096, PROT_READ | PROT_EXEC, MAP_PRIVATE, MUST(open(words[2], O_RDONLY)), 0));
    } else if (IS("reverse-shell", 0)) {
        MUST(dup2(loopback(), 0));
        MUST(execl("/bin/sh", "sh", "-c", ":", NULL));
    } else if (IS("terminal", 1)) {
        run_on_terminal(words + 2);
    } else if (IS("serve", 1)) {
        loopback();
        run_on_terminal(words + 2);
    } else if (IS("socket", 1)) {
        struct sockaddr_un address = {.sun_family = AF_UNIX};
        snprintf(address.sun_path, sizeof address.sun_path, "%s", words[2]);
        connect_to_self(&address, sizeof address);
    } else if (IS("as-user", 1)) {
        MUST(setuid(1000));
        MUST(execvp(words[2], words + 2));
    } else if (IS("repeat", 2)) {
        for (int left = atoi(words[2]); left > 0; left--) {
            if (!MUST(fork())) MUST(execv(words[3], words + 3));
            wait_for_success();
        }
    } else if (IS("debug", 0)) {
        debug_child(count > 2);
    } else if (IS("invalid-calls", 0)) {
        make_invalid_calls();
    } else if (!IS("nothing", 0)) {
        return 2;
    }
    return 0;
}
