//! `check web-config`: checks web configurations and the certificates that they name.

use std::io;
use std::path::Path;

use config::http_client::ValueSource;
use config::parse_web;

use crate::console::{CommandOutcome, Console};
use crate::files;

/// Checks web configurations. `load` returns an error if a server cannot use a valid file.
pub fn run(
    files: &[String],
    load: &dyn Fn(&Path) -> Result<(), String>,
    console: &mut Console<'_>,
) -> io::Result<CommandOutcome> {
    let mut outcome = CommandOutcome::Good;
    for file in files {
        match check(file, load) {
            Ok(()) => writeln!(console.err, "{file} SUCCESS")?,
            Err(error) => {
                writeln!(console.err, "{file} FAILED: {error}")?;
                outcome = CommandOutcome::Failed;
            }
        }
    }
    Ok(outcome)
}

fn check(file: &str, load: &dyn Fn(&Path) -> Result<(), String>) -> Result<(), String> {
    let text = files::read(file)?;
    let folder = Path::new(file).parent().map(|folder| folder.to_string_lossy().into_owned()).unwrap_or_default();
    let config = parse_web(&text, &folder).map_err(|e| e.to_string())?;
    if let Some(tls) = &config.tls {
        readable("cert_file", &tls.cert)?;
        readable("key_file", &tls.key)?;
    }
    load(Path::new(file))
}

fn readable<T>(key: &str, source: &ValueSource<T>) -> Result<(), String> {
    match source {
        ValueSource::File(file) => {
            files::read(file).map(drop).map_err(|e| format!("failed to read {key} ({file}): {e}"))
        }
        ValueSource::Inline(_) | ValueSource::Reference(_) => Ok(()),
    }
}
