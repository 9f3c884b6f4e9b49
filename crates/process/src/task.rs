//! Starts the tasks and threads of a process, and notices when one fails. `clippy.toml` forbids the other ways.
//!
//! A task that lives longer than a request has a name. If it panics, [`failure`] resolves and the binary ends the process,
//! because its state may be half changed. Work that reads what a target, a rule or a discovery sends must not end the
//! process, so it runs within [`survive`] and begins again.
//!
//! The state here is global, as the panic hook is: there is one process to end.

use std::any::Any;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use futures::FutureExt;
use health::{Problem, ProblemName};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tracing::error;

/// Pause before a restart, so that work that always panics does not occupy a core.
const RESTART_PAUSE: Duration = Duration::from_secs(1);
const RESTART_LISTED_FOR: Duration = Duration::from_hours(1);

static FIRST_FAILURE: LazyLock<watch::Sender<Option<TaskFailure>>> = LazyLock::new(watch::Sender::default);
static LAST_RESTARTS: Mutex<BTreeMap<&str, Instant>> = Mutex::new(BTreeMap::new());
static INJECTED_PANIC: Mutex<Option<String>> = Mutex::new(None);

/// Why the process cannot go on.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TaskFailure {
    #[error("the task {task:?} has panicked, so the process ends: {message}")]
    Panicked { task: String, message: String },
    #[error("the task {task:?} has ended unasked, so the process ends")]
    Ended { task: String },
}

/// A handle that cancels its task when it is dropped.
#[derive(Debug)]
#[must_use]
pub struct Owned(JoinHandle<()>);

impl Owned {
    pub fn is_finished(&self) -> bool {
        self.0.is_finished()
    }
}

impl Drop for Owned {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Starts a task that runs until `stopped` is true or its sender is dropped. Returning earlier is a failure.
pub fn spawn_loop(
    name: &'static str,
    stopped: &watch::Receiver<bool>,
    work: impl Future<Output = ()> + Send + 'static,
) -> JoinHandle<()> {
    let stopped = stopped.clone();
    let check = move |()| {
        if !*stopped.borrow() && stopped.has_changed().is_ok() {
            fail(TaskFailure::Ended { task: name.to_owned() });
        }
    };
    spawn(name, work.map(check))
}

/// Starts a task that returns when its work is done or its owner is gone.
pub fn spawn<T: Send + 'static>(name: &'static str, work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    spawn_on(&Handle::current(), name, work)
}

pub fn spawn_owned(name: &'static str, work: impl Future<Output = ()> + Send + 'static) -> Owned {
    Owned(spawn(name, work))
}

pub fn spawn_on<T: Send + 'static>(
    runtime: &Handle,
    name: &'static str,
    work: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    // Without the box, the task would hold space for `work` twice.
    let work = work.boxed();
    spawn_short_on(runtime, async move { caught(name, work).await.unwrap_or_else(|panic| escalate(name, panic)) })
}

#[expect(clippy::disallowed_methods, reason = "threads are started here")]
pub fn spawn_thread(name: &str, work: impl FnOnce() + Send + 'static) -> std::io::Result<std::thread::JoinHandle<()>> {
    let name = name.to_owned();
    std::thread::Builder::new().name(name.clone()).spawn(move || {
        let work = || {
            panic_if_injected(&name);
            work();
        };
        catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| escalate(&name, panic));
    })
}

/// Starts the thread of an [`OutputThread`](crate::OutputThread). A failure could not be logged, so none is noticed.
#[expect(clippy::disallowed_methods, reason = "threads are started here")]
pub(crate) fn spawn_output_thread(work: impl FnOnce() + Send + 'static) -> std::io::Result<()> {
    std::thread::Builder::new().name("output".to_owned()).spawn(work).map(drop)
}

/// Starts a task that is part of one request, connection or write. A panic fails only that operation.
pub fn spawn_short<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    spawn_short_on(&Handle::current(), work)
}

#[expect(clippy::disallowed_methods, reason = "tasks are started here")]
pub fn spawn_short_on<T: Send + 'static>(
    runtime: &Handle,
    work: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    runtime.spawn(work)
}

