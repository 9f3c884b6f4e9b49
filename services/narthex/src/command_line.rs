//! The command line. Flags that Prometheus has keep its names and defaults.

pub(crate) mod accepted;
mod given;
mod help;
#[cfg(test)]
mod reference;
mod spellings;
mod values;

use std::ffi::OsString;
use std::path::Path;

use clap::{Parser, Subcommand};

use crate::admin::Admin;
use crate::demo::DemoFlags;
use crate::flags::{FlagValues, LogFlags, LogFormat, LogLevel, NodeFlags, WebFlags};
use crate::roles::all::AllFlags;
use crate::roles::compactor::CompactorFlags;
use crate::roles::distributor::DistributorFlags;
use crate::roles::ingester::IngesterFlags;
use crate::roles::querier::QuerierFlags;
use crate::roles::ruler::RulerFlags;
use crate::roles::scraper::ScraperFlags;
use crate::roles::store::StoreFlags;
use crate::tool::Tool;
pub(crate) use accepted::IgnoredFlag;

/// Narthex, a clustered Prometheus.
#[derive(Parser, Debug)]
#[command(name = "narthex", version = concat!(env!("CARGO_PKG_VERSION"), " (", env!("COMMIT"), ")"), about)]
#[command(after_help = "Flags without a command are those of `narthex all`, so that it starts like `prometheus`.")]
pub(crate) struct CommandLine {
    #[command(subcommand)]
    pub(crate) command: Command,
    #[arg(skip)]
    pub(crate) values: FlagValues,
    /// With the lines of each `@FILE`, which may be a pipe that cannot be read again.
    #[arg(skip)]
    pub(crate) arguments: Vec<OsString>,
}

impl CommandLine {
    /// Reads the arguments of the process, and returns those that have no effect, too. Ends the process after `--help`,
    /// and if a flag is wrong.
    pub(crate) fn read(arguments: Vec<OsString>) -> (CommandLine, Vec<IgnoredFlag>) {
        let is_tool = arguments.get(1).is_some_and(|command| command == "tool");
        accepted::parse(arguments).unwrap_or_else(|e| {
            if is_tool && e.use_stderr() {
                // Exit with status 1, as promtool does. Nothing can be done if the error cannot be printed.
                drop(e.print());
                std::process::exit(1);
            }
            e.exit()
        })
    }
}

/// If the binary is invoked as `promtool`, it runs `narthex tool`.
pub(crate) fn with_implied_command(mut arguments: Vec<OsString>) -> Vec<OsString> {
    if arguments.first().is_some_and(|binary| Path::new(binary).ends_with("promtool")) {
        arguments[0] = "tool".into();
        arguments.insert(0, "narthex".into());
    }
    arguments
}

#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Runs every role in one process, with data in one directory.
    All(Box<AllFlags>),
    /// Evaluates rules, and is a Raft voter in the control plane.
    Ruler(Box<RulerFlags>),
    /// Holds recent samples of its partitions.
    Ingester(Box<IngesterFlags>),
    /// Receives remote write and OTLP.
    Distributor(Box<DistributorFlags>),
    /// Serves PromQL queries.
    Querier(Box<QuerierFlags>),
    /// Serves blocks from object storage.
    Store(Box<StoreFlags>),
    /// Compacts blocks and applies retention.
    Compactor(Box<CompactorFlags>),
    /// Scrapes its shard of the targets.
    Scraper(Box<ScraperFlags>),
    /// Operates a cluster: shows its groups, drains ingesters and groups, recovers a group, and changes who votes.
    Admin(Box<Admin>),
    /// Starts a cluster on this machine that you can break, and checks that it loses no sample.
    Demo(Box<DemoFlags>),
    /// Moves and backs up data, and has promtool's commands.
    Tool(Box<Tool>),
}

impl Command {
    /// `None` if the command is no server.
    pub(crate) fn web(&self) -> Option<&WebFlags> {
        match self {
            Command::All(flags) => Some(&flags.web),
            other => other.node().map(|node| &node.web),
        }
    }

    pub(crate) fn log(&self) -> LogFlags {
        match self {
            Command::All(flags) => flags.log,
            // Other commands print their results to standard output and errors to standard error.
            other => {
                other.node().map_or(LogFlags { level: LogLevel::Warn, format: LogFormat::Logfmt }, |node| node.log)
            }
        }
    }

