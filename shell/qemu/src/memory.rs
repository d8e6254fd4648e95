//! The memory that processes can get on this host.
//!
//! Source: proc_meminfo(5), and admin-guide/cgroup-v2.rst of Linux.

use std::path::Path;

/// Returns the memory for this process and its children, or zero if the kernel does not report it.
pub fn host_memory_mib() -> u64 {
    memory_mib(None)
}

/// Returns the memory for the processes of a control group. `None` is this process's own.
pub(crate) fn memory_mib(group: Option<&str>) -> u64 {
    available_bytes(group, |path| std::fs::read_to_string(path).unwrap_or_default()) >> 20
}

fn available_bytes(group: Option<&str>, read: impl Fn(&Path) -> String) -> u64 {
    let meminfo = read(Path::new("/proc/meminfo"));
    let bytes = |name| {
        let value =
            meminfo.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse().ok());
        value.unwrap_or(0_u64) << 10
    };
    // Guests use no reserved huge pages.
    let mut least = bytes("MemTotal:").saturating_sub(bytes("Hugetlb:"));
    for line in read(Path::new("/proc/self/cgroup")).lines() {
        let (root, own, files) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", own] => ("/sys/fs/cgroup", own, &["memory.max", "memory.high"][..]),
            [_, "memory", own] => ("/sys/fs/cgroup/memory", own, &["memory.limit_in_bytes"][..]),
            _ => continue,
        };
        for folder in Path::new(group.unwrap_or(own).trim_start_matches('/')).ancestors() {
            let limits =
                files.iter().flat_map(|file| read(&Path::new(root).join(folder).join(file)).trim().parse());
            least = limits.fold(least, u64::min);
        }
    }
    least
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn huge_pages_and_the_limits_of_all_enclosing_groups_count() {
        let read = |path: &Path| {
            String::from(match path.to_str().unwrap() {
                "/proc/meminfo" => "MemTotal:  10 kB\nHugetlb:  2 kB\n",
                "/proc/self/cgroup" => "0::/small.slice/own.service\n",
                "/sys/fs/cgroup/small.slice/memory.max" => "4096\n",
                _ => "max\n",
            })
        };
        assert_eq!([None, Some("system.slice")].map(|group| available_bytes(group, read)), [4096, 8192]);
    }
}
