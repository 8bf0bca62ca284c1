// Preloaded into a node, makes its syncs slow or lets them hang or fail, while the file $CHAOS_SLOW_SYNC,
// $CHAOS_HANGING_SYNC or $CHAOS_FAILING_SYNC exists.
#define _GNU_SOURCE
#include <errno.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

constexpr unsigned SLOW_SYNC_S = 2;
constexpr useconds_t HANG_CHECK_US = 20'000;

static bool is_on(const char *variable) {
    const char *path = getenv(variable);
    return path != nullptr && access(path, F_OK) == 0;
}

static int sync_with_faults(long call, int file) {
    if (is_on("CHAOS_FAILING_SYNC")) {
        errno = EIO;
        return -1;
    }
    if (is_on("CHAOS_SLOW_SYNC")) {
        sleep(SLOW_SYNC_S);
    }
    while (is_on("CHAOS_HANGING_SYNC")) {
        usleep(HANG_CHECK_US);
    }
    return (int)syscall(call, file);
}

[[gnu::visibility("default")]] int fsync(int file) { return sync_with_faults(SYS_fsync, file); }

[[gnu::visibility("default")]] int fdatasync(int file) { return sync_with_faults(SYS_fdatasync, file); }
