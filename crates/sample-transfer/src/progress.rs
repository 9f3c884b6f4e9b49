//! Shows the progress of long work on standard error: a bar on a terminal, plain lines elsewhere.

use std::io::{IsTerminal, Write, stderr};
use std::time::{Duration, Instant};

use indicatif::{HumanCount, HumanDuration, ProgressBar, ProgressStyle};

/// How often the bar changes, and how often a line is printed. Shorter work shows nothing.
const BAR_INTERVAL: Duration = Duration::from_millis(250);
const LINE_INTERVAL: Duration = Duration::from_secs(10);

/// A progress display. The bar disappears when this value is dropped.
pub struct TransferProgress {
    what: String,
    unit: &'static str,
    steps_total: u64,
    steps: u64,
    items: u64,
    started: Instant,
    shown: Instant,
    output: Output,
}

enum Output {
    Hidden,
    Lines,
    Bar(ProgressBar),
}

impl TransferProgress {
    /// The work has `steps_total` steps, which give the percentage and the time left. The rate is that of items, whose
    /// plural is `unit`.
    pub fn new(what: &str, steps_total: u64, unit: &'static str) -> TransferProgress {
        let output = if stderr().is_terminal() {
            let style = ProgressStyle::with_template("{bar:20} {wide_msg}").expect("a valid template");
            Output::Bar(ProgressBar::new(steps_total).with_style(style))
        } else {
            Output::Lines
        };
        TransferProgress::with(what, steps_total, unit, output)
    }

    /// Shows nothing.
    pub fn hidden() -> TransferProgress {
        TransferProgress::with("", 0, "", Output::Hidden)
    }

    pub fn advance(&mut self, steps: u64, items: u64) {
        self.steps += steps;
        self.items += items;
        match &self.output {
            Output::Bar(bar) if self.shown.elapsed() >= BAR_INTERVAL => {
                bar.set_position(self.steps);
                bar.set_message(self.line(self.started.elapsed()));
            }
            Output::Lines if self.shown.elapsed() >= LINE_INTERVAL => {
                self.print_line(&self.line(self.started.elapsed()))
            }
            Output::Hidden | Output::Lines | Output::Bar(_) => return,
        }
        self.shown = Instant::now();
    }

    /// Removes steps that an earlier run has done, so that they do not shorten the time left.
    pub fn skip(&mut self, steps: u64) {
        self.steps_total = self.steps_total.saturating_sub(steps);
        if let Output::Bar(bar) = &self.output {
            bar.set_length(self.steps_total);
        }
    }

    /// Prints a line, above the bar.
    pub fn print_line(&self, line: &str) {
        // A failed write to standard error must not fail the work.
        let print = || writeln!(stderr(), "{line}").unwrap_or_default();
        match &self.output {
            Output::Hidden => {}
            Output::Lines => print(),
            Output::Bar(bar) => bar.suspend(print),
        }
    }

    fn with(what: &str, steps_total: u64, unit: &'static str, output: Output) -> TransferProgress {
        let now = Instant::now();
        TransferProgress {
            what: what.to_owned(),
            unit,
            steps_total,
            steps: 0,
            items: 0,
            started: now,
            shown: now,
            output,
        }
    }

    fn line(&self, elapsed: Duration) -> String {
        let TransferProgress { what, unit, .. } = self;
        let scaled = |n: u128, by: u64, per: u128| u64::try_from(n * u128::from(by) / per.max(1)).unwrap_or(u64::MAX);
        let percent = scaled(100, self.steps, self.steps_total.into()).min(100);
        let rate = HumanCount(scaled(1000, self.items, elapsed.as_millis()));
        let line = format!("{what}: {percent} %, {} {unit}, {rate}/s", HumanCount(self.items));
        if self.steps == 0 {
            return line;
        }
        let left_ms = scaled(elapsed.as_millis(), self.steps_total.saturating_sub(self.steps), self.steps.into());
        format!("{line}, {} left", HumanDuration(Duration::from_millis(left_ms)))
    }
}

impl Drop for TransferProgress {
    fn drop(&mut self) {
        if let Output::Bar(bar) = &self.output {
            bar.finish_and_clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_the_rate_and_the_time_left_of_this_run() {
        let mut progress = TransferProgress::with("export", 10, "samples", Output::Hidden);
        assert_eq!(progress.line(Duration::ZERO), "export: 0 %, 0 samples, 0/s");
        progress.skip(6);
        progress.advance(1, 120_000);
        assert_eq!(progress.line(Duration::from_secs(60)), "export: 25 %, 120,000 samples, 2,000/s, 3 minutes left");
    }
}
