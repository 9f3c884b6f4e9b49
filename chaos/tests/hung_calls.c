/* Preloaded into a process. Its writes to files wait while the file CHAOS_SYNC_DELAY exists. With HANG_ACCEPT, so does
   accepting a connection. */
#define _GNU_SOURCE
#include <poll.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static void hang(void) {
    while (access(getenv("CHAOS_SYNC_DELAY"), F_OK) == 0) poll(NULL, 0, 25);
}

static void wait_for_disk(int descriptor) {
    struct stat file;
    if (fstat(descriptor, &file) == 0 && S_ISREG(file.st_mode)) hang();
}

#ifdef HANG_ACCEPT
int accept4(int descriptor, void *address, void *length, int flags) {
    hang();
    return syscall(SYS_accept4, descriptor, address, length, flags);
}
#endif

ssize_t write(int descriptor, const void *bytes, size_t count) {
    wait_for_disk(descriptor);
    return syscall(SYS_write, descriptor, bytes, count);
}

ssize_t pwrite64(int descriptor, const void *bytes, size_t count, off64_t offset) {
    wait_for_disk(descriptor);
    return syscall(SYS_pwrite64, descriptor, bytes, count, offset);
}
