//! `narthex ruler`: a voter of the control plane. With a configuration, it also evaluates its share of the rules.

use active_config::SupportedParts;
use anyhow::Context;
use clap::Args;
use cluster::Role;
use covering::ScrapeReportsService;
use grpc::ServingNode;
use process::task;
use rule_runner::{AlertStateStore, Components, Manager};
use tracing::info;

use crate::flags::{
    ConfigFlags, FlagValues, ForeignFlags, KubernetesFlags, NodeFlags, QueryFlags, RuleFlags, VoterFlags,
};
use crate::node::{self, ClusterLink, NodeMode, RunningNode, Setup};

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
    let setup = Setup::for_role(Role::Ruler, &flags.node, values, flags.query.memory.open(limits::MemoryRole::Ruler));
    let mut setup = Setup { voter: Some(flags.voter.clone()), ..setup };
    if flags.config.config_file.is_some() {
        let supported = SupportedParts { rules: true, ..SupportedParts::default() };
        setup = setup.with_config(&flags.config, flags.config.source(), supported);
    }
    node::run(setup, async |node| add(node, flags).await)
}

pub(super) async fn add(node: &mut RunningNode, flags: &RulerFlags) -> anyhow::Result<()> {
    if let NodeMode::Cluster(member) = node.mode.clone() {
        add_voter(node, &member);
    }
    node.usage();
    if flags.config.config_file.is_none() {
        info!("this ruler evaluates no rules, because it has no --config.file");
        node.parts
            .status
            .push(Box::new(|status| status.work.summary.get_or_insert_default().is_alerting_unconfigured = true));
        return Ok(());
    }
    add_rules(node, flags).await
}

/// Adds the status of the voter, which the node has already started.
fn add_voter(node: &mut RunningNode, member: &ClusterLink) {
    let voter = member.ruler().control_plane.status().clone();
    let [for_reasons, for_notes] = [(); 2].map(|()| voter.clone());
    // A node with all roles accepts writes without a majority of voters.
    if !node.has_all_roles() {
        node.parts.not_ready_reasons.push(Box::new(move || for_reasons.not_ready_reasons()));
    }
    node.parts.notes.push(Box::new(move || for_notes.notes()));
    node.parts.status.push(Box::new(move |status| status.redirected_nodes = voter.redirected_nodes()));
    let evaluating = member.ruler().evaluating_node();
    member.connections.set_own(&member.own.replica, |own| own.ruler = Some(evaluating));
}

/// Evaluates the rules of this node. They read and write as queriers and distributors do.
async fn add_rules(node: &mut RunningNode, flags: &RulerFlags) -> anyhow::Result<()> {
    let active_config = node.config();
    let writer = node.writer();
    let usage = node.usage();
    let receivers = node.receivers();
    // A ruler opens no page cache: it could fill the disk of the Raft log.
    let (_, reads) = node.reads(&flags.query, &flags.foreign).await?;
    let settings = node.scraper_settings(&flags.kubernetes).await?;
    if !node.has(Role::Scraper) {
        settings.discovery.report_problems(&node.process.health);
    }
    let evaluator = match node.has(Role::Querier) {
        true => reads.evaluator_for_rules_beside_api(&settings.tenants),
        false => {
            reads.evaluator.register_tenant_costs(&node.process);
            reads.evaluator_for_rules()
        }
    };
    let alerts_folder = node.flags.storage.path.join("alerts");
    let (state, stored) = match &node.mode {
        NodeMode::Single(local) => (AlertStateStore::Folder(&alerts_folder), local.control_plane.stored_rules()),
        NodeMode::Cluster(member) => {
            let ClusterLink { reporter, reach, clock, summaries, .. } = &**member;
            let state = member.ruler().alert_state(
                node.map.clone(),
                reporter.clone(),
                reach.clone(),
                clock.clone(),
                summaries.clone(),
                member.covering_transport(),
            );
            (state, member.ruler().stored_rules())
        }
    };
    let api_options = flags.query.api_options(&active_config);
    let options = flags.rules.options(&node.flags.web, &flags.query, &api_options, &state);
    let components = Components {
        state,
        active_config: &active_config,
        evaluator: evaluator.with_rule_usage(usage.table().clone()),
        writer,
        stored,
        tenants: settings.tenants,
        receivers,
        discovery: settings.discovery,
        process: &node.process,
    };
    let rules = Manager::open(options, components).context("open the state of alerts")?;
    let api = match &node.mode {
        _ if !flags.rules.enable_rules_api => ruler::rules_api_off(),
        NodeMode::Single(local) => ruler::single_rules_api(local.control_plane.clone(), rules.clone(), active_config),
        NodeMode::Cluster(member) => member.ruler().rules_api(member.reporter.clone(), rules.clone(), active_config),
    };
    match node.mode.clone() {
        NodeMode::Single(_) => node.route(api),
        NodeMode::Cluster(member) => {
            member.ruler().set_rules(rules.clone());
            let ServingNode { cluster, replica } = &member.own;
            node.parts.services.add_service(ScrapeReportsService::server(
                cluster,
                &replica.node,
                rules.on_unwritten_report(),
            ));
            let reported = rules.clone();
            node.parts
                .status
                .push(Box::new(move |status| reported.summarize(status.work.summary.get_or_insert_default())));
            // A querier has the routes of the rules API, and the pages to which alerts link.
            if !node.has(Role::Querier) {
                if node.flags.web.external_url.as_deref().is_none_or(str::is_empty) {
                    member.ruler().link_alerts_to_querier();
                }
                node.route(api);
            }
        }
    }
    if !node.is_agent() {
        node.reload(|reloaders| reloaders.with("rules", rules.clone()));
    }
    let measured = std::sync::Arc::downgrade(&rules);
    node.process.load.add(process::LimitedResource::Rules, move || Some(measured.upgrade()?.load()));
    node.parts.rules = Some(rules.clone());
    let stopped = node.stopped.clone();
    let (started, evaluating) = tokio::sync::oneshot::channel();
    let evaluate = rules.clone().run(stopped.clone());
    node.parts.on_configured.push(Box::pin(async move {
        drop(started.send(task::spawn_loop("rules", &stopped, evaluate)));
        Ok(())
    }));
    node.parts.wind_down.push(Box::pin(async move {
        evaluating.await?.await?;
        rules.stop().await;
        Ok(())
    }));
    Ok(())
}
