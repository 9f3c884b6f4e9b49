//! `simulation FIRST COUNT [RULE]` runs `COUNT` seeds from `FIRST` on.
//!
//! It stops at the first violation and prints the events before it. With a rule, it leaves out that rule and prints the
//! first seed that shows a violation. `all` leaves out each rule in turn.

use std::io::Write;
use std::process::ExitCode;

use replication::{ProtocolRule, ProtocolRules};
use simulation::Report;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let number = |i: usize| arguments.get(i).and_then(|a: &String| a.parse::<u64>().ok());
    let (Some(first), Some(count)) = (number(0), number(1)) else {
        return print("usage: simulation FIRST_SEED COUNT [RULE | all]", ExitCode::from(2));
    };
    let seeds = first..first.saturating_add(count);
    let Some(name) = arguments.get(2) else { return run_with_all_rules(seeds) };
    let mut code = ExitCode::SUCCESS;
    for rule in ProtocolRule::ALL.into_iter().filter(|rule| name == "all" || *name == format!("{rule:?}")) {
        let found = seeds.clone().find_map(|seed| Some((seed, simulation::finds(seed, ProtocolRules::without(rule))?)));
        let line = match found {
            Some((seed, what)) => format!("{rule:?}: seed {seed}: {what}"),
            None => {
                code = ExitCode::FAILURE;
                format!("{rule:?}: nothing found in {count} seeds")
            }
        };
        code = print(&line, code);
    }
    code
}

fn run_with_all_rules(seeds: std::ops::Range<u64>) -> ExitCode {
    let first = seeds.start;
    let count = seeds.end - seeds.start;
    let mut total = Report::default();
    for seed in seeds {
        match simulation::run(seed, ProtocolRules::ALL) {
            Ok(report) => total.add(report),
            Err(failure) => return print(&failure.to_string(), ExitCode::FAILURE),
        }
    }
    print(&format!("{count} seeds from {first} without a violation: {total:?}"), ExitCode::SUCCESS)
}

fn print(text: &str, code: ExitCode) -> ExitCode {
    match writeln!(std::io::stdout(), "{text}") {
        Ok(()) => code,
        // Standard output is closed.
        Err(_) => ExitCode::FAILURE,
    }
}
