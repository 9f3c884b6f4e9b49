//! The flags of a role with their values, for `/api/v1/status/flags`.

use std::time::Duration;

use clap::{Arg, ArgMatches, FromArgMatches};
use config::ByteSize;
use model::DurationMs;

use crate::flags::{FlagValues, RetentionFlags, duration_text};

pub(super) fn read<'a>(role: &str, flags: impl Iterator<Item = &'a Arg>, given: &ArgMatches) -> FlagValues {
    let entry = |flag: &Arg| match flag.get_long()? {
        // Clients read Prometheus' name.
        "storage.path" if role == "all" => Some(("storage.tsdb.path".to_owned(), text(flag, given))),
        // The default retention time depends on the retention size and the bucket.
        name @ "storage.tsdb.retention.time" => {
            let bucket = crate::flags::BucketFlags::from_arg_matches(given).ok()?;
            Some((name.to_owned(), RetentionFlags::from_arg_matches(given).ok()?.time(&bucket).to_string()))
        }
        name @ "web.enable-remote-write-receiver" if role != "all" || given.contains_id("control_plane") => {
            Some((name.to_owned(), "true".to_owned()))
        }
        // This flag can hold credentials.
        name @ "objstore.config" if !text(flag, given).is_empty() => Some((name.to_owned(), "<secret>".to_owned())),
        name => Some((name.to_owned(), text(flag, given))),
    };
    flags.filter_map(entry).collect()
}

/// Durations and sizes are in their shortest form, as in Prometheus.
fn text(flag: &Arg, given: &ArgMatches) -> String {
    let id = flag.get_id().as_str();
    if let Ok(Some(duration)) = given.try_get_one::<Duration>(id) {
        return duration_text(*duration);
    }
    if let Ok(Some(duration)) = given.try_get_one::<DurationMs>(id) {
        return duration.to_string();
    }
    if let Ok(Some(size)) = given.try_get_one::<ByteSize>(id) {
        return size.to_string();
    }
    given.get_raw(id).into_iter().flatten().map(|value| value.to_string_lossy()).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use crate::command_line::accepted::parse;

    fn check(line: &str, expected: &[(&str, Option<&str>)]) {
        let (line, _) = parse(line.split(' ').map(OsString::from).collect()).unwrap();
        for (name, value) in expected {
            assert_eq!(line.values.get(*name).map(String::as_str), *value, "{name}");
        }
    }

    #[test]
    fn the_api_shows_given_values_and_defaults() {
        let expected = [
            ("query.timeout", Some("1m30s")),
            ("storage.tsdb.path", Some("d")),
            ("storage.tsdb.retention.size", Some("1GiB")),
            ("enable-feature", Some("a,b")),
            ("web.enable-lifecycle", Some("false")),
            ("web.external-url", Some("")),
            ("web.console.templates", None),
        ];
        let flags = "--query.timeout=90s --storage.path=d --storage.tsdb.retention.size=1024MB --enable-feature=a,b";
        check(&format!("narthex {flags}"), &expected);
        let ruler = "narthex ruler --cluster.control-plane=a:1,b:2 --cluster.node-id=n --cluster.zone=z";
        check(ruler, &[("cluster.control-plane", Some("a:1,b:2")), ("config.file", Some(""))]);
    }

    #[test]
    fn the_text_of_a_bucket_stands_for_its_file_and_is_not_shown() {
        let node = "--cluster.control-plane=a:1 --cluster.node-id=n --cluster.zone=z";
        for role in ["all --objstore.compact".to_owned(), format!("ingester {node}"), format!("store {node}")] {
            check(&format!("narthex {role} --objstore.config=hunter2"), &[("objstore.config", Some("<secret>"))]);
        }
    }

    #[test]
    fn the_default_retention_applies_only_if_no_flag_sets_a_limit() {
        for (flags, expected) in [
            ("--log.level=info", "15d"),
            ("--objstore.config-file=bucket.yml", "0s"),
            ("--storage.tsdb.retention.size=0", "15d"),
            ("--storage.tsdb.retention.size=10GB", "0s"),
            ("--storage.tsdb.retention.size=10GB --storage.tsdb.retention.time=30d", "30d"),
            ("--storage.tsdb.retention.time=0s", "0s"),
        ] {
            check(&format!("narthex {flags}"), &[("storage.tsdb.retention.time", Some(expected))]);
        }
    }
}
