// Preloaded into a process, to make it and its children see another machine.

#define _GNU_SOURCE
#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <sched.h>
#include <stddef.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/syscall.h>

#ifdef CPUS
int sched_getaffinity(pid_t pid, size_t size, cpu_set_t *set) {
    CPU_ZERO_S(size, set);
    for (int cpu = 0; cpu < CPUS; cpu++) CPU_SET_S(cpu, size, set);
    return 0;
}
#endif

#ifdef RLIMIT_ERRNO
#define LOAD(field) BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, field))
#define SKIP_UNLESS(value, count) BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, value, 0, count)
#define SKIP_IF(value, count) BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, value, count, 0)
#define RETURN(action) BPF_STMT(BPF_RET | BPF_K, action)

// There is no Landlock, and setting RLIMIT_DATA has no effect but RLIMIT_ERRNO.
__attribute__((constructor)) static void remove_protections(void) {
    struct sock_filter filter[] = {
        LOAD(nr),
        SKIP_UNLESS(SYS_landlock_create_ruleset, 1),
        RETURN(SECCOMP_RET_ERRNO | ENOSYS),
        SKIP_UNLESS(SYS_prlimit64, 5),
        LOAD(args[1]),
        SKIP_UNLESS(RLIMIT_DATA, 3),
        LOAD(args[2]),
        SKIP_IF(0, 1),
        RETURN(SECCOMP_RET_ERRNO | RLIMIT_ERRNO),
        RETURN(SECCOMP_RET_ALLOW),
    };
    struct sock_fprog program = {sizeof filter / sizeof *filter, filter};
    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) || prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &program)) abort();
}
#endif
