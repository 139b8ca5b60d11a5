/* Preloaded into a server by test_copies.py. It adds the length of each memcpy and memmove to a counter, which is the first eight
 * bytes of the file that COPIES_FILE names. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>

static uint64_t before_start;
static uint64_t *counter = &before_start;

__attribute__((constructor)) static void map_counter(void) {
    counter = mmap(NULL, sizeof *counter, PROT_READ | PROT_WRITE, MAP_SHARED, open(getenv("COPIES_FILE"), O_RDWR), 0);
    if (counter == MAP_FAILED) abort();
}

void *memmove(void *to, const void *from, size_t len) {
    static void *(*real)(void *, const void *, size_t);
    if (!real) real = dlsym(RTLD_NEXT, "memmove");
    __atomic_fetch_add(counter, len, __ATOMIC_RELAXED);
    return real(to, from, len);
}

void *memcpy(void *to, const void *from, size_t len) __attribute__((alias("memmove")));
