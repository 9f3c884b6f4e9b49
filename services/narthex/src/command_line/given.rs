//! Reports the command line in the logs and on the status pages.

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches};
use proto::v1::UnusedFlag;
use tracing::info;

use super::{Command, CommandLine, IgnoredFlag};
use crate::flags::{GivenFlags, features_without_effect};

impl CommandLine {
    /// Records for the role which of its `flags` are on the command line.
    pub(super) fn note_given<'a>(
        &mut self,
        flags: impl Iterator<Item = &'a Arg>,
        given: &ArgMatches,
        without_effect: &[IgnoredFlag],
    ) {
        let is_given = |flag: &&Arg| given.value_source(flag.get_id().as_str()) == Some(ValueSource::CommandLine);
        let shown = |flag: &Arg| {
            let mut names = flag.get_long().into_iter().chain(flag.get_all_aliases().into_iter().flatten());
            names.find(|name| self.values.contains_key(*name)).map(str::to_owned)
        };
        let names = flags.filter(is_given).filter_map(shown).collect();
        if let Command::All(flags) = &mut self.command {
            flags.matches = given.clone();
        }
        let (web, features) = match &mut self.command {
            Command::All(flags) => (&mut flags.web, Some(&flags.query.enable_feature)),
            Command::Ruler(flags) => (&mut flags.node.web, Some(&flags.query.enable_feature)),
            Command::Querier(flags) => (&mut flags.node.web, Some(&flags.query.enable_feature)),
            Command::Ingester(flags) => (&mut flags.node.web, None),
            Command::Distributor(flags) => (&mut flags.node.web, Some(&flags.features.enable_feature)),
            Command::Store(flags) => (&mut flags.node.web, None),
            Command::Compactor(flags) => (&mut flags.node.web, None),
            Command::Scraper(flags) => (&mut flags.node.web, Some(&flags.features.enable_feature)),
            Command::Admin(_) | Command::Demo(_) | Command::Tool(_) => return,
        };
        let features = features.into_iter().flat_map(|features| features_without_effect(features));
        let features = features.map(|(feature, reason)| UnusedFlag {
            name: format!("enable-feature={feature}"),
            reason: Some(reason.to_owned()),
        });
        let flags = without_effect.iter().map(IgnoredFlag::report);
        web.given = GivenFlags { names, without_effect: flags.chain(features).collect() };
    }

    /// Logs a server's first message.
    pub(crate) fn log_start(&self) {
        let role = match &self.command {
            Command::All(_) => "all",
            Command::Ruler(_) => "ruler",
            Command::Querier(_) => "querier",
            Command::Ingester(_) => "ingester",
            Command::Distributor(_) => "distributor",
            Command::Store(_) => "store",
            Command::Compactor(_) => "compactor",
            Command::Scraper(_) => "scraper",
            Command::Admin(_) | Command::Demo(_) | Command::Tool(_) => return,
        };
        let config_file = self.values.get("config.file").filter(|file| !file.is_empty());
        info!(version = env!("CARGO_PKG_VERSION"), commit = env!("COMMIT"), role, config_file, "starting Narthex");
    }
}
