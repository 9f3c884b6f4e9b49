//! Errors of configuration files, with their positions.

use std::fmt;
use std::io;

use crate::glob::BadPattern;
use crate::variables::Mask;

/// The end of Prometheus' error for a target with a scheme or a path.
pub(crate) const NO_HOSTNAME: &str = "is not a valid hostname";

/// A position in a text. Line and column are counted from 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TextPosition {
    pub line: usize,
    /// In characters.
    pub column: usize,
}

impl TextPosition {
    /// Converts the position of the parser, whose columns are counted from 0.
    pub(crate) fn new(line: usize, column_from_zero: usize) -> TextPosition {
        TextPosition { line, column: column_from_zero + 1 }
    }
}

impl fmt::Display for TextPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.line, self.column)
    }
}

/// A value of the wrong type, an unknown key or a repeated key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TypeError {
    /// The position of the value or key.
    pub at: TextPosition,
    /// The error text of Go's `yaml.v2`. A suggestion follows for a key that looks mistyped.
    pub text: String,
}

/// Why a text is rejected.
#[derive(Debug)]
pub enum TextError {
    /// The text is not valid JSON.
    Json {
        /// Where parsing stopped.
        at: TextPosition,
        /// The parser's error.
        text: String,
    },
    /// The text is not valid YAML.
    Syntax {
        /// Where parsing stopped.
        at: TextPosition,
        /// The parser's error.
        text: String,
    },
    /// Unknown keys and values of the wrong type, at least one.
    Types(Vec<TypeError>),
    /// The text is valid YAML, but Prometheus rejects a value.
    Value {
        /// The position of the mapping or key.
        at: TextPosition,
        /// Prometheus' error.
        text: String,
    },
}

impl TextError {
    /// The position of the first error.
    pub fn at(&self) -> TextPosition {
        match self {
            TextError::Json { at, .. } | TextError::Syntax { at, .. } | TextError::Value { at, .. } => *at,
            TextError::Types(errors) => errors.first().map(|e| e.at).unwrap_or_default(),
        }
    }
}

impl fmt::Display for TextError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TextError::Syntax { at, text } => write!(f, "yaml: line {}: {text}", at.line),
            TextError::Types(errors) => {
                f.write_str("yaml: unmarshal errors:")?;
                errors.iter().try_for_each(|e| write!(f, "\n  line {}: {}", e.at.line, e.text))
            }
            TextError::Json { text, .. } | TextError::Value { text, .. } => f.write_str(text),
        }
    }
}

impl std::error::Error for TextError {}

/// Why a configuration file or an imported file could not be loaded. `Display` prints Prometheus' text, followed by the
/// position, such as `parsing YAML file a.yml: job_name is empty (a.yml:3:5)`.
#[derive(Debug)]
pub enum LoadError {
    /// A file cannot be read.
    Read {
        /// The name as requested.
        file: String,
        source: io::Error,
    },
    /// The main file is rejected.
    Main {
        /// The name as given.
        file: String,
        source: TextError,
    },
    /// An entry of `scrape_config_files` is not a valid pattern.
    Pattern { pattern: String, source: BadPattern },
    /// A file from `scrape_config_files` cannot be read.
    ReadImported {
        /// The absolute path.
        file: String,
        source: io::Error,
    },
    /// A file from `scrape_config_files` is rejected.
    Imported {
        /// The absolute path.
        file: String,
        source: TextError,
    },
}

impl LoadError {
    /// The file with the error, and the position if there is one.
    pub fn place(&self) -> (&str, Option<TextPosition>) {
        match self {
            LoadError::Read { file, .. } | LoadError::ReadImported { file, .. } => (file, None),
            LoadError::Pattern { pattern, .. } => (pattern, None),
            LoadError::Main { file, source } | LoadError::Imported { file, source } => (file, Some(source.at())),
        }
    }

    pub(crate) fn masked(mut self, mask: &Mask) -> LoadError {
        match &mut self {
            LoadError::Read { .. } => {}
            LoadError::Main { source, .. } => mask.apply_to_error(source),
            LoadError::Pattern { pattern: name, .. } | LoadError::ReadImported { file: name, .. } => {
                *name = mask.apply(name)
            }
            LoadError::Imported { file, source } => {
                *file = mask.apply(file);
                mask.apply_to_error(source);
            }
        }
        self
    }

    /// What to do, if Prometheus' text does not say it.
    fn advice(&self) -> Option<&'static str> {
        match self {
            LoadError::Main { source: TextError::Value { text, .. }, .. }
            | LoadError::Imported { source: TextError::Value { text, .. }, .. }
                if text.ends_with(NO_HOSTNAME) =>
            {
                Some(
                    "write a target as HOST:PORT and leave out the scheme and the path; `scheme` and `metrics_path` of the job set them",
                )
            }
            _ => None,
        }
    }

    /// Prometheus' text, without the position at the end.
    pub fn prometheus_text(&self) -> String {
        match self {
            LoadError::Read { file, source } => format!("open {file}: {source}"),
            LoadError::Main { file, source } => format!("parsing YAML file {file}: {source}"),
            LoadError::Pattern { pattern, source } => {
                let pattern = crate::go::quote(pattern);
                format!("error loading scrape configs: error retrieving scrape config files for {pattern}: {source}")
            }
            LoadError::ReadImported { file, source } => {
                format!("error loading scrape configs: {}: open {file}: {source}", crate::go::quote(file))
            }
            LoadError::Imported { file, source } => {
                format!("error loading scrape configs: {}: {source}", crate::go::quote(file))
            }
        }
    }
}

impl fmt::Display for LoadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.prometheus_text())?;
        if let (file, Some(at)) = self.place() {
            write!(f, " ({file}:{at})")?
        }
        self.advice().map_or(Ok(()), |advice| write!(f, "; {advice}"))
    }
}

impl std::error::Error for LoadError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            LoadError::Read { source, .. } | LoadError::ReadImported { source, .. } => Some(source),
            LoadError::Main { source, .. } | LoadError::Imported { source, .. } => Some(source),
            LoadError::Pattern { source, .. } => Some(source),
        }
    }
}
