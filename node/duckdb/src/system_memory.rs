//! The memory of the machine and of its control groups (cgroups(7)), as Linux reports it.

use std::fmt::Display;
use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

const GROUPS: &str = "/sys/fs/cgroup";
/// What a process may assume where the system does not say how much there is.
const UNKNOWN_TOTAL: u64 = 4 << 30;

/// What a version of control groups calls the values that are read here.
struct Names {
    /// The controller in `/proc/self/cgroup`, and its folder below [`GROUPS`].
    controller: &'static str,
    /// Without a limit, this file has no number, or one that is larger than any machine's memory.
    limit: &'static str,
    used: &'static str,
    /// The cached files in `memory.stat`, with those of the groups below.
    cached: [&'static str; 2],
}

static VERSIONS: [Names; 2] = [
    Names {
        controller: "memory",
        limit: "memory.limit_in_bytes",
        used: "memory.usage_in_bytes",
        cached: ["total_active_file ", "total_inactive_file "],
    },
    Names { controller: "", limit: "memory.max", used: "memory.current", cached: ["active_file ", "inactive_file "] },
];

/// This process' control groups that limit its memory. Finding them takes longer than reading their figures.
static LIMITED_GROUPS: LazyLock<Vec<Group>> = LazyLock::new(|| {
    let mut own = groups(Path::new(GROUPS), &fs::read_to_string("/proc/self/cgroup").unwrap_or_default());
    own.retain(|group| group.limit().is_some());
    own
});

struct Group {
    folder: PathBuf,
    names: &'static Names,
}

/// The memory that this process can use, in bytes: the machine's, or the limit of its control groups if that is less.
pub fn total_bytes() -> u64 {
    let total = machine().and_then(|text| kernel_bytes(&text, "MemTotal:")).or_else(mac_bytes).unwrap_or(UNKNOWN_TOTAL);
    LIMITED_GROUPS.iter().filter_map(Group::limit).fold(total, u64::min)
}

/// How many more bytes this process can take before the system has to end a process for lack of memory. `None` if the
/// system does not say.
pub fn available_bytes() -> Option<u64> {
    let machine = machine()?;
    let swap = kernel_bytes(&machine, "SwapFree:").unwrap_or_default();
    let available = kernel_bytes(&machine, "MemAvailable:")?.saturating_add(swap);
    Some(LIMITED_GROUPS.iter().filter_map(Group::available).fold(available, u64::min))
}

/// The private writable memory of a process, which is what the operating system limits. `None` if it cannot be read.
pub(crate) fn held_bytes(process: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    kernel_bytes(&status, "VmData:")
}

/// The same for this process. It is asked when `malloc` has just failed, so it does not allocate if it can avoid it.
pub(crate) fn own_held_bytes() -> Option<u64> {
    let mut status = [0; 4096];
    let length = fs::File::open("/proc/self/status").ok()?.read(&mut status).ok()?;
    let held = str::from_utf8(&status[..length]).ok().and_then(|status| kernel_bytes(status, "VmData:"));
    // A long list of groups can come first.
    held.or_else(|| held_bytes(std::process::id()))
}

/// The memory of this process that the kernel cannot reclaim. gVisor only reports it together with mapped files.
pub(crate) fn resident_bytes() -> Option<u64> {
    resident_bytes_of("self")
}

/// The same for a process by its name in `/proc`.
pub(crate) fn resident_bytes_of(process: impl Display) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    kernel_bytes(&status, "RssAnon:").or_else(|| kernel_bytes(&status, "VmRSS:"))
}

/// The value, in bytes, of the line that begins with `begins` in one of the kernel's text files with values in kB.
pub fn kernel_bytes(text: &str, begins: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(begins))?;
    line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()?.checked_mul(1 << 10)
}

fn machine() -> Option<String> {
    fs::read_to_string("/proc/meminfo").ok()
}

fn mac_bytes() -> Option<u64> {
    let output = Command::new("/usr/sbin/sysctl").args(["-n", "hw.memsize"]).output().ok()?;
    str::from_utf8(&output.stdout).ok()?.trim().parse().ok()
}

/// The control groups in `own`, which is the text of `/proc/self/cgroup`, and those above them. A container often sees
/// its own group as the root. A systemd service is some levels below.
fn groups(root: &Path, own: &str) -> Vec<Group> {
    let of_version = |names: &'static Names| {
        let root = root.join(names.controller);
        let own = own.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
            controllers.split(',').any(|controller| controller == names.controller).then_some(path)
        });
        let own = root.join(own.unwrap_or_default());
        let folders = own.ancestors().take_while(|folder| folder.starts_with(&root));
        folders.map(|folder| Group { folder: folder.to_owned(), names }).collect::<Vec<_>>()
    };
    VERSIONS.iter().flat_map(of_version).collect()
}

impl Group {
    fn limit(&self) -> Option<u64> {
        // Version 1 has nearly 2^63 in place of no limit.
        self.number(self.names.limit).filter(|limit| *limit < 1 << 62)
    }

    /// What the group's processes can still take. The kernel counts cached files too, but gives them up first.
    fn available(&self) -> Option<u64> {
        let (limit, used) = (self.limit()?, self.number(self.names.used)?);
        let kinds = fs::read_to_string(self.folder.join("memory.stat")).ok()?;
        let cached = |name| kinds.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<u64>().ok());
        let cached = self.names.cached.into_iter().filter_map(cached).sum::<u64>();
        Some(limit.saturating_add(cached).saturating_sub(used))
    }

    fn number(&self, file: &str) -> Option<u64> {
        fs::read_to_string(self.folder.join(file)).ok()?.trim().parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks one version of control groups. `kind` begins the names of `memory.stat`, and `none` stands for no limit.
    fn check(controller: &str, [limit, used, kind, none]: [&str; 4]) {
        let root = tempfile::tempdir().unwrap();
        let least = |own: &str, of: fn(&Group) -> Option<u64>| {
            groups(root.path(), &format!("1:cpu:/a\n7:{controller}:/{own}\n")).iter().filter_map(of).min()
        };
        let service = "system.slice/raftduck.service";
        let top = root.path().join(controller);
        fs::create_dir_all(top.join(service)).unwrap();
        assert_eq!(least(service, Group::limit), None);
        for (group, max, current) in [("", "3000", "2900"), ("system.slice", none, "2500"), (service, "2000", "1000")] {
            let write = |file: &str, text: String| fs::write(top.join(group).join(file), text).unwrap();
            write(limit, format!("{max}\n"));
            write(used, format!("{current}\n"));
            write("memory.stat", format!("anon 700\nfile 400\n{kind}inactive_file 200\n{kind}active_file 100\n"));
        }
        assert_eq!((least(service, Group::limit), least(service, Group::available)), (Some(2000), Some(400)));
        for own in ["not/seen/from/here", ""] {
            assert_eq!((least(own, Group::limit), least(own, Group::available)), (Some(3000), Some(400)), "{own}");
        }
    }

    #[test]
    fn the_group_with_the_least_memory_counts() {
        check("", ["memory.max", "memory.current", "", "max"]);
        check("memory", ["memory.limit_in_bytes", "memory.usage_in_bytes", "total_", "9223372036854771712"]);
    }

    #[test]
    fn a_size_is_read_from_the_kernels_text() {
        assert_eq!(kernel_bytes("MemTotal:       24567 kB\nMemFree: 1 kB\n", "MemTotal:"), Some(24567 << 10));
        assert_eq!(kernel_bytes("nonsense", "MemTotal:"), None);
    }
}
