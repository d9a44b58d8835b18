/* Preloaded into a node, it counts the bytes of the value MARK that memcpy and memmove move.
 * The count is the first number in the file $COUNTS/<pid>. The second is for `test_copies.py`. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

enum { MARK = 0xA7, SHORTEST_RUN = 8 };
static int64_t *counts;

__attribute__((constructor)) static void begin(void)
{
    char path[4096];
    snprintf(path, sizeof path, "%s/%d", getenv("COUNTS"), getpid());
    int fd = open(path, O_RDWR | O_CREAT, 0600);
    if (fd < 0 || ftruncate(fd, 2 * sizeof *counts)) abort();
    counts = mmap(NULL, 2 * sizeof *counts, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    close(fd);
}

void count_checksummed(int nbytes) { __atomic_add_fetch(&counts[1], nbytes, __ATOMIC_RELAXED); }

void *memmove(void *to, const void *from, size_t size)
{
    volatile uint8_t *target = to;
    const uint8_t *source = from;
    int64_t marks = 0, run = 0;
    for (size_t i = 0; i < size; i++) {
        size_t at = to < from ? i : size - 1 - i;
        uint8_t byte = source[at];
        target[at] = byte;
        /* A short run is part of an address or a checksum. */
        run = byte == MARK ? run + 1 : 0;
        marks += run == SHORTEST_RUN ? run : run > SHORTEST_RUN;
    }
    if (marks && counts) __atomic_add_fetch(&counts[0], marks, __ATOMIC_RELAXED);
    return to;
}

void *memcpy(void *to, const void *from, size_t size) { return memmove(to, from, size); }
