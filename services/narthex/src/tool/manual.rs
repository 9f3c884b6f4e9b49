//! Shell completions and man pages, generated from the definitions of the flags.

use std::io::{self, Write};
use std::path::PathBuf;

use clap::{Command, Subcommand};
use clap_complete::Shell;

#[derive(Subcommand, Debug, Clone)]
pub(super) enum Manual {
    /// Prints the completions for a shell.
    Completions { shell: Shell },
    /// Writes a man page for each command into a directory.
    ManPages {
        #[arg(value_name = "DIR")]
        folder: PathBuf,
    },
}

impl Manual {
    pub(super) fn run(&self, mut command: Command, out: &mut dyn Write) -> io::Result<()> {
        match self {
            Manual::Completions { shell } => {
                // The generator panics if a write fails, as it does when the reader has closed the pipe.
                let mut script = Vec::new();
                clap_complete::generate(*shell, &mut command, "narthex", &mut script);
                out.write_all(&script)
            }
            Manual::ManPages { folder } => std::fs::create_dir_all(folder)
                .and_then(|()| clap_mangen::generate_to(command, folder))
                .map_err(|e| io::Error::new(e.kind(), format!("write man pages to {}: {e}", folder.display()))),
        }
    }
}
