//! The layout of `narthex --help` and `narthex ROLE --help`.

use clap::Command;

const EXAMPLES: [(&str, &str); 3] = [
    ("narthex --config.file=prometheus.yml", "Run one node, like Prometheus"),
    ("narthex demo", "Start a local cluster and break it"),
    ("narthex admin status --cluster.control-plane=HOST:9095", "Check the health of a cluster"),
];

const COMMON_FLAGS: [(&str, &str); 7] = [
    ("--config.file=prometheus.yml", "Configuration file"),
    ("--storage.tsdb.path=data/", "Data directory"),
    ("--storage.tsdb.retention.time=15d", "How long samples are kept"),
    ("--web.listen-address=0.0.0.0:9090", "Address of the web UI and the HTTP API"),
    ("--web.external-url=http://HOST/", "Base URL of links in alerts"),
    ("--web.enable-lifecycle", "Allow POST /-/reload and /-/quit"),
    ("--log.level=info", "debug, info, warn or error"),
];

/// A flag gets the first heading that has a prefix of its name.
const HEADINGS: [(&str, &[&str]); 11] = [
    ("Configuration", &["config.", "agent", "enable-feature", "tenants.", "memory."]),
    ("HTTP server", &["web."]),
    ("Remote write, remote read and OTLP", &["storage.remote.", "otlp."]),
    ("Local storage and retention", &["storage.", "wal."]),
    ("Object storage and compaction", &["objstore.", "compactor."]),
    ("Queries", &["query."]),
    ("Thanos StoreAPI", &["endpoint", "thanos."]),
    ("Rules and alerting", &["rules.", "alertmanager."]),
    ("Kubernetes", &["kubernetes."]),
    ("Cluster", &["cluster.", "grpc."]),
    ("Logging", &["log."]),
];

pub(super) fn with_quick_start(command: Command) -> Command {
    let style = command.get_styles().get_header();
    let mut text = String::new();
    for (heading, rows) in [("Examples", EXAMPLES.as_slice()), ("Common Prometheus flags", COMMON_FLAGS.as_slice())] {
        let width = rows.iter().map(|(words, _)| words.len()).max().unwrap_or_default();
        text += &format!("{style}{heading}:{style:#}\n");
        for (words, meaning) in rows {
            text += &format!("  {words:width$}  {meaning}\n");
        }
        text.push('\n');
    }
    command.after_help(text + "Without a command, narthex runs `narthex all`. See `narthex all --help` for all flags.")
}

pub(super) fn with_headings(role: Command) -> Command {
    role.next_line_help(true).mut_args(|flag| {
        let name = flag.get_long().unwrap_or_default();
        match HEADINGS.iter().find(|(_, prefixes)| prefixes.iter().any(|prefix| name.starts_with(prefix))) {
            Some((heading, _)) => flag.help_heading(*heading),
            None => flag,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command_line::accepted::parse;

    fn run(line: &str) -> Result<(), String> {
        parse(line.split(' ').map(Into::into).collect()).map(drop).map_err(|error| error.to_string())
    }

    #[test]
    fn the_help_fits_a_screen_and_its_examples_parse() {
        let help = run("narthex --help").unwrap_err();
        assert!(help.lines().count() <= 40 && help.contains("narthex all --help"), "{help}");
        for (line, _) in EXAMPLES {
            run(line).unwrap();
        }
        for (flag, _) in COMMON_FLAGS {
            run(&format!("narthex {flag}")).unwrap();
        }
    }

    #[test]
    fn each_flag_of_a_role_has_a_heading() {
        for role in ["all", "ruler", "ingester", "distributor", "querier", "store", "compactor", "scraper"] {
            let help = run(&format!("narthex {role} -h")).unwrap_err();
            let ungrouped = help.split("\n\n").find(|section| section.starts_with("Options:")).unwrap();
            assert!(!ungrouped.contains("\n      --"), "add a prefix to HEADINGS:\n{ungrouped}");
        }
    }
}