/// Runs `work`. If it panics, lists a problem and returns `None` after a pause, so that the caller can begin again.
pub fn survive<T>(name: &'static str, work: impl Future<Output = T>) -> impl Future<Output = Option<T>> {
    let work = Box::pin(work);
    async move {
        let message = match caught(name, work).await {
            Ok(result) => return Some(result),
            Err(panic) if is_cancellation(&*panic) => resume_unwind(panic),
            Err(panic) => message(&*panic).to_owned(),
        };
        error!(task = name, panic = message, "a task has panicked, and begins again");
        LAST_RESTARTS.lock().insert(name, Instant::now());
        tokio::time::sleep(RESTART_PAUSE).await;
        None
    }
}

/// Resolves with the first failure of a task.
pub async fn failure() -> TaskFailure {
    let mut failures = FIRST_FAILURE.subscribe();
    let first = failures.wait_for(Option::is_some).await.expect("the sender is static");
    first.clone().expect("it was awaited")
}

/// The tasks that [`survive`] has restarted lately, and those whose [rounds](crate::rounds) keep failing.
pub fn problems() -> Vec<Problem> {
    let mut restarts = LAST_RESTARTS.lock();
    restarts.retain(|_, at| at.elapsed() < RESTART_LISTED_FOR);
    let problem = |name: &&str| {
        let description = format!("The task {name:?} has panicked within the last hour, and was restarted.");
        let advice = "This is a bug in Narthex. Please report it with the log lines that contain \"panicked\".";
        Problem::warning(ProblemName::TaskRestarted, *name, description, advice)
    };
    restarts.keys().map(problem).chain(crate::rounds::problems()).collect()
}

/// For tests of whole processes: the next task with this name panics when it begins.
pub fn inject_panic(name: String) {
    *INJECTED_PANIC.lock() = Some(name);
}

/// When a runtime shuts down, Tokio unwinds the threads and tasks that wait for its timers. That is not a failure.
pub fn is_cancellation(panic: &dyn Any) -> bool {
    message(panic).contains("it is being shutdown")
}

async fn caught<T>(name: &str, work: impl Future<Output = T>) -> std::thread::Result<T> {
    let work = async {
        panic_if_injected(name);
        work.await
    };
    AssertUnwindSafe(work).catch_unwind().await
}

fn panic_if_injected(name: &str) {
    let injected = INJECTED_PANIC.lock().take_if(|injected| injected == name);
    assert!(injected.is_none(), "injected");
}

fn escalate(name: &str, panic: Box<dyn Any + Send>) -> ! {
    if !is_cancellation(&*panic) {
        fail(TaskFailure::Panicked { task: name.to_owned(), message: message(&*panic).to_owned() });
    }
    resume_unwind(panic)
}

fn fail(failure: TaskFailure) {
    FIRST_FAILURE.send_modify(|first| *first = first.take().or(Some(failure)));
}

fn message(panic: &dyn Any) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or(panic.downcast_ref::<&str>().copied()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One test, because the first failure is global.
    #[tokio::test(start_paused = true)]
    async fn only_a_loop_that_returns_before_the_stop_has_ended_unasked() {
        let (stop, stopped) = watch::channel(true);
        spawn_loop("stopped", &stopped, async {}).await.unwrap();
        let (_, ownerless) = watch::channel(false);
        spawn_loop("without an owner", &ownerless, async {}).await.unwrap();
        spawn("done", async {}).await.unwrap();
        drop(spawn_owned("cancelled", std::future::pending()));
        assert!(spawn_short(async { panic!("of a request") }).await.is_err());
        assert_eq!(survive("restarted", async { panic!("of a target") }).await, None::<()>);
        assert_eq!(Vec::from_iter(problems().into_iter().map(|problem| problem.subject)), ["restarted"]);
        assert_eq!(failure().now_or_never(), None);

        stop.send_replace(false);
        spawn_loop("early", &stopped, async {}).await.unwrap();
        assert!(spawn("later", async { panic!("a consequence") }).await.is_err());
        assert_eq!(failure().await, TaskFailure::Ended { task: "early".to_owned() });
    }

    #[test]
    fn a_thread_that_waits_for_a_timer_at_the_shutdown_counts_as_cancelled() {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let handle = runtime.handle().clone();
        let wait = move || handle.block_on(async { tokio::time::sleep(Duration::from_hours(1)).await });
        let waiting = spawn_thread("waiting", wait).unwrap();
        drop(runtime);
        assert!(is_cancellation(&*waiting.join().unwrap_err()));
        assert!(!is_cancellation(&"index out of bounds"));
    }
}
