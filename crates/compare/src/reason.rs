//! Why a query is skipped, or has failed.

use std::fmt;

use model::DurationMs;
use promql::{ParseErrors, quoted};

use crate::server::QueryError;

#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum SkipReason {
    #[error("the file has no Prometheus queries")]
    NoQueries,
    #[error("the line is no entry of a query log")]
    NoLogEntry,
    #[error("the file lacks this library panel; export the dashboard for another instance")]
    LibraryPanel,
    #[error("this GrafanaDashboard has no `spec.json`; export the dashboard from Grafana")]
    ExternalDashboard,
    #[error("its data source is {0}")]
    DataSource(String),
    #[error("it is hidden in its panel")]
    Hidden,
    #[error(transparent)]
    Variable(#[from] VariableError),
    #[error("it reads no series")]
    NoSelector,
    #[error("limitk and limit_ratio may choose other series on each server")]
    Sampling,
    #[error("{metric} has its own value for the label {label}")]
    OwnSiteLabel { metric: String, label: String },
    #[error(
        "it excludes {label}={}, which all series have in Narthex; if a variable does that, set it with --var",
        quoted(.value.as_bytes())
    )]
    ExcludesSite { label: String, value: String },
    #[error("it reads {0} of samples, more than both servers have")]
    LongWindow(DurationMs),
    #[error("it reads a fixed time with @")]
    FixedTime,
    #[error("its range or offset is an expression")]
    ComputedDuration,
    #[error("both servers reject it. {0}")]
    RejectedByBoth(ServerErrors),
}

#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum VariableError {
    #[error("the variable {0} is not defined, so set it with --var")]
    Undefined(String),
    #[error("the variable {0} is empty, so set it with --var; --var={0}= keeps it empty")]
    Empty(String),
    #[error("the variable {name} cannot be resolved, so set it with --var: {cause}")]
    Unresolved { name: String, cause: OptionsError },
    #[error("the variable format {0} is not supported")]
    Format(String),
    #[error("it exceeds 1 MiB with the values of its variables")]
    TooLong,
}

/// Why the options of a variable are unknown.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum OptionsError {
    #[error("its data source is {0}")]
    DataSource(String),
    #[error("its query {0} is not supported")]
    Query(String),
    #[error("its regex is not supported: {0}")]
    Regex(regexp::Error),
    #[error("its options are not a JSON list")]
    Json,
    #[error("it depends on too many others")]
    TooDeep,
    #[error("{0}")]
    Server(ServerErrors),
}

#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error("Narthex cannot parse it: {0}")]
    Syntax(ParseErrors),
    #[error("{0}")]
    Query(ServerErrors),
    #[error("the series that it reads could not be compared. {0}")]
    Series(ServerErrors),
}

/// At least one of the servers has an error.
#[derive(Clone, Debug)]
pub(crate) struct ServerErrors {
    pub(crate) narthex: Option<QueryError>,
    pub(crate) reference: Option<QueryError>,
}

impl ServerErrors {
    /// Returns both responses, that of Narthex first.
    pub(crate) fn join<T>(
        narthex: Result<T, QueryError>,
        reference: Result<T, QueryError>,
    ) -> Result<[T; 2], ServerErrors> {
        match (narthex, reference) {
            (Ok(narthex), Ok(reference)) => Ok([narthex, reference]),
            (narthex, reference) => Err(ServerErrors { narthex: narthex.err(), reference: reference.err() }),
        }
    }

    /// Such a query is already broken, and shows no difference between the servers.
    pub(crate) fn is_same_rejection(&self) -> bool {
        let status = |error: &Option<QueryError>| error.as_ref().and_then(QueryError::rejection_status);
        status(&self.narthex).is_some() && status(&self.narthex) == status(&self.reference)
    }
}

impl fmt::Display for ServerErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let of_narthex = self.narthex.iter().map(|error| format!("Narthex: {error}"));
        let of_reference = self.reference.iter().map(|error| format!("the reference: {error}"));
        f.write_str(&Vec::from_iter(of_narthex.chain(of_reference)).join("; "))
    }
}