    fn node(&self) -> Option<&NodeFlags> {
        match self {
            Command::Ruler(flags) => Some(&flags.node),
            Command::Ingester(flags) => Some(&flags.node),
            Command::Distributor(flags) => Some(&flags.node),
            Command::Querier(flags) => Some(&flags.node),
            Command::Store(flags) => Some(&flags.node),
            Command::Compactor(flags) => Some(&flags.node),
            Command::Scraper(flags) => Some(&flags.node),
            Command::All(_) | Command::Admin(_) | Command::Demo(_) | Command::Tool(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use model::DurationMs;

    use super::*;
    use crate::flags::WalSync;

    #[test]
    fn the_flags_are_well_formed_and_have_prometheus_defaults() {
        let line = CommandLine::try_parse_from(["narthex", "all"]).unwrap();
        let Command::All(all) = line.command else { panic!("not `all`") };
        assert_eq!(all.query.lookback_delta, DurationMs::mins(5));
        assert_eq!(all.storage.path, PathBuf::from("data/"));
        assert_eq!(all.wal.sync, WalSync::Commit);
        let other = ["narthex", "all", "--storage.tsdb.path=x", "--web.listen-address=:1", "--enable-feature=a,b"];
        let Command::All(all) = CommandLine::try_parse_from(other).unwrap().command else { panic!("not `all`") };
        assert_eq!((all.storage.path, all.query.enable_feature.len()), (PathBuf::from("x"), 2));
        assert!(CommandLine::try_parse_from(["narthex", "all", "--query.timeout=soon"]).is_err());
    }

    #[test]
    fn a_link_named_promtool_is_the_tool() {
        for (line, expected) in [
            ("promtool check config a", "narthex tool check config a"),
            ("/usr/bin/promtool", "narthex tool"),
            ("/promtool/narthex all", "/promtool/narthex all"),
            ("my-promtool all", "my-promtool all"),
        ] {
            let arguments = with_implied_command(line.split(' ').map(OsString::from).collect());
            assert_eq!(arguments, Vec::from_iter(expected.split(' ')));
        }
    }

    #[test]
    fn the_compose_file_of_three_nodes_has_valid_flags_and_a_valid_configuration() {
        let (_, command) =
            include_str!("../../../deploy/compose/three/docker-compose.yml").split_once("  command:\n").unwrap();
        let arguments = command.lines().map_while(|line| line.strip_prefix("  - "));
        let line = CommandLine::try_parse_from(["narthex"].into_iter().chain(arguments)).unwrap();
        assert!(matches!(line.command, Command::All(all) if all.cluster.control_plane.len() == 3));
        let text = include_str!("../../../deploy/compose/three/prometheus.yml");
        config::parse(text, "/", &config::Defaults::default(), &|_| None).unwrap();
    }

    #[test]
    fn the_compose_file_of_separate_roles_has_valid_flags() {
        let text = include_str!("../../../deploy/compose/docker-compose.yml");
        let mut checked = 0;
        for (anchor, added) in [("node", None), ("scalable", Some("--cluster.node-id=host"))] {
            for service in text.split(&format!("\n    <<: *{anchor}\n")).skip(1) {
                let (command, _) = service.split_once("command: [").unwrap().1.split_once(']').unwrap();
                let mut line = vec!["narthex"];
                for word in command.split(", ") {
                    match word.strip_prefix('*') {
                        Some("flags") => {
                            line.extend(include_str!("../../../deploy/compose/node.flags").lines().skip(1))
                        }
                        Some(name) => line.extend(text.split_once(&format!("- &{name} ")).unwrap().1.lines().next()),
                        None => line.push(word),
                    }
                }
                line.extend(added);
                CommandLine::try_parse_from(line).unwrap_or_else(|error| panic!("{command}: {error}"));
                checked += 1;
            }
        }
        assert_eq!(checked, 14);
        let (canary, _) = text.split_once("command: [tool, canary, ").unwrap().1.split_once(']').unwrap();
        CommandLine::try_parse_from(
            ["narthex", "tool", "canary"].into_iter().chain(canary.replace('"', "").split(", ")),
        )
        .unwrap();
    }

    #[test]
    fn the_manifests_for_kubernetes_have_valid_flags_and_a_valid_configuration() {
        let folder = Path::new("../../deploy/k8s");
        let read = |file: &str| std::fs::read_to_string(folder.join(file)).unwrap();
        // Flags that are patched into every node, and the rulers, which other roles get in the same way.
        let patches = read("cluster/kustomization.yaml") + &read("tls/kustomization.yaml");
        let value = |line: &str| Some(line.split_once("value: ")?.1.trim_matches(['"', '}']).replace("$(POD)", "pod"));
        let (rulers, common): (Vec<String>, Vec<String>) =
            patches.lines().filter_map(value).partition(|flag| flag.starts_with("--cluster.control-plane"));
        assert_eq!((rulers.len(), common.len()), (1, 5));
        let roles = ["ruler", "ingester", "querier", "distributor", "scraper", "store", "compactor"];
        for file in roles.map(|role| format!("cluster/{role}.yaml")).iter().chain([&"single/narthex.yaml".to_owned()]) {
            let text = read(file);
            let (_, arguments) = text.split_once("        args:\n").unwrap();
            let arguments = arguments.lines().map_while(|line| line.strip_prefix("        - "));
            let mut line: Vec<String> = arguments.map(|flag| flag.split(" #").next().unwrap().to_owned()).collect();
            line.insert(0, "narthex".to_owned());
            let role = line[1].clone();
            line.extend(common.iter().filter(|_| role != "all").cloned());
            line.extend(rulers.iter().filter(|_| role != "all" && role != "ruler").cloned());
            CommandLine::try_parse_from(&line).unwrap_or_else(|error| panic!("{file}: {error}"));
        }
        let jobs = config::parse(&read("base/prometheus.yml"), "/", &config::Defaults::default(), &|_| None).unwrap();
        assert_eq!(jobs.scrape_configs.len(), 5);
    }
}
