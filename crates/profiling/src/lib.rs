//! Profiles of the running process for `go tool pprof`: CPU time from the crate `pprof`, memory from jemalloc.
//!
//! `heap.rs` has unsafe code, because jemalloc takes the path of a profile as a raw pointer.

mod heap;
mod profile;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{RawQuery, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use limits::{Mark, Memory};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::task::spawn_blocking;

use profile::{Profile, Sample};

/// Default duration of a CPU profile, as in Go.
const SECONDS_DEFAULT: u64 = 30;
const SECONDS_MAX: u64 = 300;
/// Not 100, so that samples do not fall in step with timers.
const SAMPLES_PER_SECOND: i32 = 99;
/// Memory that a CPU profile needs. The profiler replaces its table of samples after each profile, so it briefly has
/// two tables, beside the function names.
const CPU_PROFILE_BYTES: usize = 256 << 20;
/// Memory that a heap profile needs, for the function names.
const HEAP_PROFILE_BYTES: usize = 64 << 20;
/// Unwinding the stack in a signal handler can deadlock if the thread is inside these libraries.
const UNSAMPLED_LIBRARIES: [&str; 5] = ["libc.", "libgcc", "pthread", "vdso", "ld-linux"];

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("seconds must be a whole number from 1 to {SECONDS_MAX}")]
    Seconds,
    #[error("another such profile is being taken")]
    Busy,
    #[error("the profile needs {} MiB, for which --memory.limit is too low", .0 >> 20)]
    MemoryLimit(usize),
    #[error("the CPU profiler fails: {0}. It needs a temporary file; TMPDIR names its folder")]
    Cpu(#[from] pprof::Error),
    #[error("jemalloc writes no profile: {0}. It does not sample with prof:false in _RJEM_MALLOC_CONF")]
    Jemalloc(tikv_jemalloc_ctl::Error),
    #[error("the profile needs a temporary file: {0}. TMPDIR names its folder")]
    File(#[from] std::io::Error),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

/// `/debug/pprof/profile` and `/debug/pprof/heap`. Each takes one profile at a time.
pub fn routes(memory: &Memory) -> Router {
    let turns = |needed_bytes| Turns { running: Arc::default(), memory: memory.clone(), needed_bytes };
    Router::new()
        .route("/debug/pprof/profile", get(cpu).with_state(turns(CPU_PROFILE_BYTES)))
        .route("/debug/pprof/heap", get(heap).with_state(turns(HEAP_PROFILE_BYTES)))
}

/// Admits the profiles of one route.
#[derive(Clone)]
struct Turns {
    running: Arc<Mutex<()>>,
    memory: Memory,
    needed_bytes: usize,
}

impl Turns {
    /// Fails if another profile is running or memory is short. A profile must not make the process reject writes.
    fn take(self) -> Result<OwnedMutexGuard<()>, Error> {
        let turn = self.running.try_lock_owned().map_err(|_| Error::Busy)?;
        if self.memory.has_capacity(Mark::High, self.needed_bytes) {
            Ok(turn)
        } else {
            Err(Error::MemoryLimit(self.needed_bytes))
        }
    }
}

async fn cpu(State(turns): State<Turns>, RawQuery(query): RawQuery) -> Result<Profile, Error> {
    let duration = duration(&query.unwrap_or_default())?;
    let turn = turns.take()?;
    let profiler = pprof::ProfilerGuardBuilder::default().frequency(SAMPLES_PER_SECOND).blocklist(&UNSAMPLED_LIBRARIES);
    // Dropping these stops the sampling and ends the turn, also if the client has left.
    let running = spawn_blocking(move || profiler.build().map(|sampling| (sampling, turn))).await??;
    tokio::time::sleep(duration).await;
    let report = spawn_blocking(move || {
        let (sampling, _turn) = &running;
        sampling.report().build().map(|report| cpu_profile(&report, duration))
    });
    Ok(report.await??)
}

async fn heap(State(turns): State<Turns>) -> Result<Profile, Error> {
    let turn = turns.take()?;
    spawn_blocking(move || {
        let _turn = turn;
        heap::profile()
    })
    .await?
}

fn duration(query: &str) -> Result<Duration, Error> {
    let given = form_urlencoded::parse(query.as_bytes()).find(|(name, _)| name == "seconds");
    let seconds = given.map_or(Some(SECONDS_DEFAULT), |(_, seconds)| seconds.parse().ok());
    seconds.filter(|seconds| (1..=SECONDS_MAX).contains(seconds)).map(Duration::from_secs).ok_or(Error::Seconds)
}

fn cpu_profile(report: &pprof::Report, duration: Duration) -> Profile {
    let sample = |(stack, count): (&pprof::Frames, &isize)| Sample {
        functions: stack.frames.iter().flatten().map(pprof::Symbol::name).collect(),
        value: *count as u64 * 1_000_000_000 / SAMPLES_PER_SECOND as u64,
    };
    Profile { kind: "cpu", unit: "nanoseconds", duration, samples: report.data.iter().map(sample).collect() }
}

impl IntoResponse for Profile {
    fn into_response(self) -> Response {
        ([(header::CONTENT_TYPE, "application/octet-stream")], self.encode()).into_response()
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let status = match self {
            Error::Seconds => StatusCode::BAD_REQUEST,
            Error::Busy => StatusCode::CONFLICT,
            Error::MemoryLimit(_) => StatusCode::SERVICE_UNAVAILABLE,
            Error::Cpu(_) | Error::Jemalloc(_) | Error::File(_) | Error::Task(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        // `go tool pprof` prints the text of a response with this header.
        (status, [("x-go-pprof", "1")], format!("{self}\n")).into_response()
    }
}
