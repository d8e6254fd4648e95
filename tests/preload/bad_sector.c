/*
 * LD_PRELOAD library that simulates a bad sector. While $HOLDFAST_BAD_FILE is a hard link to a file, every positioned
 * read or write of that file fails with EIO. A file that replaces it under the same name works.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static int fails(int fd)
{
    const char *link = getenv("HOLDFAST_BAD_FILE");
    struct stat bad, file;
    if (!link || stat(link, &bad) || fstat(fd, &file) || bad.st_dev != file.st_dev || bad.st_ino != file.st_ino)
        return 0;
    errno = EIO;
    return 1;
}

ssize_t pread64(int fd, void *buffer, size_t count, off64_t offset)
{
    return fails(fd) ? -1 : syscall(SYS_pread64, fd, buffer, count, offset);
}

ssize_t pwrite64(int fd, const void *buffer, size_t count, off64_t offset)
{
    return fails(fd) ? -1 : syscall(SYS_pwrite64, fd, buffer, count, offset);
}
