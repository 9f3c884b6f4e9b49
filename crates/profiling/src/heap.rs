//! The allocations that jemalloc has sampled and that are not freed. `man jemalloc`, "Heap profile format", has their text.

use std::ffi::{CString, c_void};
use std::os::unix::ffi::OsStrExt as _;
use std::time::Duration;

use crate::Error;
use crate::profile::{Profile, Sample};

pub(crate) fn profile() -> Result<Profile, Error> {
    let samples = samples(&dump()?, &functions_at);
    Ok(Profile { kind: "inuse_space", unit: "bytes", duration: Duration::ZERO, samples })
}

#[expect(unsafe_code, reason = "jemalloc takes the path as a pointer")]
fn dump() -> Result<String, Error> {
    let file = tempfile::NamedTempFile::new()?;
    let path = CString::new(file.path().as_os_str().as_bytes()).map_err(std::io::Error::from)?;
    // SAFETY: `prof.dump` takes a pointer to a NUL-terminated string, and does not keep the pointer.
    unsafe { tikv_jemalloc_ctl::raw::write(b"prof.dump\0", path.as_ptr()) }.map_err(Error::Jemalloc)?;
    Ok(String::from_utf8_lossy(&std::fs::read(file.path())?).into_owned())
}

/// Leaves out the allocator's own functions, so that its callers are on top.
fn samples(dump: &str, functions_at: &dyn Fn(usize) -> Vec<String>) -> Vec<Sample> {
    let mut lines = dump.lines();
    let mut samples = Vec::new();
    let Some(Ok(bytes_per_sample)) = lines.next().map(|line| line.trim_start_matches("heap_v2/").parse()) else {
        return samples;
    };
    while let Some(stack) = lines.find_map(|line| line.strip_prefix("@ ")) {
        let Some(value) = lines.next().and_then(|totals| estimated_bytes(totals, bytes_per_sample)) else { continue };
        let addresses = stack.split(' ').filter_map(|hex| usize::from_str_radix(hex.strip_prefix("0x")?, 16).ok());
        let functions = addresses.flat_map(functions_at).skip_while(|name| is_allocator(name));
        samples.push(Sample { functions: functions.collect(), value });
    }
    samples
}

/// From a line such as `t*: 2: 4096 [0: 0]`, with the number and the bytes of sampled objects. Small objects are sampled
/// less often, so they count more.
fn estimated_bytes(totals: &str, bytes_per_sample: f64) -> Option<u64> {
    let mut numbers = totals.split_whitespace().skip(1).map(|word| word.trim_end_matches(':').parse::<f64>().ok());
    let objects = numbers.next()?.filter(|objects| *objects > 0.0)?;
    let bytes = numbers.next()??;
    let chance = 1.0 - (-bytes / objects / bytes_per_sample).exp();
    Some((bytes / chance) as u64)
}

fn is_allocator(function: &str) -> bool {
    let starts = ["_rjem_", "prof_", "imalloc", "do_rallocx", "__rust", "alloc::alloc::", "alloc::raw_vec::"];
    starts.iter().any(|start| function.starts_with(start))
}

fn functions_at(return_address: usize) -> Vec<String> {
    let mut names = Vec::new();
    backtrace::resolve(return_address as *mut c_void, |symbol| {
        if let Some(name) = symbol.name() {
            names.push(format!("{name:#}"));
        }
    });
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sampled_objects_stand_for_those_that_were_not_sampled() {
        let dump = "heap_v2/1000\n  t*: 3: 1002000 [0: 0]\n@ 0x1 0xa 0xb\n  t*: 2: 2000 [0: 0]\n  t0: 2: 2000 [0: 0]\n\
            @ 0xc\n  t*: 0: 0 [0: 0]\n@ 0xd\n  t*: 1: 1000000 [0: 0]\n\nMAPPED_LIBRARIES:\n";
        let name = |address| vec![if address == 1 { "_rjem_malloc".to_owned() } else { format!("f{address}") }];
        let expected = [
            Sample { functions: vec!["f10".to_owned(), "f11".to_owned()], value: 3163 },
            Sample { functions: vec!["f13".to_owned()], value: 1_000_000 },
        ];
        assert_eq!(samples(dump, &name), expected);
    }
}
