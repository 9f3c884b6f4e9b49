//! A line on the terminal that shows how far a command is.

use std::io::{IsTerminal, Write, stderr, stdout};
use std::time::{Duration, Instant};

/// How often the line changes. Shorter commands show none.
const INTERVAL: Duration = Duration::from_millis(250);
/// The clock is read once in this many steps.
const STEPS: u64 = 256;

/// A progress line, which disappears when it is dropped. Without a terminal nothing is shown.
pub(crate) struct ProgressLine {
    what: &'static str,
    total: u64,
    done: u64,
    /// When the line was written last, or the command began. `None` without a terminal.
    written: Option<Instant>,
    is_visible: bool,
}

impl ProgressLine {
    pub(crate) fn new(what: &'static str, total: u64) -> ProgressLine {
        let written = stderr().is_terminal().then(Instant::now);
        ProgressLine { what, total, done: 0, written, is_visible: false }
    }

    /// Progress for a command whose results go to standard output. If that is a terminal, the results show the
    /// progress, and no line is written.
    pub(crate) fn for_stdout(what: &'static str, total: u64) -> ProgressLine {
        let progress = ProgressLine::new(what, total);
        if stdout().is_terminal() { ProgressLine { written: None, ..progress } } else { progress }
    }

    pub(crate) fn step(&mut self) {
        self.done += 1;
        if self.done.is_multiple_of(STEPS)
            && let Some(written) = &mut self.written
            && written.elapsed() >= INTERVAL
        {
            *written = Instant::now();
            self.is_visible = true;
            // A terminal that takes no text is no reason to stop.
            stderr().write_all(format!("\r{}", line(self.what, self.done, self.total)).as_bytes()).ok();
        }
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        if self.is_visible {
            // Clears the line.
            stderr().write_all(b"\r\x1b[K").ok();
        }
    }
}

/// `reading samples [#####               ]  25 %`
fn line(what: &str, done: u64, total: u64) -> String {
    const WIDTH: usize = 20;
    let percent = (done * 100 / total.max(1)).min(100);
    let bar = "#".repeat(percent as usize * WIDTH / 100);
    format!("{what} [{bar:WIDTH$}] {percent:3} %")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_has_a_bar_and_a_percentage() {
        assert_eq!(line("reading samples", 1, 4), "reading samples [#####               ]  25 %");
        assert_eq!(line("a", 0, 0), "a [                    ]   0 %");
        assert_eq!(line("a", 5, 4), "a [####################] 100 %");
    }
}
