/* Preloaded into nodes. A sync first waits for the milliseconds that the file CHAOS_SYNC_DELAY names. The file is read
   again during the wait, so that a disk that hangs can be healed. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>

enum { STEP_MS = 25 };

static long delay_ms(void) {
    long delay = 0;
    FILE *file = fopen(getenv("CHAOS_SYNC_DELAY"), "re");
    if (file) {
        if (fscanf(file, "%ld", &delay) != 1) delay = 0;
        fclose(file);
    }
    return delay;
}

static int after_delay(const char *name, int descriptor) {
    int (*real)(int) = dlsym(RTLD_NEXT, name);
    for (long waited = 0; waited < delay_ms(); waited += STEP_MS) poll(NULL, 0, STEP_MS);
    return real(descriptor);
}

int fsync(int descriptor) { return after_delay("fsync", descriptor); }

int fdatasync(int descriptor) { return after_delay("fdatasync", descriptor); }
