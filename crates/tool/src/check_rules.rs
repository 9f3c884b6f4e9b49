//! `check rules`: checks that rule files can be loaded, and reports duplicate rules and dropped labels.

mod required_label;

use std::collections::BTreeMap;
use std::io::{self, Read};

use compare::RuleFormat;
use config::rule_files::UnknownKeys;
use model::quote::Quoted;
use rules::{GroupDefinition, LoadOptions, LoadedFile, load};

use crate::console::{CommandOutcome, Console};
use crate::files;

/// Options of the check.
#[derive(Clone, Debug)]
pub struct RuleLint {
    /// Whether to report duplicate rules.
    pub duplicates: bool,
    /// Whether lint errors have their own exit code.
    pub is_fatal: bool,
    /// Labels that each aggregation and join must keep.
    pub required_labels: Vec<String>,
    /// Options for loading rule files.
    pub load: LoadOptions,
}

impl RuleLint {
    /// Parses the comma-separated `options` of `--lint`. Prints a warning for unknown ones.
    pub fn new(
        options: &str,
        is_fatal: bool,
        unknown_keys: UnknownKeys,
        mut load: LoadOptions,
        console: &mut Console<'_>,
    ) -> io::Result<RuleLint> {
        load.unknown_keys = unknown_keys;
        let mut lint = RuleLint { duplicates: false, is_fatal, required_labels: Vec::new(), load };
        for option in options.split(',').filter(|_| !options.is_empty()) {
            match option {
                "all" | "duplicate-rules" => lint.duplicates = true,
                "none" => {}
                other => {
                    writeln!(console.out, "WARNING: unknown lint option: {}", Quoted(other.as_bytes()))?;
                }
            }
        }
        Ok(lint)
    }
}

/// The results of all checks so far.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RuleFindings {
    /// Whether there were any problems.
    pub(crate) any: bool,
    /// Whether there were problems that a server would reject.
    pub(crate) errors: bool,
    /// Whether a rule drops a required label.
    pub(crate) drops_label: bool,
}

impl RuleFindings {
    pub(crate) fn outcome(self, lint_is_fatal: bool) -> CommandOutcome {
        match self {
            RuleFindings { errors: true, .. } => CommandOutcome::Failed,
            RuleFindings { drops_label: true, .. } => CommandOutcome::Lint,
            RuleFindings { any: true, .. } if lint_is_fatal => CommandOutcome::Lint,
            RuleFindings { .. } => CommandOutcome::Good,
        }
    }
}

/// Checks files and folders with rules in any format of `compare`. Without any, it checks standard input (`stdin`).
pub fn run(
    paths: &[String],
    stdin: &mut dyn Read,
    lint: &RuleLint,
    console: &mut Console<'_>,
) -> io::Result<CommandOutcome> {
    let mut findings = RuleFindings::default();
    if paths.is_empty() {
        writeln!(console.out, "Checking standard input")?;
        let mut text = Vec::new();
        stdin.read_to_end(&mut text)?;
        let text = String::from_utf8_lossy(&text);
        let loaded = load_format(RuleFormat::detect("", &text, &lint.load), "", &text, lint, console)?;
        let without_file = |error: String| error.strip_prefix(": ").map(str::to_owned).unwrap_or(error);
        let loaded = loaded.map_err(|errors| errors.into_iter().map(without_file).collect());
        report(loaded, lint, &mut findings, console)?;
    }
    for path in paths {
        check_path(path, lint, &mut findings, console)?;
    }
    Ok(findings.outcome(lint.is_fatal))
}

/// In a folder, it leaves out the files that are not meant to have rules, such as dashboards.
fn check_path(path: &str, lint: &RuleLint, findings: &mut RuleFindings, console: &mut Console<'_>) -> io::Result<()> {
    let mut has_checked = false;
    for file in compare::list_files(path) {
        let name = file.as_deref().unwrap_or(path);
        let text = file.as_ref().map_err(ToString::to_string);
        let text = text.and_then(|file| files::read(file).map_err(|e| format!("{file}: {e}")));
        let detected = text.map(|text| (RuleFormat::detect(name, &text, &lint.load), text));
        if name != path && matches!(detected, Ok((RuleFormat::NoRules, _))) {
            continue;
        }
        has_checked = true;
        writeln!(console.out, "Checking {name}")?;
        let loaded = match detected {
            Ok((format, text)) => load_format(format, name, &text, lint, console)?,
            Err(error) => Err(vec![error]),
        };
        report(loaded, lint, findings, console)?;
    }
    if !has_checked {
        writeln!(console.out, "Checking {path}")?;
        report(Err(vec![format!("{path}: the folder has no rules")]), lint, findings, console)?;
    }
    Ok(())
}

