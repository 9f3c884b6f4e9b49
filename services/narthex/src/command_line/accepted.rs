//! Flags that are accepted so that command lines of Prometheus work, and have no effect.

use std::ffi::OsString;
use std::sync::LazyLock;

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command, CommandFactory, FromArgMatches};
use proto::v1::UnusedFlag;

use super::{CommandLine, spellings, values};

/// How a flag is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    /// `--name`, `--no-name`.
    Switch,
    /// `--name=value`, `--name value`.
    Value,
}

use Form::{Switch, Value};

/// A flag without effect.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IgnoredFlag {
    name: &'static str,
    form: Form,
    /// Why the flag has no effect. `None` if other roles use it.
    reason: Option<&'static str>,
}

impl IgnoredFlag {
    pub(crate) fn report(&self) -> UnusedFlag {
        UnusedFlag { name: self.name.to_owned(), reason: self.reason.map(str::to_owned) }
    }
}

const GO: &str = "it configures the Go runtime";
const COMPACTION: &str = "compaction has its own rules";
const OWN_STORAGE: &str = "it configures Prometheus' storage; Narthex has its own";
const NO_CONSOLES: &str = "there are no console templates";
const AGENT_STORAGE: &str = "an agent keeps what waits for a store, up to --storage.remote.backlog-size";
const NO_AGENT: &str = "there is no --agent";
const IN_CLUSTER: &str = "in a cluster, other nodes keep sending, and --wal.retention-bytes limits the backlog";
const TIMESTAMPS: &str = "timestamps are aligned as by default";

/// Flags of Prometheus 3.14, of 2.x, of Debian's package and of earlier releases, that have no effect in any role.
#[rustfmt::skip]
const OF_PROMETHEUS: &[(&str, Form, &str)] = &[
    ("alertmanager.timeout", Value, "`timeout` of an Alertmanager in the configuration sets it"),
    ("auto-gomaxprocs", Switch, GO),
    ("auto-gomemlimit", Switch, GO),
    ("auto-gomemlimit.ratio", Value, GO),
    ("auto-gomemlimit.refresh-interval", Value, GO),
    ("scrape.adjust-timestamps", Switch, TIMESTAMPS),
    ("scrape.discovery-reload-interval", Value, "changes of targets need no throttling"),
    ("scrape.name-escaping-scheme", Value, "`metric_name_escaping_scheme` in the configuration sets it"),
    ("scrape.timestamp-tolerance", Value, TIMESTAMPS),
    ("storage.agent.checkpoint-batch-size", Value, AGENT_STORAGE),
    ("storage.agent.checkpoint-from-in-memory-series", Switch, AGENT_STORAGE),
    ("storage.agent.no-lockfile", Switch, "the data directory is always locked"),
    ("storage.agent.retention.max-time", Value, AGENT_STORAGE),
    ("storage.agent.retention.min-time", Value, AGENT_STORAGE),
    ("storage.agent.use-lockfile", Switch, "the data directory is always locked"),
    ("storage.agent.wal-compression", Switch, AGENT_STORAGE),
    ("storage.agent.wal-compression-type", Value, AGENT_STORAGE),
    ("storage.agent.wal-segment-size", Value, AGENT_STORAGE),
    ("storage.agent.wal-truncate-frequency", Value, AGENT_STORAGE),
    ("storage.exemplars.exemplars-limit", Value, "`storage.exemplars.max_exemplars` in the configuration sets it"),
    ("storage.tsdb.allow-overlapping-blocks", Switch, COMPACTION),
    ("storage.tsdb.allow-overlapping-compaction", Switch, COMPACTION),
    ("storage.tsdb.block-reload-interval", Value, "blocks are listed every 30 seconds"),
    ("storage.tsdb.delay-compact-file.path", Value, COMPACTION),
    ("storage.tsdb.delayed-compaction.max-percent", Value, COMPACTION),
    ("storage.tsdb.head-chunks-write-queue-size", Value, OWN_STORAGE),
    ("storage.tsdb.max-block-chunk-segment-size", Value, OWN_STORAGE),
    ("storage.tsdb.max-block-duration", Value, COMPACTION),
    ("storage.tsdb.min-block-duration", Value, COMPACTION),
    ("storage.tsdb.no-lockfile", Switch, "the data directory is always locked"),
    ("storage.tsdb.samples-per-chunk", Value, "chunks end after 120 samples"),
    ("storage.tsdb.use-lockfile", Switch, "the data directory is always locked"),
    ("storage.tsdb.wal-compression", Switch, OWN_STORAGE),
    ("storage.tsdb.wal-compression-type", Value, OWN_STORAGE),
    ("storage.tsdb.wal-segment-size", Value, OWN_STORAGE),
    ("web.behind-label-proxy", Switch, "no route passes prom-label-proxy unfiltered"),
    ("web.console.libraries", Value, NO_CONSOLES),
    ("web.console.templates", Value, NO_CONSOLES),
    ("web.local-assets", Value, "the web UI is part of the binary"),
    ("web.max-notifications-subscribers", Value, "the limit is always 16"),
    ("web.remote-write-receiver.accepted-protobuf-messages", Value, "both remote write messages are always accepted"),
    ("web.search.max-limit", Value, "the search API is not supported"),
    ("web.user-assets", Value, "files below /user are not served"),
];

