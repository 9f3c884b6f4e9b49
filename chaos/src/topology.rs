//! The processes of a cluster in three zones, with their flags.
//!
//! A proxy before each node's gRPC port, `{via NAME.grpc}`, carries all calls to the node. Stalling it cuts the node
//! off.

use rig::node::{Node, zone_in_turn};
use serde::Deserialize;

use crate::scenario::{BinaryKind, ProcessFile};

/// Numbers of nodes by role. Nodes are named `ROLE-1`, `ROLE-2`, … and placed in the zones `z1`, `z2` and `z3` in turn.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Topology {
    #[serde(default = "three")]
    pub rulers: usize,
    /// Three make a group. Partitions are placed when all have joined.
    #[serde(default = "three")]
    pub ingesters: usize,
    #[serde(default = "one")]
    pub distributors: usize,
    #[serde(default = "one")]
    pub queriers: usize,
    #[serde(default = "one")]
    pub stores: usize,
    #[serde(default)]
    pub compactors: usize,
    /// They scrape the ingesters.
    #[serde(default)]
    pub scrapers: usize,
    /// The content of `config.yml` of ingesters, distributors and queriers.
    #[serde(default)]
    pub config: String,
    /// Further ingesters that stay spares. They are numbered after the others.
    #[serde(default)]
    pub spares: usize,
    /// Further ingesters that `start_cluster` does not start. Three of them form another group. They are numbered last.
    #[serde(default)]
    pub later_ingesters: usize,
    /// Additional flags of ingesters.
    #[serde(default)]
    pub ingester_args: Vec<String>,
    /// Additional flags of rulers.
    #[serde(default)]
    pub ruler_args: Vec<String>,
    /// Whether the nodes start with a released version, to be upgraded.
    #[serde(default)]
    pub released: bool,
    /// Additional flags of rulers that run the current version.
    #[serde(default)]
    pub upgraded_ruler_args: Vec<String>,
}

fn one() -> usize {
    1
}

fn three() -> usize {
    3
}

/// All nodes share a bucket in the folder of the run.
const OBJECT_STORE: &str = "type: FILESYSTEM\nconfig:\n  directory: \"{bucket/}\"\n";

impl Topology {
    pub fn groups(&self) -> usize {
        self.ingesters / 3
    }

    /// The processes by name, in the order in which they are started.
    pub fn processes(&self) -> Vec<(String, ProcessFile)> {
        let roles = [
            ("ruler", self.rulers),
            ("ingester", self.ingesters + self.spares + self.later_ingesters),
            ("store", self.stores),
            ("compactor", self.compactors),
            ("distributor", self.distributors),
            ("querier", self.queriers),
            ("scraper", self.scrapers),
        ];
        let nodes = roles.iter().flat_map(|(role, count)| (1..=*count).map(move |n| (*role, n)));
        nodes.map(|(role, n)| (format!("{role}-{n}"), self.process(role, n))).collect()
    }

    /// Whether `start_cluster` starts the process.
    pub fn starts(&self, name: &str) -> bool {
        let number = name.strip_prefix("ingester-").and_then(|number| number.parse::<usize>().ok());
        number.is_none_or(|number| number <= self.ingesters + self.spares)
    }

    /// The configuration of the scrapers.
    fn scrape_config(&self) -> String {
        let jobs = "global:\n  scrape_interval: 1s\n  scrape_timeout: 1s\nscrape_configs:\n- job_name: ingesters\n";
        let target = |n| format!("    - \"{{ingester-{n}}}\"\n");
        let targets: String = (1..=self.ingesters).map(target).collect();
        format!("{jobs}  static_configs:\n  - targets:\n{targets}{}", self.config)
    }

    fn process(&self, role: &'static str, n: usize) -> ProcessFile {
        let name = format!("{role}-{n}");
        let mut peers: Vec<String> = (1..=self.rulers).map(|n| format!("{{via ruler-{n}.grpc}}")).collect();
        if role != "ruler" {
            // Without a ruler, nodes get the cluster map from these.
            peers.extend((1..=self.ingesters).map(|n| format!("{{via ingester-{n}.grpc}}")));
        }
        let mut flags = vec!["--cluster.name=chaos".to_owned()];
        if role == "compactor" {
            flags.push("--compactor.delete-delay=3s".to_owned());
        }
        if role == "ruler" {
            flags.push(format!("--cluster.bootstrap-ingesters={}", self.ingesters));
            flags.extend(self.ruler_args.iter().cloned());
        }
        if role == "ingester" {
            flags.extend(self.ingester_args.iter().cloned());
            if (self.ingesters + 1..=self.ingesters + self.spares).contains(&n) {
                flags.push("--cluster.spare".to_owned());
            }
        }
        let node = Node {
            role,
            zone: zone_in_turn(n),
            http: format!("{{{name}}}"),
            grpc: format!("{{{name}.grpc}}"),
            advertised: Some(format!("{{via {name}.grpc}}")),
            id: name,
            data: "{folder}/data".into(),
            bucket_file: "{folder}/bucket.yml".into(),
            config_file: "{folder}/config.yml".into(),
            flags,
        };
        let args = node.arguments(&peers);
        let config = match role {
            "scraper" => self.scrape_config(),
            _ if node.needs_config() => self.config.clone(),
            _ => String::new(),
        };
        let upgraded_args = if role == "ruler" { self.upgraded_ruler_args.clone() } else { Vec::new() };
        let files = [("bucket.yml".to_owned(), OBJECT_STORE.to_owned())].into();
        ProcessFile { program: BinaryKind::Narthex, args, config, files, upgraded_args, ready: "/-/ready".to_owned() }
    }
}
