//! Finds the files of a folder, and reads them.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use promql::ParseErrors;
use rules::RuleFileError;

/// Bounds memory, because a file is read as a whole.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// Why a file, or a file inside a manifest, cannot be read. The text names the file.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error("{file}: {cause}")]
    Io { file: String, cause: io::Error },
    #[error("{0}: the file exceeds 64 MiB; shorten a query log with tail")]
    TooLarge(String),
    #[error("{0}: the folder has no file that ends in .json, .yaml, .yml or .rules")]
    EmptyFolder(String),
    #[error("{0}: not a regular file")]
    Special(String),
    #[error("{file}: {count} of its rules are outside `groups`, or `spec.groups` of an object; check the keys")]
    MisplacedRules { file: String, count: usize },
    #[error("{file}: invalid JSON: {cause}")]
    Json { file: String, cause: serde_json::Error },
    #[error("{file}: invalid YAML: {cause}")]
    Yaml { file: String, cause: Box<serde_saphyr::Error> },
    #[error("{0}: expected JSON or YAML, but line 1 begins plain text")]
    PlainText(String),
    #[error("{}", Vec::from_iter(.0.iter().map(ToString::to_string)).join("\n"))]
    Rules(Vec<RuleFileError>),
    #[error("{rule}: {cause}")]
    Expression { rule: String, cause: ParseErrors },
}

/// Returns `path`, or the JSON and YAML files below it if it is a folder. Leaves out names that begin with a dot, such
/// as `.git` and the `..data` of a mounted ConfigMap.
pub fn list_files(path: &str) -> Vec<Result<String, FileError>> {
    if !Path::new(path).is_dir() {
        return vec![Ok(path.to_owned())];
    }
    let mut files = Vec::new();
    let mut visited = BTreeSet::new();
    let mut rest = vec![PathBuf::from(path)];
    while let Some(next) = rest.pop() {
        let file = next.to_string_lossy().into_owned();
        if next.is_dir() {
            match new_entries(&next, &mut visited) {
                Ok(entries) => rest.extend(entries.into_iter().rev()),
                Err(cause) => files.push(Err(FileError::Io { file, cause })),
            }
        } else if has_document_extension(&file) {
            // Opening a named pipe would block. A dangling link gets its error when it is read.
            let is_special = next.metadata().is_ok_and(|metadata| !metadata.is_file());
            files.push(if is_special { Err(FileError::Special(file)) } else { Ok(file) });
        }
    }
    if files.is_empty() {
        files.push(Err(FileError::EmptyFolder(path.to_owned())));
    }
    files
}

/// Empty for a folder that a symbolic link leads to again.
fn new_entries(folder: &Path, visited: &mut BTreeSet<PathBuf>) -> io::Result<BTreeSet<PathBuf>> {
    let mut entries = BTreeSet::new();
    if visited.insert(folder.canonicalize()?) {
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            if !entry.file_name().to_string_lossy().starts_with('.') {
                entries.insert(entry.path());
            }
        }
    }
    Ok(entries)
}

pub(crate) fn has_document_extension(name: &str) -> bool {
    matches!(name.rsplit('.').next(), Some("json" | "yaml" | "yml" | "rules"))
}

pub(crate) fn read(file: &str) -> Result<String, FileError> {
    let error = |cause| FileError::Io { file: file.to_owned(), cause };
    let mut bytes = Vec::new();
    File::open(file).and_then(|opened| opened.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)).map_err(error)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(FileError::TooLarge(file.to_owned()));
    }
    config::text_of(bytes).map_err(error)
}