/// Flags of `all` that an all-in-one node does not use.
const OF_ONE_PROCESS: [&str; 2] = ["storage.remote.flush-deadline", "storage.remote.backlog-size"];

/// The roles that accept these flags.
const ROLES: [&str; 8] = ["all", "ruler", "ingester", "distributor", "querier", "store", "compactor", "scraper"];

static OWN_FLAGS: LazyLock<Command> = LazyLock::new(CommandLine::command);

fn names(flag: &'static Arg) -> impl Iterator<Item = &'static str> {
    flag.get_long().into_iter().chain(flag.get_all_aliases().into_iter().flatten())
}

fn flags_of(role: &str) -> impl Iterator<Item = &'static Arg> {
    OWN_FLAGS.find_subcommand(role).into_iter().flat_map(Command::get_arguments).filter(|flag| flag.get_id() != "help")
}

fn form(flag: &Arg) -> Form {
    let takes_no_value = matches!(flag.get_action(), ArgAction::SetTrue);
    let is_optional = flag.get_num_args().is_some_and(|count| count.min_values() == 0);
    if takes_no_value || is_optional { Switch } else { Value }
}

/// The flags without effect in a role: those of Prometheus, and in a cluster those that other roles need.
fn accepted(role: &str) -> Vec<IgnoredFlag> {
    let own: Vec<&str> = flags_of(role).flat_map(names).collect();
    let of_prometheus =
        OF_PROMETHEUS.iter().map(|&(name, form, reason)| IgnoredFlag { name, form, reason: Some(reason) });
    let of_all = flags_of("all").flat_map(|flag| names(flag).map(move |name| (name, form(flag))));
    let of_others = of_all.map(|(name, form)| IgnoredFlag { name, form, reason: None });
    of_prometheus.chain(of_others).filter(|flag| !own.contains(&flag.name)).collect()
}

fn hidden(flag: &IgnoredFlag) -> Arg {
    let arg = Arg::new(flag.name).long(flag.name).hide(true).action(ArgAction::Append);
    match flag.form {
        Switch => arg.num_args(0..=1).require_equals(true).default_missing_value("true"),
        Value => arg.num_args(1).allow_hyphen_values(true),
    }
}

