//! The calls that no library offers in a safe form.
#![allow(unsafe_code)]

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

/// PERF_EVENT_IOC_SET_FILTER, which is `_IOW('$', 6, char *)`.
const SET_FILTER: libc::Ioctl = libc::_IOW::<*const libc::c_char>(b'$' as u32, 6);

/// A `struct file_handle` with room for the longest handle.
#[repr(C)]
struct FileHandle {
    length: u32,
    kind: i32,
    bytes: [u8; libc::MAX_HANDLE_SZ as usize],
}

/// Returns the type and the bytes of the handle by which fanotify names a file (name_to_handle_at(2)).
pub fn file_handle(file: &impl AsRawFd) -> io::Result<Vec<u8>> {
    let ask = |flags| {
        let mut handle = FileHandle { length: libc::MAX_HANDLE_SZ as u32, kind: 0, bytes: [0; _] };
        let into = (&raw mut handle).cast();
        let mut mount = 0;
        // SAFETY: the path ends with a NUL, and the kernel writes at most `length` bytes after the handle's header.
        let failed =
            unsafe { libc::name_to_handle_at(file.as_raw_fd(), c"".as_ptr(), into, &mut mount, flags) } != 0;
        match failed {
            true => Err(io::Error::last_os_error()),
            false => Ok([&handle.kind.to_ne_bytes(), &handle.bytes[..handle.length as usize]].concat()),
        }
    };
    // Linux knows the first flag since 6.5. It extends handles to file systems that cannot be exported.
    ask(libc::AT_EMPTY_PATH | libc::AT_HANDLE_FID).or_else(|_| ask(libc::AT_EMPTY_PATH))
}

/// Restricts a tracepoint's event to the samples that match `filter` (perf_event_open(2)).
pub fn set_filter(event: &impl AsRawFd, filter: &CStr) -> io::Result<()> {
    // SAFETY: the kernel only reads the argument, up to its NUL.
    let failed = unsafe { libc::ioctl(event.as_raw_fd(), SET_FILTER, filter.as_ptr()) } != 0;
    if failed { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Borrows the descriptor of a ring, for which its library offers only the number.
pub fn borrow(ring: &perf_event::Sampler) -> BorrowedFd<'_> {
    // SAFETY: the ring owns the descriptor, and keeps it open for as long as it is borrowed.
    unsafe { BorrowedFd::borrow_raw(ring.as_raw_fd()) }
}

/// The size of `struct crypt_data`.
const CRYPT_DATA_BYTES: usize = 32768;

#[link(name = "crypt")]
unsafe extern "C" {
    fn crypt_rn(
        phrase: *const c_char,
        setting: *const c_char,
        data: *mut c_void,
        size: c_int,
    ) -> *const c_char;
}

/// Hashes a password with the method and the salt of `hash`, as a login does (crypt(3)).
pub fn crypt(password: &str, hash: &str) -> Option<String> {
    let password = CString::new(password).ok()?;
    let hash = CString::new(hash).ok()?;
    let mut data = vec![0_u8; CRYPT_DATA_BYTES];
    // SAFETY: both strings end with a NUL, and `data` is zeroed and has the given size. The result is null, or a string
    // inside `data`.
    unsafe {
        let result =
            crypt_rn(password.as_ptr(), hash.as_ptr(), data.as_mut_ptr().cast(), CRYPT_DATA_BYTES as c_int);
        (!result.is_null()).then(|| CStr::from_ptr(result).to_string_lossy().into_owned())
    }
}
