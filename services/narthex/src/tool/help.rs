//! `narthex tool --help`, with the commands grouped by job.

use clap::{Command, Subcommand};

use super::Task;

const GROUPS: [(&str, &[&str]); 5] = [
    ("Move data", &["export", "import", "backfill", "push", "tsdb"]),
    ("Back up and recover", &["backup", "restore", "adopt", "accept-bucket", "removals"]),
    ("Query", &["query", "changes", "promql", "sql-view", "usage"]),
    ("Check and test", &["check", "test", "preview", "compare", "canary"]),
    ("Set up", &["certificate", "token", "completions", "man-pages"]),
];

/// Clap has headings only for flags.
pub(super) fn template() -> String {
    let tool = Task::augment_subcommands(Command::new("tool"));
    let heading = tool.get_styles().get_header();
    let literal = tool.get_styles().get_literal();
    let width = tool.get_subcommands().map(|task| task.get_name().len()).max().unwrap_or_default();
    let mut text = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (job, names) in GROUPS {
        text += &format!("\n{heading}{job}:{heading:#}\n");
        for task in names.iter().filter_map(|name| tool.find_subcommand(name)) {
            let about = task.get_about().cloned().unwrap_or_default();
            text += &format!("  {literal}{:width$}{literal:#}  {about}\n", task.get_name());
        }
    }
    text + &format!("\n{heading}Options:{heading:#}\n{{options}}")
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use crate::command_line::CommandLine;

    #[test]
    fn each_command_is_in_one_group() {
        let mut tool = CommandLine::command().find_subcommand("tool").unwrap().clone();
        let help = tool.render_help().to_string();
        assert!(help.contains("\nMove data:\n  export "), "{help}");
        for name in tool.get_subcommands().map(clap::Command::get_name).filter(|name| *name != "help") {
            assert_eq!(help.matches(&format!("\n  {name} ")).count(), 1, "put {name} into one of GROUPS:\n{help}");
        }
    }
}