/// Parses a command line. Returns the flags on it that have no effect, too.
pub(crate) fn parse(arguments: Vec<OsString>) -> Result<(CommandLine, Vec<IgnoredFlag>), clap::Error> {
    let expanded = with_files(arguments)?;
    let mut arguments = with_role(expanded.clone());
    let role = arguments.get(1).and_then(|role| role.to_str()).filter(|role| ROLES.contains(role)).map(str::to_owned);
    let mut command = CommandLine::command();
    let mut without_effect = Vec::new();
    if arguments.iter().any(|argument| argument == "--version") {
        arguments = vec!["narthex".into(), "--version".into()];
    } else if let Some(role) = &role {
        without_effect = accepted(role);
        arguments = with_plain_switches(arguments, role, &without_effect);
        arguments = spellings::normalize(arguments, &Vec::from_iter(flags_of(role)));
        command = command
            .mut_subcommand(role, |role| super::help::with_headings(role).args(without_effect.iter().map(hidden)));
    } else {
        command = super::help::with_quick_start(command);
        // For `narthex help ROLE`.
        command = command.mut_subcommands(|role| {
            if ROLES.contains(&role.get_name()) { super::help::with_headings(role) } else { role }
        });
    }
    let matches = command.try_get_matches_from_mut(arguments)?;
    let mut line = CommandLine::from_arg_matches(&matches).map_err(|e| e.format(&mut command))?;
    line.arguments = expanded;
    let given = matches.subcommand().map(|(_, matches)| matches);
    without_effect.retain(|flag| given.is_some_and(|given| is_given(given, flag.name)));
    if matches!(&line.command, super::Command::All(all) if all.agent_path.is_some() && !all.is_agent()) {
        without_effect.push(IgnoredFlag { name: "storage.agent.path", form: Value, reason: Some(NO_AGENT) });
    }
    if matches!(&line.command, super::Command::All(all) if all.is_node()) {
        let named = flags_of("all").filter(|flag| given.is_some_and(|given| is_given(given, flag.get_id().as_str())));
        let unused = named.filter_map(Arg::get_long).filter(|name| OF_ONE_PROCESS.contains(name));
        without_effect.extend(unused.map(|name| IgnoredFlag { name, form: Value, reason: Some(IN_CLUSTER) }));
    }
    if let Some((role, given)) = role.zip(given) {
        line.values = values::read(&role, flags_of(&role), given);
        line.note_given(flags_of(&role), given, &without_effect);
    }
    Ok((line, without_effect))
}

fn is_given(matches: &ArgMatches, name: &str) -> bool {
    matches.value_source(name) == Some(ValueSource::CommandLine)
}

/// Puts the lines of a file in place of `@FILE`, as Prometheus does.
fn with_files(arguments: Vec<OsString>) -> Result<Vec<OsString>, clap::Error> {
    let mut expanded = Vec::with_capacity(arguments.len());
    for argument in arguments {
        let Some(path) = argument.to_str().and_then(|text| text.strip_prefix('@')) else {
            expanded.push(argument);
            continue;
        };
        let lines = std::fs::read_to_string(path).map_err(|e| {
            CommandLine::command().error(ErrorKind::Io, format!("cannot read flags from the file {path:?}: {e}"))
        })?;
        expanded
            .extend(lines.lines().filter(|line| !line.trim().is_empty() && !line.starts_with('#')).map(OsString::from));
    }
    Ok(expanded)
}

/// Inserts `all` if the command line has no command: it is one of Prometheus then.
fn with_role(mut arguments: Vec<OsString>) -> Vec<OsString> {
    let first = arguments.get(1).map(|first| first.to_string_lossy().into_owned());
    let has_command = first
        .is_some_and(|first| !first.starts_with('-') || ["-h", "--help", "-V", "--version"].contains(&first.as_str()));
    if !has_command {
        arguments.insert(arguments.len().min(1), "all".into());
    }
    arguments
}

