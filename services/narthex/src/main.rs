//! The binary: reads the command line and runs a role or a tool.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests start their own tasks"))]

use std::ffi::OsString;
use std::io::Write as _;
use std::os::unix::process::CommandExt as _;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

mod admin;
mod allocator;
mod command_line;
mod demo;
mod environment;
mod flags;
mod log;
mod node;
mod roles;
mod route_log;
mod startup;
mod startup_router;
mod status;
mod tool;

use command_line::{Command, CommandLine, IgnoredFlag};

fn main() -> std::process::ExitCode {
    let code = run();
    log::flush();
    code
}

fn run() -> std::process::ExitCode {
    environment::set_clock();
    let arguments = command_line::with_implied_command(std::env::args_os().collect());
    if !arguments.get(1).is_some_and(|command| command == "admin" || command == "demo" || command == "tool") {
        ignore_hang_ups();
    }
    let (line, without_effect) = CommandLine::read(arguments);
    log::init(line.command.log());
    if line.command.web().is_some_and(|web| web.enable_pprof) {
        sample_allocations(&line.arguments);
    }
    // For tests of whole processes.
    if let Some(task) = environment::variable("NARTHEX_PANIC_IN") {
        process::task::inject_panic(task);
    }
    line.log_start();
    let CommandLine { command, values, .. } = line;
    let ignored = Vec::from_iter(without_effect.iter().map(IgnoredFlag::report));
    // Log only the flags that no role uses. Whether another node uses the rest is not known yet.
    if let Some(notice) = membership::flags_notice(ignored.iter().filter(|flag| flag.reason.is_some())) {
        tracing::info!("{notice}");
    }
    raise_open_files_max();
    let is_server = command.web().is_some();
    let ran = match command {
        Command::All(flags) => roles::all::run(&flags, values),
        Command::Ruler(flags) => roles::ruler::run(&flags, values),
        Command::Ingester(flags) => roles::ingester::run(&flags, values),
        Command::Distributor(flags) => roles::distributor::run(&flags, values),
        Command::Querier(flags) => roles::querier::run(&flags, values),
        Command::Store(flags) => roles::store::run(&flags, values),
        Command::Compactor(flags) => roles::compactor::run(&flags, values),
        Command::Scraper(flags) => roles::scraper::run(&flags, values),
        Command::Admin(admin) => admin::run(*admin),
        Command::Demo(flags) => match demo::run(&flags) {
            Ok(code) => return code,
            Err(e) => Err(e),
        },
        Command::Tool(tool) => match tool::run(&tool, <CommandLine as clap::CommandFactory>::command) {
            Ok(code) => return code,
            Err(e) => Err(e),
        },
    };
    match ran {
        Ok(()) => std::process::ExitCode::SUCCESS,
        Err(e) => {
            if e.is::<node::Restart>() {
                let error = execute_again(&Vec::from_iter(std::env::args_os()), &[]);
                tracing::error!(%error, "the binary cannot execute itself again");
            }
            let message = storage::chain(e.as_ref());
            if is_server {
                tracing::error!("{message}");
                fail_at_once();
            }
            // Nothing is left to report to if standard error is closed.
            drop(writeln!(std::io::stderr(), "{message}"));
            std::process::ExitCode::FAILURE
        }
    }
}

/// Turns on heap profiling. jemalloc reads its options before `main`, and sampling has a cost even while it is paused.
/// So the binary is executed again with the option, under the same process id. Options of the user come last, and win.
fn sample_allocations(arguments: &[OsString]) {
    const VARIABLE: &str = "_RJEM_MALLOC_CONF";
    let given = environment::variable(VARIABLE).filter(|given| !given.is_empty());
    if given.as_ref().is_some_and(|given| given.contains("prof:")) {
        return;
    }
    let options = given.map_or("prof:true".to_owned(), |given| format!("prof:true,{given}"));
    let error = execute_again(arguments, &[(VARIABLE, &options)]);
    tracing::warn!(%error, "the binary cannot execute itself again, so /debug/pprof/heap has no profile");
}

/// Executes the binary again, under the same process id. Returns only if that fails.
fn execute_again(arguments: &[OsString], variables: &[(&str, &str)]) -> std::io::Error {
    let Some((name, arguments)) = arguments.split_first() else { return std::io::ErrorKind::InvalidInput.into() };
    log::flush();
    let execute =
        |binary| std::process::Command::new(binary).arg0(name).args(arguments).envs(variables.iter().copied()).exec();
    std::env::current_exe().map_or_else(|error| error, execute)
}

/// SIGHUP requests a reload, and by default it ends a process. A role that reads a configuration installs a handler
/// before it reads the file; until then, and in other roles, there is nothing to reload.
#[expect(unsafe_code, reason = "the standard library cannot ignore a signal")]
fn ignore_hang_ups() {
    // SAFETY: no handler is installed, and no other thread runs yet.
    unsafe { libc::signal(libc::SIGHUP, libc::SIG_IGN) };
}

/// Ends the process with status 1. Threads of RocksDB may still run if the start or the stop failed. A normal exit
/// tears down the C++ library under them, so that the process would crash.
#[expect(unsafe_code, reason = "the standard library has no such exit")]
fn fail_at_once() -> ! {
    log::flush();
    // SAFETY: `_exit` accepts every status and does not return.
    unsafe { libc::_exit(1) }
}

/// Raises the limit of open files, as Go does. Shells allow 1024 by default, which is too few for blocks, chunk files
/// and connections.
fn raise_open_files_max() {
    let limit = getrlimit(Resource::Nofile);
    let raise = |current| setrlimit(Resource::Nofile, Rlimit { current, ..limit });
    // macOS reports no maximum, and may reject more than OPEN_MAX.
    let open_max = limit.current.map(|current| current.max(10_240));
    if let Err(e) = raise(limit.maximum).or_else(|_| raise(open_max)) {
        tracing::warn!(error = %e, "raise the number of open files failed");
    }
}
