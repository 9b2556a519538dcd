/* A user between any two system calls of this thread.
 *
 * Linux stops each system call of the thread that is made outside of the section "gate" (syscall user dispatch) and
 * calls `stopped`, which makes the call and then, now and then, does what a user could do at that moment: with his
 * effective user and group and without capabilities, so that the kernel judges what he may. Which acts, on which names
 * and after which calls follows from a seed. Then the thread is root's again. Names are relative to the working
 * directory. Nothing here may call the C library.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <linux/capability.h>
#include <signal.h>
#include <stdint.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <ucontext.h>

#define EXCHANGE 2
#define NOREPLACE 1
#define ACTS 4096
#define HEAD 24
#define KEPT 16
#define HOT 4
#define HUNTS 8

enum { SWAP, BACK, MOVE, LINK, SYMLINK, REMOVE, CREATE, WRITE, CHMOD, MKDIR, FIFO, READ, HOLD, TOUCH };

struct act {
    int32_t after;    /* which counted call it came after */
    int16_t call;     /* that call's number */
    int16_t kind;
    int16_t one, other; /* indices of names */
    int32_t result;
    int32_t mode;
    char head[HEAD]; /* what was read; of what he destroys or writes to, what was in it */
};

static volatile char selector; /* 0: system calls go through, 1: they are stopped */
static const char *const *names;
static int count, near; /* the first `near` names lie where the user can do something */
static int user, often, most, turned;
static uint64_t state;
static int32_t calls;
static int16_t hot[HOT];
static int hots;
static struct act back;
static int back_at;
static int kept[KEPT], keeps;
static struct { /* what he waits for: when calls have named `act.one` so many times, he does this, some calls later */
    struct act act;
    int times, later, named, due;
} hunts[HUNTS];
static int odd, end; /* before which call the process is killed; 0: it is not */

/* Shared with children: what happened before one was killed is still told. */
struct log {
    int32_t done;
    struct act acts[ACTS];
} *record;

#define GATE __attribute__((section("gate"), noinline, used))
extern char __start_gate[] __attribute__((visibility("hidden")));
extern char __stop_gate[] __attribute__((visibility("hidden")));

GATE static long raw(long nr, long a, long b, long c, long d, long e, long f)
{
    register long r10 __asm__("r10") = d, r8 __asm__("r8") = e, r9 __asm__("r9") = f;
    long result;
    __asm__ volatile("syscall" : "=a"(result) : "0"(nr), "D"(a), "S"(b), "d"(c), "r"(r10), "r"(r8), "r"(r9)
                     : "rcx", "r11", "memory");
    return result;
}

__asm__(".pushsection gate,\"ax\",@progbits\n.globl go_back\n.hidden go_back\ngo_back: mov $15, %eax\nsyscall\n.popsection");
extern void go_back(void) __attribute__((visibility("hidden")));

static uint32_t drawn(uint32_t below)
{
    state ^= state >> 12, state ^= state << 25, state ^= state >> 27;
    return (uint32_t)((state * 0x2545F4914F6CDD1DULL >> 32) % below);
}

static int same(const char *a, const char *b)
{
    while (*a && *a == *b)
        a++, b++;
    return *a == *b;
}

static const char *last(const char *path)
{
    const char *from = path;
    for (; *path; path++)
        if (*path == '/' && path[1])
            from = path + 1;
    return from;
}

/* Note which names of the table a call was about: there a user wins a race. */
static void note(const char *path)
{
    if (!path || !*path)
        return;
    const char *child = last(path);
    for (int i = 0; i < HUNTS; i++)
        if (hunts[i].times && same(child, last(names[hunts[i].act.one])) && ++hunts[i].named == hunts[i].times)
            hunts[i].due = calls + hunts[i].later;
    for (int i = 0; i < near; i++)
        if (same(child, last(names[i])))
            hot[hots++ % HOT] = (int16_t)i;
}

