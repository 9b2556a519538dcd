/* Simulated time and seeded randomness for a whole process, by LD_PRELOAD. kernel.py documents the search_* functions.
 *
 * The kernel stamps files by the real clock. So each step of the simulated clock draws a boundary in real time, and
 * stat reports a stamp as the simulated time of the interval that it lies in. */
#define _GNU_SOURCE
#include <dirent.h>
#include <dlfcn.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/random.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/sysmacros.h>
#include <time.h>
#include <unistd.h>

#define SECOND 1000000000LL
#define DAY (86400 * SECOND)
/* The time of day at simulated time 0. It is in the past, so that no time which a program sets looks like a stamp. */
#define EPOCH (1700000000 * SECOND)
/* The least step of the clock (ns). Stamps lag by less than this, and the changes of one inode count up within it. */
#define STEP 1000
#define NEXT(name) ({ static __typeof__(&name) next; next ? next : (next = dlsym(RTLD_NEXT, #name)); })

enum { MTIME, CTIME, BTIME, TIMES };
enum { INTERVALS = 1 << 22, INODES = 1 << 16, SEEN = 1 << 12 };

static struct { int64_t real, simulated; } intervals[INTERVALS];
static struct inode { uint64_t dev, ino, alias; int64_t real[TIMES], shown[TIMES]; } *inodes;
static int interval_count, inode_count, scratch = -1, has_aliases;
static uint64_t random_state;
int64_t search_now, search_wake_at;
struct seen { uint64_t dev, ino; } search_seen[SEEN];
int search_seen_count;

static int64_t touch(void) {
    struct stat status;
    futimens(scratch, NULL);
    syscall(SYS_fstat, scratch, &status);
    return status.st_ctim.tv_sec * SECOND + status.st_ctim.tv_nsec;
}

/* A real time that is after all stamps so far, and before or at all later ones. */
static int64_t boundary(void) {
    int64_t before = touch(), after;
    while ((after = touch()) == before) continue;
    return after;
}

static void advance(int64_t to) {
    if (interval_count == INTERVALS) abort();
    search_now = to > search_now + STEP ? to : search_now + STEP;
    intervals[interval_count].real = boundary();
    intervals[interval_count++].simulated = search_now;
}

void search_begin(uint64_t seed, int64_t now) {
    scratch = memfd_create("stamps", MFD_CLOEXEC);
    inodes = calloc(INODES, sizeof *inodes);
    search_now = interval_count = inode_count = has_aliases = 0;
    random_state = seed;
    advance(now);
}

/* --- time stamps --- */

static struct inode *inode_of(uint64_t dev, uint64_t ino) {
    for (uint64_t at = ino + dev * 1021;; at++) {
        struct inode *one = &inodes[at % INODES];
        if (one->dev == dev && one->ino == ino) return one;
        if (one->ino) continue;
        if (++inode_count == INODES) abort();
        one->dev = dev;
        one->alias = one->ino = ino;
        return one;
    }
}

static int is_stamp(int64_t seconds) {
    return seconds >= intervals[0].real / SECOND && seconds < (intervals[0].real + DAY) / SECOND;
}

static int64_t shown(struct inode *one, int which, int64_t real) {
    if (one->real[which] == real) return one->shown[which];
    int low = 0, high = interval_count;
    while (high - low > 1) {
        int middle = (low + high) / 2;
        if (intervals[middle].real <= real) low = middle;
        else high = middle;
    }
    int64_t time = EPOCH + intervals[low].simulated - STEP + 1;
    /* The next change must get another stamp. Whether the kernel gives it one can depend on other processes. */
    if (which == CTIME && high == interval_count) boundary();
    one->real[which] = real;
    return one->shown[which] = time > one->shown[which] ? time : one->shown[which] + 1;
}

#define TRANSLATE(one, which, stamp) \
    if (is_stamp((stamp).tv_sec)) { \
        int64_t time = shown(one, which, (stamp).tv_sec * SECOND + (stamp).tv_nsec); \
        (stamp).tv_sec = time / SECOND; \
        (stamp).tv_nsec = time % SECOND; \
    }

static uint64_t seen(struct inode *one, mode_t mode) {
    if (S_ISREG(mode) && search_seen_count < SEEN)
        search_seen[search_seen_count++] = (struct seen){one->dev, one->alias};
    return one->alias;
}

static int translated(int result, void *found) {
    struct stat *status = found;
    if (result || scratch < 0 || !is_stamp(status->st_ctim.tv_sec)) return result;
    struct inode *one = inode_of(status->st_dev, status->st_ino);
    TRANSLATE(one, MTIME, status->st_mtim)
    TRANSLATE(one, CTIME, status->st_ctim)
    status->st_atim = status->st_mtim;
    status->st_ino = seen(one, status->st_mode);
    return 0;
}

