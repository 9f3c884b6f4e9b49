//! Generates the rows of `docs/reference/flags.md`. A new row gets the flag's help. Rows that exist keep their text, which
//! may say more than the help.

use clap::{Arg, CommandFactory};

use super::CommandLine;

const ROW: &str = "| `--";

fn generate(page: &str) -> String {
    let mut sections = Vec::from_iter(page.split("\n## ").map(str::to_owned));
    let position = |heading: &str| {
        let found = page.split("\n## ").position(|section| section.lines().next() == Some(heading));
        found.unwrap_or_else(|| panic!("add a section {heading} with a table"))
    };
    for role in CommandLine::command().get_subcommands() {
        let flags = flags(role);
        let own = position(&format!("`{}`", role.get_name()));
        let is_node = !["all", "admin", "demo", "tool"].contains(&role.get_name());
        let listing = if is_node { vec![own, position("Every node")] } else { vec![own] };
        for &index in &listing {
            let lines = sections[index].split('\n').filter_map(|line| updated(line, &flags));
            sections[index] = Vec::from_iter(lines).join("\n");
        }
        for (name, flag) in &flags {
            let start = format!("{ROW}{name}` |");
            if !listing.iter().any(|index| sections[*index].contains(&start)) {
                let help = flag.get_help().map(ToString::to_string).unwrap_or_default();
                append(&mut sections[own], &format!("{start}{}| {help} |", default_cell(&namesakes(&flags, name))));
            }
        }
    }
    sections.join("\n## ")
}

/// The flags of a command and its subcommands, with their names.
fn flags(command: &clap::Command) -> Vec<(&str, &Arg)> {
    let own = command.get_arguments().filter_map(|flag| Some((flag.get_long()?, flag)));
    own.chain(command.get_subcommands().flat_map(flags)).collect()
}

/// Corrects the default in a row. `None` if the flag of the row does not exist.
fn updated(line: &str, flags: &[(&str, &Arg)]) -> Option<String> {
    let Some((name, cells)) = line.strip_prefix(ROW).and_then(|row| row.split_once("` |")) else {
        return Some(line.to_owned());
    };
    let (default, meaning) = cells.split_once('|').expect("a row has three cells");
    let named = namesakes(flags, name);
    if named.is_empty() {
        return None;
    }
    let default = if is_accurate(default, &named) { default.to_owned() } else { default_cell(&named) };
    Some(format!("{ROW}{name}` |{default}|{meaning}"))
}

/// The commands of `tool` share a row for flags with the same name.
fn namesakes<'a>(flags: &[(&str, &'a Arg)], name: &str) -> Vec<&'a Arg> {
    flags.iter().filter(|flag| flag.0 == name).map(|flag| flag.1).collect()
}

/// A cell may describe a default in words, or name several for different commands.
fn is_accurate(cell: &str, named: &[&Arg]) -> bool {
    let quoted = Vec::from_iter(cell.split('`').skip(1).step_by(2));
    (cell.trim() == "required") == named.iter().all(|flag| flag.is_required_set())
        && (quoted.len() != 1 || named.iter().all(|flag| flag.get_default_values() == quoted))
}

fn default_cell(named: &[&Arg]) -> String {
    match named[0].get_default_values() {
        _ if named.iter().all(|flag| flag.is_required_set()) => " required ".to_owned(),
        values if named.iter().any(|flag| flag.get_default_values() != values) => " depends on the command ".to_owned(),
        [value] => format!(" `{}` ", value.to_string_lossy()),
        _ if named[0].get_action().takes_values() => " ".to_owned(),
        _ => " off ".to_owned(),
    }
}

fn append(section: &mut String, row: &str) {
    let last = section.rfind(ROW).expect("the section has a table of flags");
    let end = section[last..].find('\n').map_or(section.len(), |length| last + length);
    section.insert_str(end, &format!("\n{row}"));
}

#[test]
fn the_page_of_flags_is_generated() {
    harness::check_generated("docs/reference/flags.md", generate);
}

#[test]
fn generating_adds_and_removes_rows_and_corrects_defaults() {
    let page = std::fs::read_to_string("../../docs/reference/flags.md").unwrap();
    let page = generate(&page);
    let wrong = page.replace("`--query.timeout` | `2m` |", "`--query.timeout` | `3m` |");
    assert!(wrong != page && generate(&wrong) == page);
    let renamed = generate(&page.replace("| `--storage.max-series` |", "| `--gone` |"));
    assert!(!renamed.contains("--gone") && renamed.contains("\n| `--storage.max-series` | `0` | Cluster-wide"));
}
