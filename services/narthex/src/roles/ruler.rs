//! `narthex ruler`: a voter of the control plane. With a configuration, it also evaluates its share of the rules.

use active_config::SupportedParts;
use anyhow::Context;
use clap::Args;
use cluster::Role;
use rule_runner::{Components, Manager};
use tracing::info;

use crate::flags::{
    ConfigFlags, FlagValues, ForeignFlags, KubernetesFlags, NodeFlags, QueryFlags, RuleFlags, VoterFlags,
};
use crate::node::{self, Node, Setup};

const CONFIG_HELP: &str = "Configuration in the format of prometheus.yml, the same for all rulers: rule_files and \
    alerting are read. Without it, the ruler evaluates no rules";

#[derive(Args, Debug, Clone)]
#[command(mut_arg("config_file", |flag| flag.help(CONFIG_HELP).default_value(None)))]
pub(crate) struct RulerFlags {
    #[command(flatten)]
    pub(crate) node: NodeFlags,
    #[command(flatten)]
    pub(crate) voter: VoterFlags,
    #[command(flatten)]
    pub(crate) config: ConfigFlags,
    #[command(flatten)]
    pub(crate) query: QueryFlags,
    #[command(flatten)]
    pub(crate) rules: RuleFlags,
    #[command(flatten)]
    pub(crate) foreign: ForeignFlags,
    #[command(flatten)]
    pub(crate) kubernetes: KubernetesFlags,
}

pub(crate) fn run(flags: &RulerFlags, values: FlagValues) -> anyhow::Result<()> {
    let setup = Setup::of(Role::Ruler, &flags.node, values, flags.query.memory.open(limits::Role::Ruler));
    let mut setup = Setup { voter: Some(flags.voter.clone()), ..setup };
    if flags.config.config_file.is_some() {
        let supported = SupportedParts { rules: true, ..SupportedParts::default() };
        setup = setup.with_config(&flags.config, flags.config.source(), supported);
    }
    node::run(setup, async |node| add(node, flags).await)
}

/// The node has started the voter.
pub(super) async fn add(node: &mut Node, flags: &RulerFlags) -> anyhow::Result<()> {
    let voter = node.ruler().control_plane.status().clone();
    let [for_reasons, for_notes] = [(); 2].map(|()| voter.clone());
    // A node with all roles accepts writes without a majority of voters.
    if !node.has_all_roles() {
        node.parts.not_ready_reasons.push(Box::new(move || for_reasons.not_ready_reasons()));
    }
    node.parts.notes.push(Box::new(move || for_notes.notes()));
    node.parts.status.push(Box::new(move |status| status.redirected_nodes = voter.redirected_nodes()));
    let evaluating = node.ruler().evaluating_node();
    node.connections.set_own(&node.own.replica, |own| own.ruler = Some(evaluating));
    node.usage();
    if flags.config.config_file.is_none() {
        info!("this ruler evaluates no rules, because it has no --config.file");
        return Ok(());
    }
    add_rules(node, flags).await
}

/// Evaluates the rules that the cluster assigns. They read and write as queriers and distributors do.
async fn add_rules(node: &mut Node, flags: &RulerFlags) -> anyhow::Result<()> {
    let active_config = node.config();
    let writer = node.writer();
    let usage = node.usage();
    // A ruler opens no page cache: it could fill the disk of the Raft log.
    let (_, reads) = node.reads(&flags.query, &flags.foreign).await?;
    let settings = node.scraper_settings(&flags.kubernetes).await?;
    if !node.has(Role::Scraper) {
        settings.discovery.report_problems(&node.process.health);
    }
    let evaluator = match node.has(Role::Querier) {
        true => reads.evaluator_for_rules_beside_api(&settings.tenants),
        false => reads.evaluator_for_rules(),
    };
    let ruler = node.ruler();
    let options = flags.rules.options(&node.flags.web, &flags.query, &flags.query.api_options(&active_config));
    let components = Components {
        state: ruler.alert_state(node.map.clone(), node.reporter.clone(), node.reach.clone(), node.clock.clone()),
        active_config: &active_config,
        evaluator: evaluator.with_rule_usage(usage.table().clone()),
        writer,
        stored: ruler.stored_rules(),
        tenants: settings.tenants,
        discovery: settings.discovery,
        process: &node.process,
    };
    let rules = Manager::open(options, components).context("open the state of alerts")?;
    let api = match flags.rules.enable_rules_api {
        true => ruler.rules_api(node.reporter.clone(), rules.clone(), active_config),
        false => ruler::rules_api_off(),
    };
    let evaluate = ruler.evaluate(rules.clone(), node.stopped.clone());
    // A querier has the routes of the rules API, and the pages to which alerts link.
    if !node.has(Role::Querier) {
        if node.flags.web.external_url.as_deref().is_none_or(str::is_empty) {
            ruler.link_alerts_to_querier();
        }
        node.route(api);
    }
    node.reload(|reloaders| reloaders.with("rules", rules));
    let (started, evaluating) = tokio::sync::oneshot::channel();
    node.parts.on_configured.push(Box::pin(async move {
        drop(started.send(tokio::spawn(evaluate)));
        Ok(())
    }));
    node.parts.wind_down.push(Box::pin(async move { Ok(evaluating.await?.await?) }));
    Ok(())
}
