/*
 * LD_PRELOAD library that reports writes as durable without flushing them. The tests use it to prove that a simulated
 * power cut catches such a daemon. It intercepts only C library calls, so it needs HOLDFAST_IO=threads.
 */
#define _GNU_SOURCE
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

ssize_t pwritev2(int fd, const struct iovec *pieces, int count, off_t offset, int flags)
{
    return syscall(SYS_pwritev2, fd, pieces, count, offset, 0, flags & ~RWF_DSYNC);
}

int fdatasync(int fd)
{
    (void)fd;
    return 0;
}
