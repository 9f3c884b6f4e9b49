//! How much memory this process may take, and how much it takes.

use std::path::Path;

/// The least of the machine's memory and the limits of the process' control groups. `None` where the system does not
/// say.
pub fn system_limit() -> Option<u64> {
    limit_below(Path::new("/"))
}

/// Resident memory that is not backed by a file; 0 where the system does not say.
pub fn anonymous_bytes() -> usize {
    kibibytes(Path::new("/proc/self/status"), "RssAnon:").and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or(0)
}

/// Sources: `cgroup-v1/memory.rst` and `cgroup-v2.rst` in the kernel's `Documentation/admin-guide`.
#[derive(Clone, Copy)]
enum Version {
    One,
    Two,
}

fn limit_below(root: &Path) -> Option<u64> {
    let mounts = read(&root.join("proc/self/mountinfo"));
    let mut limits = Vec::from_iter(kibibytes(&root.join("proc/meminfo"), "MemTotal:"));
    for line in read(&root.join("proc/self/cgroup")).lines() {
        let (version, usual_mount, group) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", group] => (Version::Two, "/sys/fs/cgroup", group),
            [_, names, group] if names_memory(names) => (Version::One, "/sys/fs/cgroup/memory", group),
            _ => continue,
        };
        let mut places = Vec::from_iter(mounts.lines().filter_map(|mount| version.place(mount, group)));
        if places.is_empty() {
            places.push((usual_mount.to_owned(), Path::new(group.trim_start_matches('/'))));
        }
        // A group outside of the process' namespace has no parent that is mounted.
        for (mount, group) in places.into_iter().filter(|(_, group)| !group.starts_with("..")) {
            limits.extend(version.limit(&root.join(mount.trim_start_matches('/')), group));
        }
    }
    limits.into_iter().min()
}

impl Version {
    /// The mount point of a line of `mountinfo`, and the path of `group` below it. `None` if it lacks the group.
    fn place<'a>(self, mount: &str, group: &'a str) -> Option<(String, &'a Path)> {
        let (paths, file_system) = mount.split_once(" - ")?;
        let [kind, _, options] = file_system.split(' ').collect::<Vec<_>>()[..] else { return None };
        let has_memory = match self {
            Version::One => kind == "cgroup" && names_memory(options),
            Version::Two => kind == "cgroup2",
        };
        let mut paths = paths.split(' ').skip(3).map(|path| path.replace("\\040", " ").replace("\\134", "\\"));
        let below = Path::new(group).strip_prefix(paths.next()?).ok()?;
        has_memory.then_some((paths.next()?, below))
    }

    /// The least limit of a group and its parents.
    fn limit(self, mount: &Path, group: &Path) -> Option<u64> {
        let files = |name: &'static str| group.ancestors().map(move |group| read(&mount.join(group).join(name)));
        let numbers = |name| files(name).filter_map(|text| text.trim().parse::<u64>().ok());
        match self {
            // The kernel's own result includes parents that are not mounted, and omits those without `use_hierarchy`.
            Version::One => files("memory.stat")
                .find_map(|text| number_after(&text, "hierarchical_memory_limit "))
                .or_else(|| numbers("memory.limit_in_bytes").min()),
            // Above `memory.high`, the kernel throttles the process until it nearly stands still.
            Version::Two => numbers("memory.max").chain(numbers("memory.high")).min(),
        }
    }
}

fn names_memory(list: &str) -> bool {
    list.split(',').any(|name| name == "memory")
}

/// Empty if the file cannot be read.
fn read(file: &Path) -> String {
    String::from_utf8_lossy(&std::fs::read(file).unwrap_or_default()).into_owned()
}

fn number_after(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
}

/// The bytes of a line such as `MemTotal: 16 kB`.
fn kibibytes(file: &Path, name: &str) -> Option<u64> {
    number_after(&read(file), name).map(|kibibytes| kibibytes * 1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(files: &[(&str, &str)], expected: Option<u64>) {
        let root = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = root.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        assert_eq!(limit_below(root.path()), expected, "{files:?}");
    }

    #[test]
    fn the_least_limit_counts() {
        let machine = ("proc/meminfo", "MemTotal:    8 kB\nMemFree: 1 kB\n");
        let version_2 = ("proc/self/cgroup", "0::/pod/app\n");
        check(&[], None);
        check(&[machine, version_2, ("sys/fs/cgroup/pod/app/memory.max", "max\n")], Some(8192));
        check(&[machine, version_2, ("sys/fs/cgroup/pod/memory.max", "5000\n")], Some(5000));
        check(&[machine, version_2, ("sys/fs/cgroup/memory.max", "4000\n")], Some(4000));
        let version_1 = ("proc/self/cgroup", "3:cpu:/x\n2:memory:/docker/a\n");
        check(&[machine, version_1, ("sys/fs/cgroup/memory/memory.limit_in_bytes", "3000\n")], Some(3000));
        check(&[machine, version_2, ("sys/fs/cgroup/pod/memory.high", "2000\n")], Some(2000));
        check(&[machine, ("proc/self/cgroup", "0::/../b\n"), ("sys/fs/cgroup/memory.max", "1\n")], Some(8192));
    }

    #[test]
    fn version_1_says_which_parents_limit_a_group() {
        let group = ("proc/self/cgroup", "4:memory:/task/a\n");
        let stat = "rss 0\nhierarchical_memory_limit 3000\n";
        let top = |bytes| ("sys/fs/cgroup/memory/memory.limit_in_bytes", bytes);
        check(&[group, top("9223372036854771712\n"), ("sys/fs/cgroup/memory/memory.stat", stat)], Some(3000));
        check(&[group, top("1000\n"), ("sys/fs/cgroup/memory/task/a/memory.stat", stat)], Some(3000));
    }

    #[test]
    fn a_group_is_found_wherever_a_part_of_its_hierarchy_is_mounted() {
        let mounts = "1 0 0:1 / /cpu rw - cgroup cgroup rw,cpu\n\
                      2 0 0:2 /pod /my\\040groups rw shared:9 - cgroup cgroup rw,blkio,memory\n\
                      3 0 0:3 /other /other rw - cgroup2 none rw\n\
                      4 0 0:3 / /unified rw - cgroup2 none rw\n";
        for (group, file, expected) in [
            ("2:blkio,memory:/pod/a", "my groups/a/memory.limit_in_bytes", Some(7)),
            ("2:blkio,memory:/pod/a", "cpu/memory.limit_in_bytes", None),
            ("0::/pod/a", "unified/pod/a/memory.max", Some(7)),
            ("0::/pod/a", "other/memory.max", None),
        ] {
            check(&[("proc/self/mountinfo", mounts), ("proc/self/cgroup", group), (file, "7\n")], expected);
        }
    }
}