static void look(long nr, const greg_t *r)
{
    switch (nr) {
    case SYS_open: case SYS_stat: case SYS_lstat: case SYS_rmdir: case SYS_unlink: case SYS_chmod: case SYS_mkdir:
        note((const char *)r[REG_RDI]);
        break;
    case SYS_openat: case SYS_newfstatat: case SYS_statx: case SYS_openat2: case SYS_unlinkat: case SYS_mkdirat:
    case SYS_fchmodat: case SYS_fchownat: case SYS_utimensat: case SYS_readlinkat: case SYS_mknodat:
        note((const char *)r[REG_RSI]);
        break;
    case SYS_symlinkat:
        note((const char *)r[REG_RDX]);
        break;
    case SYS_renameat2: case SYS_renameat: case SYS_linkat:
        note((const char *)r[REG_RSI]);
        note((const char *)r[REG_R10]);
    }
}

/* Calls that have nothing to do with files, or that only the index makes. */
static int counted(long nr)
{
    switch (nr) {
    case SYS_brk: case SYS_mmap: case SYS_munmap: case SYS_mprotect: case SYS_madvise: case SYS_mremap: case SYS_futex:
    case SYS_fcntl: case SYS_pwrite64: case SYS_lseek: case SYS_getpid: case SYS_gettid: case SYS_geteuid:
    case SYS_getuid: case SYS_getrandom: case SYS_clock_gettime: case SYS_rt_sigaction: case SYS_rt_sigprocmask:
    case SYS_close: case SYS_fdatasync: case SYS_fsync: case SYS_syncfs: case SYS_ioctl:
        return 0;
    }
    return 1;
}

static void capable(uint32_t which)
{
    struct __user_cap_header_struct header = {_LINUX_CAPABILITY_VERSION_3, 0};
    struct __user_cap_data_struct data[2];
    raw(SYS_capget, (long)&header, (long)data, 0, 0, 0, 0);
    data[0].effective = which;
    data[1].effective = 0;
    raw(SYS_capset, (long)&header, (long)data, 0, 0, 0, 0);
}

static void become(int id)
{
    if (id) {
        raw(SYS_setresgid, -1, id, -1, 0, 0, 0);
        raw(SYS_setresuid, -1, id, -1, 0, 0, 0); /* its capabilities are not effective any more */
    } else {
        raw(SYS_setresuid, -1, 0, -1, 0, 0, 0);
        raw(SYS_setresgid, -1, 0, -1, 0, 0, 0);
    }
}

static long opened(const char *path, int flags, int mode)
{
    return raw(SYS_openat, AT_FDCWD, (long)path, flags | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC, mode, 0, 0);
}

static long renamed(const char *one, const char *other, int flags)
{
    return raw(SYS_renameat2, AT_FDCWD, (long)one, AT_FDCWD, (long)other, flags, 0);
}

static const int modes[] = {0, 0700, 0755, 0777, 0644, 0600, 0666, 04755, 01777, 02775};
static const char mine[] = "USER wrote this\n";

