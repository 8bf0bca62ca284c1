/* Preloaded into a node, it emulates a small page cache in front of a disk that needs 1 ms for a read.
 *
 * Only the engines' table files are slow, and only their reads. The disk serves any number of reads at once.
 * The file that SLOW_DISK_CONTROL names holds a `struct control`, which all nodes share with the benchmark. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { PAGE_BYTES = 4096, READ_US = 1000, READ_AHEAD_PAGES = 32, WAYS = 8, SETS_MAX = 1 << 18, FILES_MAX = 1 << 14 };

struct control {
    int64_t cached_pages; /* of each node; 0 turns the emulation off */
    int64_t reads;
    int64_t reads_of_main_threads;
};

struct file {
    ino_t inode;
    int is_table;
    uint64_t next_page;
};

/* Threads use these without a lock. A race costs or saves one read. */
static volatile struct control *control;
static uint64_t sets[SETS_MAX][WAYS]; /* each with its most recently used page first */
static struct file files[FILES_MAX];
static __thread long reads_of_thread;

__attribute__((constructor)) static void map_control(void) {
    int descriptor = open(getenv("SLOW_DISK_CONTROL"), O_RDWR);
    control = mmap(NULL, sizeof *control, PROT_READ | PROT_WRITE, MAP_SHARED, descriptor, 0);
    if (control == MAP_FAILED) abort();
    close(descriptor);
}

static struct file *table_of(int descriptor) {
    struct stat status;
    if (!control || !control->cached_pages || fstat(descriptor, &status)) return NULL;
    struct file *file = &files[descriptor % FILES_MAX];
    if (file->inode != status.st_ino) {
        char link[32], path[4096] = "";
        snprintf(link, sizeof link, "/proc/self/fd/%d", descriptor);
        const char *suffix = readlink(link, path, sizeof path - 1) > 0 ? strrchr(path, '.') : NULL;
        *file = (struct file){status.st_ino, suffix && (!strcmp(suffix, ".sst") || !strcmp(suffix, ".sqlite")), 0};
    }
    return file->is_table ? file : NULL;
}

/* Returns whether one of the pages was not cached. They all are afterwards. */
static int load(const struct file *file, uint64_t first, uint64_t last) {
    uint64_t set_count = control->cached_pages / WAYS % SETS_MAX + 1;
    int has_missed = 0;
    for (uint64_t page = first; page <= last; page++) {
        uint64_t name = (uint64_t)file->inode << 32 | page;
        uint64_t *set = sets[(name * 0x9E3779B97F4A7C15u >> 32) % set_count];
        int way = 0;
        while (way < WAYS - 1 && set[way] != name) way++;
        has_missed |= set[way] != name;
        memmove(set + 1, set, way * sizeof *set);
        set[0] = name;
    }
    return has_missed;
}

ssize_t pread64(int descriptor, void *buffer, size_t size, off_t offset) {
    struct file *file = size ? table_of(descriptor) : NULL;
    uint64_t first = offset / PAGE_BYTES, last = (offset + size - 1) / PAGE_BYTES;
    if (file && load(file, first, last)) {
        if (first <= file->next_page && file->next_page <= last) load(file, first, last += READ_AHEAD_PAGES);
        file->next_page = last + 1;
        __sync_fetch_and_add(&control->reads, 1);
        __sync_fetch_and_add(&control->reads_of_main_threads, syscall(SYS_gettid) == getpid());
        reads_of_thread++;
        usleep(READ_US);
    }
    return syscall(SYS_pread64, descriptor, buffer, size, offset);
}

/* A node prefetches only if the kernel says that its slow reads have reached the disk. */
int getrusage(__rusage_who_t who, struct rusage *usage) {
    int result = syscall(SYS_getrusage, who, usage);
    if (!result && who == RUSAGE_THREAD) usage->ru_inblock += reads_of_thread;
    return result;
}

ssize_t pread(int descriptor, void *buffer, size_t size, off_t offset) {
    return pread64(descriptor, buffer, size, offset);
}

ssize_t pwrite64(int descriptor, const void *buffer, size_t size, off_t offset) {
    struct file *file = size ? table_of(descriptor) : NULL;
    if (file) load(file, offset / PAGE_BYTES, (offset + size - 1) / PAGE_BYTES);
    return syscall(SYS_pwrite64, descriptor, buffer, size, offset);
}
