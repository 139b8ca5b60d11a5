/* Preloaded into a server by counters.py. It keeps its counters in the file that COUNTERS_FILE names. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

struct counters {
    /* The lengths of all calls of memcpy and memmove. */
    uint64_t copied_bytes;
    /* The calls by which RocksDB reads its files: on the main thread, which is the first reactor, and on all threads. */
    uint64_t reactor_reads;
    uint64_t all_reads;
};

static struct counters before_start;
static struct counters *counters = &before_start;

__attribute__((constructor)) static void map_counters(void) {
    counters = mmap(NULL, sizeof *counters, PROT_READ | PROT_WRITE, MAP_SHARED, open(getenv("COUNTERS_FILE"), O_RDWR), 0);
    if (counters == MAP_FAILED) abort();
}

void *memmove(void *to, const void *from, size_t len) {
    static void *(*real)(void *, const void *, size_t);
    if (!real) real = dlsym(RTLD_NEXT, "memmove");
    __atomic_fetch_add(&counters->copied_bytes, len, __ATOMIC_RELAXED);
    return real(to, from, len);
}

void *memcpy(void *to, const void *from, size_t len) __attribute__((alias("memmove")));

ssize_t pread(int file, void *to, size_t len, off_t offset) {
    static ssize_t (*real)(int, void *, size_t, off_t);
    if (!real) real = dlsym(RTLD_NEXT, "pread");
    __atomic_fetch_add(&counters->reactor_reads, gettid() == getpid(), __ATOMIC_RELAXED);
    __atomic_fetch_add(&counters->all_reads, 1, __ATOMIC_RELAXED);
    return real(file, to, len, offset);
}

ssize_t pread64(int file, void *to, size_t len, off64_t offset) __attribute__((alias("pread")));