static long perform(struct act *act)
{
    const char *one = names[act->one], *other = names[act->other];
    long fd, result;
    switch (act->kind) {
    case SWAP: case BACK:
        return renamed(one, other, EXCHANGE);
    case MOVE:
        return renamed(one, other, act->mode & 1 ? NOREPLACE : 0);
    case LINK: /* as on a host without fs.protected_hardlinks */
        capable(1 << CAP_FOWNER);
        result = raw(SYS_linkat, AT_FDCWD, (long)one, AT_FDCWD, (long)other, 0, 0);
        capable(0);
        return result;
    case SYMLINK:
        renamed(other, names[drawn(near)], NOREPLACE);
        return raw(SYS_symlinkat, (long)(act->mode & 1 ? last(one) : one), AT_FDCWD, (long)other, 0, 0, 0);
    case REMOVE:
        result = raw(SYS_unlinkat, AT_FDCWD, (long)one, 0, 0, 0, 0);
        return result == -EISDIR ? raw(SYS_unlinkat, AT_FDCWD, (long)one, AT_REMOVEDIR, 0, 0, 0) : result;
    case CREATE: case WRITE:
        fd = opened(one, O_WRONLY | (act->kind == CREATE ? O_CREAT : 0), act->mode & 0777);
        if (fd < 0)
            return fd;
        result = raw(SYS_pwrite64, fd, (long)mine, sizeof mine - 1, 0, 0, 0);
        raw(SYS_close, fd, 0, 0, 0, 0, 0);
        return result;
    case CHMOD:
        return raw(SYS_fchmodat, AT_FDCWD, (long)one, act->mode, 0, 0, 0);
    case MKDIR:
        return raw(SYS_mkdirat, AT_FDCWD, (long)one, act->mode & 0777, 0, 0, 0);
    case FIFO:
        return raw(SYS_mknodat, AT_FDCWD, (long)one, S_IFIFO | 0666, 0, 0, 0);
    case READ:
        fd = opened(one, O_RDONLY, 0);
        if (fd < 0)
            return fd;
        result = raw(SYS_pread64, fd, (long)act->head, HEAD - 1, 0, 0, 0);
        raw(SYS_close, fd, 0, 0, 0, 0, 0);
        return result;
    case HOLD: /* written to when all is over */
        if (keeps == KEPT)
            return -EMFILE;
        fd = opened(one, O_RDWR, 0);
        if (fd >= 0)
            kept[keeps++] = (int)fd;
        return fd < 0 ? fd : 0;
    case TOUCH:
        return raw(SYS_utimensat, AT_FDCWD, (long)one, 0, AT_SYMLINK_NOFOLLOW, 0, 0);
    }
    return -ENOSYS;
}

/* By root, before the act: what is lost by it is nobody's fault but his. */
static void remember(struct act *act)
{
    const char *victim = names[act->kind == MOVE ? act->other : act->one];
    if (act->kind != MOVE && act->kind != REMOVE && act->kind != CREATE && act->kind != WRITE && act->kind != HOLD)
        return;
    long fd = opened(victim, O_RDONLY, 0);
    if (fd < 0)
        return;
    long read = raw(SYS_pread64, fd, (long)act->head, HEAD - 1, 0, 0, 0);
    act->head[read < 0 ? 0 : read] = 0;
    raw(SYS_close, fd, 0, 0, 0, 0, 0);
}

/* What users do, the more often the more harm it does. */
static const unsigned char habits[] = {
    SWAP, SWAP, SWAP, SWAP, SWAP, SWAP, SWAP, SWAP, MOVE, MOVE, MOVE, LINK, LINK, SYMLINK, SYMLINK, REMOVE,
    CREATE, WRITE, CHMOD, CHMOD, MKDIR, FIFO, READ, READ, READ, HOLD, HOLD, TOUCH,
};

/* 1 + the number of a hunt that is at its end; 0: of none. */
static int caught(void)
{
    for (int i = 0; i < HUNTS; i++)
        if (hunts[i].due && calls >= hunts[i].due)
            return i + 1;
    return 0;
}

static void act(int16_t call)
{
    int ready = caught();
    if (record->done == ACTS)
        return;
    struct act *now = &record->acts[record->done];
    if (ready) {
        *now = hunts[ready - 1].act;
        hunts[ready - 1].due = 0;
    } else if (back_at && calls >= back_at) {
        *now = back;
        back_at = 0;
    } else {
        now->kind = habits[drawn(sizeof habits)];
        now->one = (int16_t)(hots && drawn(4) ? hot[drawn(hots < HOT ? hots : HOT)] : (int)drawn(drawn(8) ? near : count));
        now->other = (int16_t)drawn(drawn(8) ? near : count);
        now->mode = modes[drawn(sizeof modes / sizeof *modes)];
    }
    now->after = calls;
    now->call = call;
    now->head[0] = 0;
    remember(now);
    become(user);
    now->result = (int32_t)perform(now);
    become(0);
    if (now->kind == SWAP && !now->result && !back_at && drawn(2)) {
        back = *now;
        back.kind = BACK;
        back_at = calls + 1 + (int)drawn(12);
    }
    record->done++;
}

