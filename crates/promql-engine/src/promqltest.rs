//! Runs Prometheus' PromQL test scripts (`*.test`).
//!
//! A script loads series, evaluates expressions and lists the expected results. Like Prometheus' runner, this one
//! repeats each instant evaluation at other times with `@` on all selectors, and as a range query.
//! Source: `promql/promqltest/test.go` of Prometheus 3.14.

mod check;
mod script;
pub(crate) mod series;
mod starts;

pub use script::ScriptError;
pub use series::Store;

use script::Command;

/// The result of a script.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// Number of evaluations with the expected result in all repetitions.
    pub passed: usize,
    /// Number of queries for these evaluations, including repetitions.
    pub queries: usize,
    /// Evaluations with another result.
    pub failures: Vec<Failure>,
}

/// An evaluation with an unexpected result.
#[derive(Clone, Debug)]
pub struct Failure {
    /// Line of the script, counted from 1.
    pub line: usize,
    pub expr: String,
    pub reason: String,
}

/// Runs a script.
pub fn run(text: &str) -> Result<Report, ScriptError> {
    run_in(text, &Store::default())
}

fn run_in(text: &str, empty: &Store) -> Result<Report, ScriptError> {
    let commands = script::parse(text)?;
    let mut store = empty.clone();
    let mut report = Report::default();
    for command in commands {
        match command {
            Command::Clear => store = empty.clone(),
            Command::Load(load) => {
                let line = load.line;
                store.load(load).map_err(|problem| ScriptError::Load { line, problem })?;
            }
            Command::Eval(eval) => match check::evaluate(&eval, &store) {
                Ok(queries) => {
                    report.passed += 1;
                    report.queries += queries;
                }
                Err(reason) => {
                    report.failures.push(Failure { line: eval.line, expr: eval.text.clone(), reason });
                }
            },
        }
    }
    Ok(report)
}

/// Loads the series of a script that consists of `load` commands.
pub fn load(text: &str) -> Result<Store, ScriptError> {
    let mut store = Store::default();
    for command in script::parse(text)? {
        if let Command::Load(load) = command {
            let line = load.line;
            store.load(load).map_err(|problem| ScriptError::Load { line, problem })?;
        }
    }
    Ok(store)
}

/// Checks the syntax of a script.
pub(crate) fn check_syntax(text: &str) -> Result<(), ScriptError> {
    script::parse(text).map(drop)
}

#[cfg(test)]
mod tests;
