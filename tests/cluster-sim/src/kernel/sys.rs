//! The simulator's unsafe code: it prepares a child for tracing, and looks up functions of the vDSO.
#![allow(unsafe_code)]

use libc::{BPF_ABS, BPF_JEQ, BPF_JMP, BPF_K, BPF_LD, BPF_RET, BPF_W, sock_filter};
use nix::errno::Errno;
use nix::sys::personality::{self, Persona};
use std::ffi::CStr;
use std::os::unix::process::CommandExt;
use std::process::Command;

/// Makes the command's process stop after its `exec`, and then at each of these system calls. Its children inherit that.
pub fn trace(command: &mut Command, calls: &[i64]) {
    let instruction =
        |code: u32, k: u32, skip: usize| sock_filter { code: code as u16, jt: skip as u8, jf: 0, k };
    let mut filter = vec![instruction(BPF_LD | BPF_W | BPF_ABS, 0, 0)];
    for (position, call) in calls.iter().enumerate() {
        filter.push(instruction(BPF_JMP | BPF_JEQ | BPF_K, *call as u32, calls.len() - position));
    }
    filter.push(instruction(BPF_RET | BPF_K, libc::SECCOMP_RET_ALLOW, 0));
    filter.push(instruction(BPF_RET | BPF_K, libc::SECCOMP_RET_TRACE, 0));

    let prepare = move || {
        // Some programs hash addresses.
        personality::set(Persona::ADDR_NO_RANDOMIZE)?;
        nix::sys::ptrace::traceme()?;

        let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
        let flags = libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW;
        // SAFETY: `program` points to `len` instructions, which the kernel copies.
        let result =
            unsafe { libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, &program) };
        Errno::result(result)?;
        Ok(())
    };
    // SAFETY: The closure only makes system calls. It neither allocates nor locks.
    unsafe { command.pre_exec(prepare) };
}

/// Returns the address of a function in this process's vDSO.
pub fn vdso_function(name: &CStr) -> Option<u64> {
    // SAFETY: The name ends with NUL, and RTLD_NOLOAD runs no initialiser.
    let vdso = unsafe { libc::dlopen(c"linux-vdso.so.1".as_ptr(), libc::RTLD_LAZY | libc::RTLD_NOLOAD) };
    // SAFETY: The name ends with NUL, and the handle is valid or stands for the default search.
    let function = unsafe { libc::dlsym(vdso, name.as_ptr()) };
    (!function.is_null()).then_some(function as u64)
}