/// Translates `--no-NAME`, `--NAME=true` and `--NAME=false` of switches that only exist as `--NAME`.
fn with_plain_switches(arguments: Vec<OsString>, role: &str, without_effect: &[IgnoredFlag]) -> Vec<OsString> {
    let is_plain = |name: &str| {
        let mut plain = flags_of(role).filter(|flag| matches!(flag.get_action(), ArgAction::SetTrue));
        plain.any(|flag| names(flag).any(|own| own == name))
    };
    let is_switch = |name: &str| {
        let mut own = flags_of(role).filter(|flag| form(flag) == Switch).flat_map(names);
        own.any(|own| own == name) || without_effect.iter().any(|flag| flag.form == Switch && flag.name == name)
    };
    let translated = |argument: OsString| -> Option<OsString> {
        let Some(text) = argument.to_str().and_then(|text| text.strip_prefix("--")) else { return Some(argument) };
        let (name, value) = match (text.strip_prefix("no-"), text.split_once('=')) {
            (Some(name), _) if is_switch(name) => (name, "false"),
            (_, Some((name, value @ ("true" | "false")))) => (name, value),
            _ => return Some(argument),
        };
        match (is_plain(name), value) {
            (true, "true") => Some(format!("--{name}").into()),
            (true, _) => None,
            (false, value) => Some(format!("--{name}={value}").into()),
        }
    };
    arguments.into_iter().filter_map(translated).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command_line::Command as Role;

    fn parsed(arguments: &[&str]) -> (CommandLine, Vec<&'static str>) {
        let arguments = ["narthex"].iter().chain(arguments).map(OsString::from).collect();
        let (line, without_effect) = parse(arguments).unwrap_or_else(|e| panic!("{e}"));
        (line, without_effect.iter().map(|flag| flag.name).collect())
    }

    fn all(arguments: &[&str]) -> (crate::roles::all::AllFlags, Vec<&'static str>) {
        let (line, without_effect) = parsed(arguments);
        let Role::All(all) = line.command else { panic!("not `all`: {arguments:?}") };
        (*all, without_effect)
    }

    /// All flags in the source of Prometheus 2.0 to 3.14, and of Debian's package.
    const PROMETHEUS: &str = "agent alertmanager.drain-notification-queue-on-shutdown \
        alertmanager.notification-batch-size= alertmanager.notification-queue-capacity= alertmanager.timeout= \
        auto-gomaxprocs auto-gomemlimit auto-gomemlimit.ratio= auto-gomemlimit.refresh-interval= config.auto-reload \
        config.auto-reload-interval= config.file= enable-feature= log.format= log.level= query.lookback-delta= \
        query.max-concurrency= query.max-samples= query.timeout= rules.alert.for-grace-period= \
        rules.alert.for-outage-tolerance= rules.alert.resend-delay= rules.max-concurrent-evals= \
        scrape.adjust-timestamps scrape.discovery-reload-interval= scrape.name-escaping-scheme= \
        scrape.timestamp-tolerance= storage.agent.checkpoint-batch-size= \
        storage.agent.checkpoint-from-in-memory-series storage.agent.no-lockfile storage.agent.path= \
        storage.agent.retention.max-time= storage.agent.retention.min-time= storage.agent.use-lockfile \
        storage.agent.wal-compression storage.agent.wal-compression-type= storage.agent.wal-segment-size= \
        storage.agent.wal-truncate-frequency= storage.exemplars.exemplars-limit= storage.remote.flush-deadline= \
        storage.remote.read-concurrent-limit= storage.remote.read-max-bytes-in-frame= \
        storage.remote.read-sample-limit= storage.tsdb.allow-overlapping-blocks \
        storage.tsdb.allow-overlapping-compaction storage.tsdb.block-reload-interval= \
        storage.tsdb.delay-compact-file.path= storage.tsdb.delayed-compaction.max-percent= \
        storage.tsdb.head-chunks-write-queue-size= storage.tsdb.max-block-chunk-segment-size= \
        storage.tsdb.max-block-duration= storage.tsdb.min-block-duration= storage.tsdb.no-lockfile \
        storage.tsdb.path= storage.tsdb.retention= storage.tsdb.retention.size= storage.tsdb.retention.time= \
        storage.tsdb.samples-per-chunk= storage.tsdb.use-lockfile storage.tsdb.wal-compression \
        storage.tsdb.wal-compression-type= storage.tsdb.wal-segment-size= web.config.file= web.console.libraries= \
        web.console.templates= web.cors.origin= web.enable-admin-api web.enable-lifecycle web.enable-otlp-receiver \
        web.enable-remote-write-receiver web.external-url= web.listen-address= web.local-assets= \
        web.max-connections= web.max-notifications-subscribers= web.page-title= web.read-timeout= \
        web.remote-write-receiver.accepted-protobuf-messages= web.route-prefix= web.search.max-limit= \
        web.user-assets=";

    #[test]
    fn every_role_accepts_every_flag_of_prometheus() {
        for role in ROLES {
            let known: Vec<(&str, Form)> = flags_of(role)
                .flat_map(|flag| names(flag).map(move |name| (name, form(flag))))
                .chain(accepted(role).iter().map(|flag| (flag.name, flag.form)))
                .collect();
            for flag in PROMETHEUS.split_whitespace() {
                let expected = flag.strip_suffix('=').map_or((flag, Switch), |name| (name, Value));
                assert!(known.contains(&expected), "{role}: {expected:?}");
            }
        }
    }

    #[test]
    fn flags_that_have_an_effect_are_not_listed_as_without() {
        let own: Vec<&str> = flags_of("all").flat_map(names).collect();
        let listed: Vec<&str> =
            OF_PROMETHEUS.iter().map(|(name, ..)| *name).filter(|name| own.contains(name)).collect();
        assert_eq!(
            listed,
            Vec::<&str>::new(),
            "remove them from OF_PROMETHEUS, and their row in docs/reference/flags.md"
        );
    }

    #[test]
    fn a_command_line_of_prometheus_is_that_of_all() {
        let (flags, without_effect) = all(&[
            "--config.file=/etc/prometheus/prometheus.yml",
            "--storage.tsdb.path",
            "/prometheus",
            "--storage.tsdb.retention=30d",
            "--storage.tsdb.retention.size=5GB",
            "--web.console.libraries=/usr/share/prometheus/console_libraries",
            "--web.enable-lifecycle",
            "--web.enable-admin-api",
            "--no-storage.tsdb.wal-compression",
            "--storage.tsdb.min-block-duration",
            "2h",
            "--no-alertmanager.drain-notification-queue-on-shutdown",
            "--enable-feature=a",
            "--enable-feature=b,c",
        ]);
        assert_eq!(flags.config.file().to_str(), Some("/etc/prometheus/prometheus.yml"));
        assert_eq!(flags.storage.path.to_str(), Some("/prometheus"));
        assert_eq!(
            (flags.retention.time(&flags.bucket), flags.retention.size.0),
            (model::DurationMs::hours(30 * 24), 5 << 30)
        );
        assert!(flags.config.enable_lifecycle && !flags.rules.drains_on_stop);
        assert_eq!(flags.query.enable_feature, ["a", "b", "c"]);
        let expected = ["storage.tsdb.min-block-duration", "storage.tsdb.wal-compression", "web.console.libraries"];
        assert_eq!(without_effect, expected);
        assert_eq!(all(&[]).1, Vec::<&str>::new());
    }

    #[test]
    fn an_agent_rejects_the_flags_of_a_server_and_has_its_own_directory() {
        let agent = |flags: &[&str]| all(flags).0.for_mode().map(|flags| flags.storage.path).map_err(|e| e.to_string());
        assert_eq!(agent(&["--agent", "--storage.remote.flush-deadline=1s"]), Ok("data-agent/narthex-agent".into()));
        assert_eq!(agent(&["--enable-feature=agent", "--storage.agent.path=/a"]), Ok("/a/narthex-agent".into()));
        assert_eq!(agent(&["--storage.agent.path=/a", "--query.timeout=1s"]), Ok("data/".into()));
        assert_eq!(all(&["--storage.agent.path=/a"]).1, ["storage.agent.path"]);
        let rejected = agent(&["--agent", "--storage.path=a", "--query.timeout=1s", "--storage.tsdb.no-lockfile"]);
        let names = r#"["--query.timeout" "--storage.tsdb.no-lockfile" "--storage.tsdb.path"]"#;
        assert_eq!(rejected, Err(format!("The following flag(s) can not be used in agent mode: {names}")));
    }

    #[test]
    fn an_equal_node_names_the_flags_that_only_a_single_process_uses() {
        let flag = "--storage.remote.backlog-size=1GB";
        assert!(all(&[flag]).1.is_empty());
        assert_eq!(all(&[flag, "--cluster.control-plane=a:1"]).1, ["storage.remote.backlog-size"]);
    }

    #[test]
    fn flags_can_stand_in_a_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("flags");
        std::fs::write(&path, "# Debian\n--web.enable-lifecycle\n\n \t\n--storage.tsdb.path\n/a folder\n").unwrap();
        let file = format!("@{}", path.display());
        let flags = all(&["--web.enable-admin-api", &file]).0;
        assert!(flags.config.enable_lifecycle);
        assert_eq!(flags.storage.path.to_str(), Some("/a folder"));
        assert!(all(&[&file]).0.config.enable_lifecycle);

        let missing = parse(["narthex", "@/no/such/file"].map(OsString::from).to_vec()).unwrap_err().to_string();
        assert!(missing.contains("cannot read flags from the file \"/no/such/file\": No such file"), "{missing}");
    }

    #[test]
    fn the_version_can_be_asked_for_after_other_flags() {
        for before in ["--config.file=a", "tool"] {
            let error = parse(["narthex", before, "--version"].map(OsString::from).to_vec()).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::DisplayVersion);
        }
    }

    #[test]
    fn switches_take_a_value_or_a_no() {
        for (flag, expected) in [
            ("--web.enable-lifecycle", true),
            ("--web.enable-lifecycle=true", true),
            ("--web.enable-lifecycle=false", false),
            ("--no-web.enable-lifecycle", false),
        ] {
            assert_eq!(all(&[flag]).0.config.enable_lifecycle, expected, "{flag}");
        }
        assert!(parse(["narthex", "--no-config.file"].map(OsString::from).to_vec()).is_err());
        assert!(parse(["narthex", "--no-such-flag"].map(OsString::from).to_vec()).is_err());
    }

    #[test]
    fn no_lockfile_is_accepted_in_all_spellings() {
        for name in ["storage.tsdb.no-lockfile", "storage.agent.no-lockfile"] {
            for flag in
                [format!("--{name}"), format!("--no-{name}"), format!("--{name}=true"), format!("--{name}=false")]
            {
                assert_eq!(all(&[&flag, "--web.enable-lifecycle"]).1, [name], "{flag}");
            }
        }
    }

    #[test]
    fn roles_of_a_cluster_accept_the_flags_of_others() {
        let node = ["--cluster.control-plane=a:1", "--cluster.node-id=n", "--cluster.zone=z"];
        let common =
            ["--config.file=x", "--storage.tsdb.retention.time=1d", "--web.enable-admin-api", "--query.timeout=1m"];
        let line: Vec<&str> = ["ruler"].into_iter().chain(node).chain(common).collect();
        let (line, mut without_effect) = parsed(&line);
        assert!(matches!(line.command, Role::Ruler(_)));
        without_effect.sort_unstable();
        assert_eq!(without_effect, ["storage.tsdb.retention.time", "web.enable-admin-api"]);
    }

    #[test]
    fn the_documentation_lists_the_flags_without_effect() {
        let page = include_str!("../../../../docs/reference/flags.md");
        let (_, section) = page.split_once("\n## Flags without effect\n").expect("the section");
        let rows = section.lines().take_while(|line| !line.starts_with("## ")).filter(|line| line.starts_with("| `--"));
        let documented: Vec<&str> =
            rows.flat_map(|row| row.split('|').nth(1).unwrap().split('`').skip(1).step_by(2)).collect();
        let mut documented: Vec<&str> = documented.iter().map(|flag| flag.trim_start_matches("--")).collect();
        documented.sort_unstable();
        assert_eq!(documented, OF_PROMETHEUS.iter().map(|(name, ..)| *name).collect::<Vec<_>>());
    }
}