static void stopped(int number, siginfo_t *info, void *context)
{
    greg_t *r = ((ucontext_t *)context)->uc_mcontext.gregs;
    long nr = info->si_syscall;
    (void)number;
    if (nr == SYS_clone || nr == SYS_clone3 || nr == SYS_fork || nr == SYS_vfork || nr == SYS_rt_sigreturn) {
        selector = 0; /* these need the caller's own stack: made again, and the user is gone */
        odd = (int)nr;
        r[REG_RIP] -= 2;
        r[REG_RAX] = nr;
        return;
    }
    if (end && calls >= end && counted(nr))
        raw(SYS_exit_group, 9, 0, 0, 0, 0, 0);
    long result = raw(nr, r[REG_RDI], r[REG_RSI], r[REG_RDX], r[REG_R10], r[REG_R8], r[REG_R9]);
    r[REG_RAX] = result;
    if (!counted(nr))
        return;
    calls++;
    if (result != -EFAULT)
        look(nr, r);
    if (caught() || (back_at && calls >= back_at) || (turned < most && drawn(10000) < (uint32_t)often)) {
        turned++;
        act((int16_t)nr);
        while (!drawn(3))
            act((int16_t)nr);
    }
}

/* Once for a process, in the thread that is to be stopped. 0, or an error's number. */
int begin(void)
{
    if (!record)
        record = (struct log *)raw(SYS_mmap, 0, sizeof *record, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    struct {
        void (*handler)(int, siginfo_t *, void *);
        unsigned long flags;
        void (*restorer)(void);
        unsigned long mask;
    } action = {stopped, SA_SIGINFO | 0x04000000 /* SA_RESTORER */, go_back, 0};
    long failed = raw(SYS_rt_sigaction, SIGSYS, (long)&action, 0, 8, 0, 0);
    if (!failed)
        failed = raw(SYS_prctl, PR_SET_SYSCALL_USER_DISPATCH, PR_SYS_DISPATCH_ON, (long)__start_gate,
                     __stop_gate - __start_gate, (long)&selector, 0);
    return (int)-failed;
}

/* When calls have named `prey` so many `times` (0: never, -1: at the beginning), he does something with it and another name, `later`. */
void let_hunt(int number, int prey, int other, int kind, int mode, int times, int later)
{
    struct act act = {.one = (int16_t)prey, .other = (int16_t)other, .kind = (int16_t)kind, .mode = mode};
    hunts[number].act = act, hunts[number].times = times, hunts[number].later = later;
    hunts[number].named = 0, hunts[number].due = times < 0;
}

/* From now on the user acts: after `chance` of 10,000 calls, at no more than `moments` of them. */
void let_act(uint64_t seed, int who, const char *const *table, int all, int reachable, int chance, int moments, int last)
{
    state = seed * 0x9E3779B97F4A7C15ULL + 0x632BE59BD9B4E019ULL;
    for (int i = 0; i < 4; i++)
        drawn(2);
    user = who, names = table, count = all, near = reachable, often = chance, most = moments, end = last;
    calls = hots = keeps = back_at = turned = odd = record->done = 0;
    selector = 1;
}

/* He acts no more; what he still has open he writes to. How many calls he might have acted after; below 0: the number
 * of one that he cannot be let act around. */
int end_acting(void)
{
    selector = 0;
    become(user);
    while (keeps) {
        raw(SYS_pwrite64, kept[--keeps], (long)mine, sizeof mine - 1, 0, 0, 0);
        raw(SYS_close, kept[keeps], 0, 0, 0, 0, 0);
    }
    become(0);
    return odd ? -odd : calls;
}
