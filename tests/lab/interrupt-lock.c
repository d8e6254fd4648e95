// A library for LD_PRELOAD that lets the lab's servers run UEFI guests.
//
// While such a nested guest boots, QEMU 7.2's emulator raises an interrupt without its global lock, and aborts with an
// assertion in tcg_handle_interrupt. This wrapper takes the lock.
#include <dlfcn.h>
#include <stdbool.h>

// The symbols are weak, because the programs that start QEMU load this library too.
__attribute__((weak)) bool qemu_mutex_iothread_locked(void);
__attribute__((weak)) void qemu_mutex_lock_iothread_impl(const char *file, int line);
__attribute__((weak)) void qemu_mutex_unlock_iothread(void);

void tcg_handle_interrupt(void *cpu, int mask) {
    static void (*original)(void *, int);
    bool needs_lock = qemu_mutex_iothread_locked && !qemu_mutex_iothread_locked();
    if (needs_lock) qemu_mutex_lock_iothread_impl(__FILE__, __LINE__);
    if (!original) original = dlsym(dlopen("/usr/$LIB/qemu/accel-tcg-x86_64.so", RTLD_LAZY), __func__);
    original(cpu, mask);
    if (needs_lock) qemu_mutex_unlock_iothread();
}
