/* Preloaded into a server by counters.py. It keeps its counters in the file that COUNTERS_FILE names. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/uio.h>
#include <unistd.h>

struct counters {
    /* The lengths of all calls of memcpy and memmove. */
    uint64_t copied_bytes;
    /* The calls by which RocksDB reads its files: on the main thread, which is the first reactor, and on all threads. */
    uint64_t reactor_reads;
    uint64_t all_reads;
    /* The lengths of all calls of memset. */
    uint64_t filled_bytes;
    /* The calls by which Rust reads and writes sockets. */
    uint64_t socket_calls;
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

void *memset(void *to, int byte, size_t len) {
    static void *(*real)(void *, int, size_t);
    if (!real) real = dlsym(RTLD_NEXT, "memset");
    __atomic_fetch_add(&counters->filled_bytes, len, __ATOMIC_RELAXED);
    return real(to, byte, len);
}

#define SOCKET_CALL(name, parameters, arguments)                           \
    ssize_t name parameters {                                              \
        static ssize_t(*real) parameters;                                  \
        if (!real) real = dlsym(RTLD_NEXT, #name);                         \
        __atomic_fetch_add(&counters->socket_calls, 1, __ATOMIC_RELAXED);  \
        return real arguments;                                             \
    }

SOCKET_CALL(recv, (int socket, void *to, size_t len, int flags), (socket, to, len, flags))
SOCKET_CALL(send, (int socket, const void *from, size_t len, int flags), (socket, from, len, flags))
SOCKET_CALL(sendmsg, (int socket, const struct msghdr *message, int flags), (socket, message, flags))
SOCKET_CALL(writev, (int socket, const struct iovec *parts, int count), (socket, parts, count))
