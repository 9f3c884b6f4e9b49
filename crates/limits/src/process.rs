//! How much memory and CPU this process may take, and how much memory it takes.

use std::path::{Path, PathBuf};

/// The smallest of the host's memory and the limits of the process' control groups. `None` if the system reports
/// neither.
pub fn system_limit() -> Option<u64> {
    limit_below(Path::new("/"))
}

/// The cores of the process. Unlike the standard library, this does not round the quota of a control group.
pub fn usable_cores() -> f64 {
    let whole_cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get) as f64;
    cpu_quota_below(Path::new("/")).filter(|cores| *cores < whole_cores + 1.0).unwrap_or(whole_cores)
}

/// Resident memory that is not backed by a file; 0 if the system does not report it.
pub fn anonymous_bytes() -> usize {
    kibibytes(Path::new("/proc/self/status"), "RssAnon:").and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or(0)
}

/// Sources: `cgroup-v1/memory.rst` and `cgroup-v2.rst` in the kernel's `Documentation/admin-guide`.
#[derive(Clone, Copy)]
enum Version {
    One,
    Two,
}

struct ControlGroup {
    version: Version,
    mount: PathBuf,
    /// The path of the control group below `mount`.
    path: PathBuf,
}

fn limit_below(root: &Path) -> Option<u64> {
    let machine = kibibytes(&root.join("proc/meminfo"), "MemTotal:");
    control_groups(root, "memory").iter().filter_map(ControlGroup::memory_limit).chain(machine).min()
}

fn cpu_quota_below(root: &Path) -> Option<f64> {
    control_groups(root, "cpu").iter().filter_map(ControlGroup::cpu_quota).reduce(f64::min)
}

fn control_groups(root: &Path, controller: &str) -> Vec<ControlGroup> {
    let mounts = read(&root.join("proc/self/mountinfo"));
    let mut groups = Vec::new();
    for line in read(&root.join("proc/self/cgroup")).lines() {
        let (version, usual_mount, group) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", group] => (Version::Two, "/sys/fs/cgroup".to_owned(), group),
            [_, names, group] if has_controller(names, controller) => {
                (Version::One, format!("/sys/fs/cgroup/{controller}"), group)
            }
            _ => continue,
        };
        let mut places = Vec::from_iter(mounts.lines().filter_map(|mount| version.place(mount, controller, group)));
        if places.is_empty() {
            places.push((usual_mount, Path::new(group.trim_start_matches('/'))));
        }
        // A group outside of the process' namespace has no parent that is mounted.
        for (mount, path) in places.into_iter().filter(|(_, path)| !path.starts_with("..")) {
            groups.push(ControlGroup { version, mount: root.join(mount.trim_start_matches('/')), path: path.into() });
        }
    }
    groups
}

impl Version {
    /// The mount point of a line of `mountinfo`, and the path of `group` below it. `None` if it lacks the group.
    fn place<'a>(self, mount: &str, controller: &str, group: &'a str) -> Option<(String, &'a Path)> {
        let (paths, file_system) = mount.split_once(" - ")?;
        let [kind, _, options] = file_system.split(' ').collect::<Vec<_>>()[..] else { return None };
        let is_wanted = match self {
            Version::One => kind == "cgroup" && has_controller(options, controller),
            Version::Two => kind == "cgroup2",
        };
        let mut paths = paths.split(' ').skip(3).map(|path| path.replace("\\040", " ").replace("\\134", "\\"));
        let below = Path::new(group).strip_prefix(paths.next()?).ok()?;
        is_wanted.then_some((paths.next()?, below))
    }
}

impl ControlGroup {
    /// The text of a file in the group, and in each of its parents.
    fn files(&self, name: &'static str) -> impl Iterator<Item = String> {
        self.path.ancestors().map(move |path| read(&self.mount.join(path).join(name)))
    }

    /// The CPU quota in cores.
    fn cpu_quota(&self) -> Option<f64> {
        let number = |text: &str| text.trim().parse::<u32>().ok().map(f64::from);
        let cores = |(quota, period): (&str, &str)| Some(number(quota)? / number(period)?);
        match self.version {
            Version::One => {
                let pairs = self.files("cpu.cfs_quota_us").zip(self.files("cpu.cfs_period_us"));
                pairs.filter_map(|(quota, period)| cores((&quota, &period))).reduce(f64::min)
            }
            Version::Two => self.files("cpu.max").filter_map(|text| cores(text.split_once(' ')?)).reduce(f64::min),
        }
    }

    fn memory_limit(&self) -> Option<u64> {
        let numbers = |name| self.files(name).filter_map(|text| text.trim().parse::<u64>().ok());
        match self.version {
            // The kernel's own result includes parents that are not mounted, and omits those without `use_hierarchy`.
            Version::One => self
                .files("memory.stat")
                .find_map(|text| number_after(&text, "hierarchical_memory_limit "))
                .or_else(|| numbers("memory.limit_in_bytes").min()),
            // Above `memory.high`, the kernel throttles the process until it nearly stands still.
            Version::Two => numbers("memory.max").chain(numbers("memory.high")).min(),
        }
    }
}

fn has_controller(list: &str, controller: &str) -> bool {
    list.split(',').any(|name| name == controller)
}

/// The content of a file. Empty if it cannot be read.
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

    fn root_with(files: &[(&str, &str)]) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = root.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        root
    }

    fn check(files: &[(&str, &str)], expected: Option<u64>) {
        assert_eq!(limit_below(root_with(files).path()), expected, "{files:?}");
    }

    #[test]
    fn the_cpu_quota_of_a_container_or_a_service_is_not_rounded() {
        let period = ("sys/fs/cgroup/cpu/a/cpu.cfs_period_us", "100000\n");
        for (group, quota, expected) in [
            ("0::/", ("sys/fs/cgroup/cpu.max", "190000 100000\n"), Some(1.9)),
            ("0::/", ("sys/fs/cgroup/cpu.max", "max 100000\n"), None),
            ("0::/a/b", ("sys/fs/cgroup/a/cpu.max", "150000 100000\n"), Some(1.5)),
            ("3:cpu,cpuacct:/a", ("sys/fs/cgroup/cpu/a/cpu.cfs_quota_us", "50000\n"), Some(0.5)),
            ("3:cpu,cpuacct:/a", ("sys/fs/cgroup/cpu/a/cpu.cfs_quota_us", "-1\n"), None),
        ] {
            let root = root_with(&[("proc/self/cgroup", group), quota, period]);
            assert_eq!(cpu_quota_below(root.path()), expected, "{group} {quota:?}");
        }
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
