//! `narthex all` in a child process of the test, with an allocator that counts.

#![expect(unsafe_code, reason = "an allocator and the clock of CPU time have no safe interface")]

use std::alloc::{GlobalAlloc, Layout};
use std::io::Write as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use e2e::cluster::PATIENCE;
use e2e::expansion::Site;
use e2e::process::{self, Process};
use tikv_jemallocator::Jemalloc;

use crate::command_line::{Command, accepted};
use crate::roles::all;
use crate::startup::{block_on, stop_signal};

const ARGUMENTS: &str = "NARTHEX_COUNTED_ARGUMENTS";
const SOCKET: &str = "NARTHEX_COUNTED_SOCKET";

/// The resources that a process has used. Peaks are those since the last reading.
#[derive(Clone, Copy, Debug)]
pub(super) struct ResourceReading {
    pub(super) allocated_bytes: u64,
    pub(super) reserved_bytes: u64,
    /// CPU time since the process started.
    pub(super) cpu: Duration,
}

pub(super) struct CountedServer {
    pub(super) process: Process,
    socket: PathBuf,
}

impl CountedServer {
    pub(super) fn start(site: &Site, folder: &Path) -> Result<CountedServer> {
        let socket = folder.join("readings");
        // A killed process may have left the socket file behind.
        std::fs::remove_file(&socket).ok();
        site.setup.write_config()?;
        let (_, module) = module_path!().split_once("::").context("a module")?;
        let mut command = process::command(&std::env::current_exe()?);
        command.args(["--exact", &format!("{module}::child"), "--ignored", "--nocapture", "--test-threads=1"]);
        command.env(ARGUMENTS, site.setup.arguments().join("\n")).env(SOCKET, &socket);
        let mut process = Process::start(command, &folder.join("log"))?;
        process.until_ready(&site.setup.address(), "/-/ready", PATIENCE)?;
        Ok(CountedServer { process, socket })
    }

    pub(super) fn read(&self) -> Result<ResourceReading> {
        let text = std::io::read_to_string(UnixStream::connect(&self.socket)?)?;
        let [allocated_bytes, reserved_bytes, cpu_us]: [u64; 3] = serde_json::from_str(&text)?;
        Ok(ResourceReading { allocated_bytes, reserved_bytes, cpu: Duration::from_micros(cpu_us) })
    }
}

#[test]
#[ignore = "the child of the tests of expansion"]
fn child() -> Result<()> {
    let Some((arguments, socket)) = harness::variable(ARGUMENTS).zip(harness::variable(SOCKET)) else { return Ok(()) };
    let (line, _) = accepted::parse(["narthex"].into_iter().chain(arguments.lines()).map(Into::into).collect())?;
    crate::log::init(line.command.log());
    let Command::All(flags) = line.command else { bail!("not `all`") };
    let setup = all::setup(&flags, flags.cluster.clone(), flags.storage.clone(), line.values);
    let counted = setup.memory.clone();
    let listener = UnixListener::bind(socket)?;
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let allocated_bytes = PEAK_BYTES.swap(USED_BYTES.load(Relaxed), Relaxed);
            // The parent reports a reading that is cut off.
            write!(stream, "[{allocated_bytes},{},{}]", counted.take_peak_bytes(), cpu_us()).ok();
        }
    });
    block_on(all::single::serve(&flags, setup, stop_signal()))
}

fn cpu_us() -> i64 {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the pointer is valid for the call.
    unsafe { libc::clock_gettime(libc::CLOCK_PROCESS_CPUTIME_ID, &raw mut time) };
    time.tv_sec * 1_000_000 + time.tv_nsec / 1000
}

static USED_BYTES: AtomicUsize = AtomicUsize::new(0);
static PEAK_BYTES: AtomicUsize = AtomicUsize::new(0);

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

struct CountingAllocator;

fn count(freed_bytes: usize, new_bytes: usize) {
    let change = new_bytes.wrapping_sub(freed_bytes);
    let used_bytes = USED_BYTES.fetch_add(change, Relaxed).wrapping_add(change);
    if used_bytes > PEAK_BYTES.load(Relaxed) {
        PEAK_BYTES.fetch_max(used_bytes, Relaxed);
    }
}

// SAFETY: every call is passed on to jemalloc as it is.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(0, layout.size());
        // SAFETY: the caller keeps the contract.
        unsafe { Jemalloc.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        count(layout.size(), 0);
        // SAFETY: the caller keeps the contract.
        unsafe { Jemalloc.dealloc(pointer, layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        count(layout.size(), new_size);
        // SAFETY: the caller keeps the contract.
        unsafe { Jemalloc.realloc(pointer, layout, new_size) }
    }
}
