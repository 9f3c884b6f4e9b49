//! Flags for log messages.

use clap::{Args, ValueEnum};

#[derive(Args, Debug, Clone, Copy)]
pub(crate) struct LogFlags {
    /// Minimum severity of log messages.
    #[arg(long = "log.level", value_name = "LEVEL", default_value = "info", ignore_case = true)]
    pub(crate) level: LogLevel,
    /// Format of log messages.
    #[arg(long = "log.format", value_name = "FORMAT", default_value = "logfmt")]
    pub(crate) format: LogFormat,
}

/// See `--log.level`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogLevel {
    /// Everything per request.
    Debug,
    /// Changes of state.
    Info,
    /// Degraded, but continuing.
    Warn,
    /// An operator must act.
    Error,
}

/// See `--log.format`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogFormat {
    /// Human-readable key=value pairs.
    Logfmt,
    /// One JSON object per line.
    Json,
}
