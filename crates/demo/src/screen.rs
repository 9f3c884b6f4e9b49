//! Standard input and output. On a terminal, the last two rows are the canary's count and the prompt, and other lines are
//! inserted above them, so that they do not disturb typing.

use std::cell::Cell;
use std::io::{self, IsTerminal, Write};
use std::time::Instant;

use tokio::sync::mpsc;

const PROMPT: &str = "\ndemo> ";
/// Assumed width of the terminal. An inserted row must not wrap.
const COLUMNS: usize = 80;
const SAVE_CURSOR: &str = "\x1b7";
const RESTORE_CURSOR: &str = "\x1b8";
const UP: &str = "\x1b[A";
/// Moves the cursor down in the same column, and scrolls at the bottom.
const DOWN: &str = "\x1bD";
const INSERT_ROW: &str = "\x1b[L";
const ERASE_ROW: &str = "\r\x1b[K";

pub(crate) struct Screen {
    began: Instant,
    has_prompt: Cell<bool>,
}

impl Screen {
    pub(crate) fn new() -> Screen {
        Screen { began: Instant::now(), has_prompt: Cell::new(false) }
    }

    /// Returns the lines of standard input.
    pub(crate) fn open_prompt(&self) -> io::Result<mpsc::Receiver<String>> {
        let is_terminal = io::stdin().is_terminal() && io::stdout().is_terminal();
        self.has_prompt.set(is_terminal);
        if is_terminal {
            print(PROMPT);
        }
        let (sender, lines) = mpsc::channel(16);
        process::task::spawn_thread("prompt", move || {
            for line in io::stdin().lines().map_while(Result::ok) {
                if is_terminal {
                    print(&format!("{UP}{ERASE_ROW}{UP}{PROMPT}"));
                }
                if sender.blocking_send(line).is_err() {
                    return;
                }
            }
        })?;
        Ok(lines)
    }

    pub(crate) fn close_prompt(&self) {
        if self.has_prompt.replace(false) {
            print(&format!("{ERASE_ROW}{UP}{ERASE_ROW}"));
        }
    }

    pub(crate) fn show_counts(&self, counts: canary::CanaryCounts) {
        if self.has_prompt.get() {
            print(&format!("{SAVE_CURSOR}{UP}{ERASE_ROW}{counts}{RESTORE_CURSOR}"));
        }
    }

    /// Prints a line with the time since the start.
    pub(crate) fn event(&self, text: &str) {
        self.text(&format!("{:3}s {text}", self.began.elapsed().as_secs()));
    }

    pub(crate) fn text(&self, text: &str) {
        if !self.has_prompt.get() {
            return print(&format!("{text}\n"));
        }
        for line in text.lines() {
            for row in Vec::from_iter(line.chars()).chunks(COLUMNS).map(String::from_iter) {
                print(&format!("{DOWN}{SAVE_CURSOR}{UP}{UP}{INSERT_ROW}\r{row}{RESTORE_CURSOR}"));
            }
        }
    }
}

fn print(text: &str) {
    let mut out = io::stdout().lock();
    // If the output is closed, the exit code still has the verdict.
    drop(out.write_all(text.as_bytes()).and_then(|()| out.flush()));
}
