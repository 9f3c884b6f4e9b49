//! A line on the terminal that shows how far a command is.

use std::io::{IsTerminal, stdout};

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

/// A progress line, which disappears when it is dropped. Without a terminal nothing is shown.
pub(crate) fn line(what: &'static str, total: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{msg} {bar:20} {percent:>3} %").expect("a valid template");
    ProgressBar::new(total).with_style(style).with_message(what).with_finish(ProgressFinish::AndClear)
}

/// Progress for a command whose results go to standard output. If that is a terminal, the results show the progress,
/// and no line is written.
pub(crate) fn line_beside_stdout(what: &'static str, total: u64) -> ProgressBar {
    if stdout().is_terminal() { ProgressBar::hidden() } else { line(what, total) }
}
