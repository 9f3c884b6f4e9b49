//! The output and the exit code of commands.

use std::fmt::Display;
use std::io::{self, Write};

pub struct Console<'a> {
    /// Standard output, for results.
    pub out: &'a mut dyn Write,
    /// Standard error, for problems.
    pub err: &'a mut dyn Write,
}

impl Console<'_> {
    /// Prints why a command has failed.
    pub fn fail(&mut self, problem: impl Display) -> io::Result<CommandOutcome> {
        writeln!(self.err, "{problem}").map(|()| CommandOutcome::Failed)
    }
}

/// The result of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandOutcome {
    Good,
    Failed,
    /// Lint errors, if the user requested a separate exit code.
    Lint,
}

impl CommandOutcome {
    /// The exit code, as in promtool.
    pub fn exit_code(self) -> u8 {
        match self {
            CommandOutcome::Good => 0,
            CommandOutcome::Failed => 1,
            CommandOutcome::Lint => 3,
        }
    }
}