#define STAT_FAMILY(suffix) \
    int stat##suffix(const char *path, struct stat##suffix *to) { return translated(NEXT(stat##suffix)(path, to), to); } \
    int lstat##suffix(const char *path, struct stat##suffix *to) { \
        return translated(NEXT(lstat##suffix)(path, to), to); \
    } \
    int fstat##suffix(int fd, struct stat##suffix *to) { return translated(NEXT(fstat##suffix)(fd, to), to); } \
    int fstatat##suffix(int fd, const char *path, struct stat##suffix *to, int flags) { \
        return translated(NEXT(fstatat##suffix)(fd, path, to, flags), to); \
    }
STAT_FAMILY()
STAT_FAMILY(64)

/* What a Python calls that was built for a C library before 2.33. */
int __xstat64(int version, const char *path, struct stat64 *to) { return (void)version, stat64(path, to); }
int __lxstat64(int version, const char *path, struct stat64 *to) { return (void)version, lstat64(path, to); }
int __fxstat64(int version, int fd, struct stat64 *to) { return (void)version, fstat64(fd, to); }
int __fxstatat64(int version, int fd, const char *path, struct stat64 *to, int flags) {
    return (void)version, fstatat64(fd, path, to, flags);
}

int statx(int fd, const char *path, int flags, unsigned mask, struct statx *to) {
    int result = NEXT(statx)(fd, path, flags, mask | STATX_MTIME | STATX_CTIME, to);
    if (result || scratch < 0 || !is_stamp(to->stx_ctime.tv_sec)) return result;
    struct inode *one = inode_of(makedev(to->stx_dev_major, to->stx_dev_minor), to->stx_ino);
    TRANSLATE(one, MTIME, to->stx_mtime)
    TRANSLATE(one, CTIME, to->stx_ctime)
    TRANSLATE(one, BTIME, to->stx_btime)
    to->stx_atime = to->stx_mtime;
    to->stx_ino = seen(one, to->stx_mode);
    return 0;
}

struct dirent64 *readdir64(DIR *directory) {
    struct dirent64 *entry = NEXT(readdir64)(directory);
    struct stat status;
    if (entry && has_aliases && !syscall(SYS_fstat, dirfd(directory), &status))
        entry->d_ino = inode_of(status.st_dev, entry->d_ino)->alias;
    return entry;
}

int search_impersonate(const char *path, uint64_t ino, int64_t ctime, int64_t btime) {
    struct statx real;
    if (NEXT(statx)(AT_FDCWD, path, AT_SYMLINK_NOFOLLOW, STATX_BASIC_STATS | STATX_BTIME, &real)) return -1;
    struct inode *one = inode_of(makedev(real.stx_dev_major, real.stx_dev_minor), real.stx_ino);
    one->alias = ino;
    one->real[CTIME] = real.stx_ctime.tv_sec * SECOND + real.stx_ctime.tv_nsec;
    one->real[BTIME] = real.stx_btime.tv_sec * SECOND + real.stx_btime.tv_nsec;
    one->shown[CTIME] = ctime;
    one->shown[BTIME] = btime;
    has_aliases = 1;
    return 0;
}

/* --- clocks and waiting --- */

int clock_gettime(clockid_t clock, struct timespec *to) {
    if (scratch < 0 || clock == CLOCK_PROCESS_CPUTIME_ID) return NEXT(clock_gettime)(clock, to);
    int64_t now = search_now + (clock == CLOCK_REALTIME ? EPOCH : 0);
    *to = (struct timespec){now / SECOND, now % SECOND};
    return 0;
}

int clock_nanosleep(clockid_t clock, int flags, const struct timespec *time, struct timespec *left) {
    if (scratch < 0) return NEXT(clock_nanosleep)(clock, flags, time, left);
    advance(time->tv_sec * SECOND + time->tv_nsec + (flags & TIMER_ABSTIME ? 0 : search_now));
    return 0;
}

int epoll_wait(int epoll, struct epoll_event *events, int most, int timeout) {
    int count = NEXT(epoll_wait)(epoll, events, most, scratch < 0 ? timeout : 0);
    if (scratch >= 0 && !count && timeout) advance(search_wake_at);
    return count;
}

/* --- randomness: SplitMix64 --- */

ssize_t getrandom(void *buffer, size_t size, unsigned flags) {
    if (scratch < 0) return NEXT(getrandom)(buffer, size, flags);
    for (size_t at = 0; at < size; at++) {
        uint64_t bits = random_state += 0x9e3779b97f4a7c15;
        bits = (bits ^ bits >> 30) * 0xbf58476d1ce4e5b9;
        bits = (bits ^ bits >> 27) * 0x94d049bb133111eb;
        ((unsigned char *)buffer)[at] = bits ^ bits >> 31;
    }
    return size;
}

/* A Python that was built for a C library before 2.25 gets its random bytes by this. */
long syscall(long number, ...) {
    long words[6];
    va_list arguments;
    va_start(arguments, number);
    for (int at = 0; at < 6; at++) words[at] = va_arg(arguments, long);
    va_end(arguments);
    if (number == SYS_getrandom) return getrandom((void *)words[0], words[1], words[2]);
    return NEXT(syscall)(number, words[0], words[1], words[2], words[3], words[4], words[5]);
}