fn load_format(
    format: RuleFormat,
    file: &str,
    text: &str,
    lint: &RuleLint,
    console: &mut Console<'_>,
) -> io::Result<Result<LoadedFile, Vec<String>>> {
    let RuleFormat::Wrapped(groups) = format else { return Ok(load_groups(file, text, lint)) };
    writeln!(console.out, "  not a plain rule file, so `rule_files` cannot load it")?;
    let loaded = groups.map(|groups| LoadedFile { groups, has_ignored_documents: false });
    Ok(loaded.map_err(|errors| errors.iter().map(ToString::to_string).collect()))
}

/// Checks rule files as a server loads them, and adds the results to `findings`.
pub(crate) fn check_files(
    files: &[String],
    lint: &RuleLint,
    findings: &mut RuleFindings,
    console: &mut Console<'_>,
) -> io::Result<()> {
    for file in files {
        writeln!(console.out, "Checking {file}")?;
        let loaded = match files::read(file) {
            Ok(text) => load_groups(file, &text, lint),
            Err(e) => Err(vec![format!("{file}: {e}")]),
        };
        report(loaded, lint, findings, console)?;
    }
    Ok(())
}

fn load_groups(file: &str, text: &str, lint: &RuleLint) -> Result<LoadedFile, Vec<String>> {
    load(file, text, &lint.load).map_err(|errors| errors.iter().map(|e| e.prometheus_text()).collect())
}

/// Prints the result for a file.
fn report(
    loaded: Result<LoadedFile, Vec<String>>,
    lint: &RuleLint,
    findings: &mut RuleFindings,
    console: &mut Console<'_>,
) -> io::Result<()> {
    let LoadedFile { groups, has_ignored_documents } = match loaded {
        Ok(loaded) => loaded,
        Err(errors) => {
            writeln!(console.err, "  FAILED:")?;
            errors.iter().try_for_each(|error| writeln!(console.err, "{error}"))?;
            *findings = RuleFindings { any: true, errors: true, ..*findings };
            return Ok(());
        }
    };
    if has_ignored_documents {
        writeln!(console.err, "  WARNING: only the first YAML document counts; the rules after `---` do nothing")?;
    }
    for ignored in groups.iter().flat_map(GroupDefinition::ignored_hold_settings) {
        writeln!(console.err, "  WARNING: {ignored}")?;
    }
    let duplicates = if lint.duplicates { duplicates(&groups) } else { Vec::new() };
    let drops_label = required_label::report(&groups, &lint.required_labels, console.err)?;
    findings.drops_label |= drops_label;
    if duplicates.is_empty() && !drops_label {
        let count: usize = groups.iter().map(|group| group.rules.len()).sum();
        writeln!(console.out, "  SUCCESS: {count} rules found")?;
    }
    if !duplicates.is_empty() {
        writeln!(console.err, "  FAILED:\nlint error {} duplicate rule(s) found.", duplicates.len())?;
        for (name, labels) in duplicates {
            writeln!(console.err, "Metric: {name}\nLabel(s):")?;
            labels.iter().try_for_each(|(name, value)| writeln!(console.err, "\t{name}: {value}"))?;
        }
        writeln!(console.err, "Might cause inconsistency while recording expressions")?;
        findings.any = true;
    }
    writeln!(console.out)
}

/// Name and labels, by which rules are compared.
type Identity<'a> = (&'a str, &'a BTreeMap<String, String>);

/// Rules that occur several times, sorted and each listed once.
fn duplicates(groups: &[GroupDefinition]) -> Vec<Identity<'_>> {
    let rules = groups.iter().flat_map(|group| &group.rules);
    let mut rules: Vec<Identity<'_>> = rules.map(|rule| (rule.name.as_str(), &rule.labels)).collect();
    rules.sort_unstable();
    let mut found: Vec<Identity<'_>> = rules.windows(2).filter(|pair| pair[0] == pair[1]).map(|pair| pair[0]).collect();
    found.dedup();
    found
}
