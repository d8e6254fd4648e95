/*
 * LD_PRELOAD library that simulates a hung disk under the daemon's data directory. While the file $HOLDFAST_HANG.PID
 * exists, the C library's flush calls do not return. If the file contains a number, each flush is instead delayed by
 * that many milliseconds. Data disks are flushed by other calls and are not affected. The file $HOLDFAST_HANG
 * applies to all processes.
 */
#define _GNU_SOURCE
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static void hang(void)
{
    char name[4096];
    const char *flag = getenv("HOLDFAST_HANG");
    FILE *file;
    int delay;
    snprintf(name, sizeof name, "%s.%d", flag ? flag : "", (int)getpid());
    if (flag && access(flag, F_OK) == 0)
        snprintf(name, sizeof name, "%s", flag);
    while (flag && (file = fopen(name, "r"))) {
        delay = 0;
        if (fscanf(file, "%d", &delay) != 1)
            delay = 0;
        fclose(file);
        usleep(delay > 0 ? delay * 1000 : 10000);
        if (delay > 0)
            return;
    }
}

int fsync(int fd)
{
    hang();
    return syscall(SYS_fsync, fd);
}

int fdatasync(int fd)
{
    hang();
    return syscall(SYS_fdatasync, fd);
}
