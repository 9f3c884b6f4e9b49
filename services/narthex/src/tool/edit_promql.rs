//! `narthex tool promql`: the command line.

use std::io;

use clap::{Subcommand, ValueEnum};
use model::{MatchOp, Matcher};
use promql::ParseOptions;
use tool::edit_promql::{self, Edit};
use tool::{CommandOutcome, Console};

#[derive(Subcommand, Debug, Clone)]
pub(super) enum Promql {
    /// Pretty-prints an expression.
    Format {
        #[arg(value_name = "EXPR")]
        query: String,
    },
    /// Changes the matchers of all selectors in an expression.
    #[command(subcommand)]
    LabelMatchers(LabelMatchers),
}

#[derive(Subcommand, Debug, Clone)]
pub(super) enum LabelMatchers {
    /// Adds a matcher, or replaces those of its label.
    Set {
        /// The operator of the matcher.
        #[arg(long = "type", short = 't', value_name = "OPERATOR", default_value = "=")]
        operator: Operator,
        #[arg(value_name = "EXPR")]
        query: String,
        #[arg(value_name = "NAME")]
        name: String,
        #[arg(value_name = "VALUE")]
        value: String,
    },
    /// Removes the matchers of a label.
    Delete {
        #[arg(value_name = "EXPR")]
        query: String,
        #[arg(value_name = "NAME")]
        name: String,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum Operator {
    #[value(name = "=")]
    Equal,
    #[value(name = "!=")]
    NotEqual,
    #[value(name = "=~")]
    Regex,
    #[value(name = "!~")]
    NotRegex,
}

impl Promql {
    pub(super) fn run(&self, options: &ParseOptions, console: &mut Console<'_>) -> io::Result<CommandOutcome> {
        let (query, edit) = match self {
            Promql::Format { query } => (query, Edit::Nothing),
            Promql::LabelMatchers(LabelMatchers::Delete { query, name }) => (query, Edit::Delete(name.clone())),
            Promql::LabelMatchers(LabelMatchers::Set { operator, query, name, value }) => {
                let op = match operator {
                    Operator::Equal => MatchOp::Equal,
                    Operator::NotEqual => MatchOp::NotEqual,
                    Operator::Regex => MatchOp::Regex,
                    Operator::NotRegex => MatchOp::NotRegex,
                };
                match Matcher::new(name, op, value) {
                    Ok(matcher) => (query, Edit::Set(matcher)),
                    Err(error) => return console.fail(error),
                }
            }
        };
        edit_promql::run(query, &edit, options, console)
    }
}
