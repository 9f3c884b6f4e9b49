//! Flags of every node of a cluster.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, bail};
use clap::Args;
use cluster::{Address, ClusterMap, NodeId, Zone, is_loopback};
use discovery::zone_of_node;
use process::Process;
use proto::Dialer;
use rustls::ServerConfig;

use super::own_address::{self, with_brackets};
use super::{LogFlags, StorageFlags, TenantFlags, WebFlags};
use crate::environment;

/// The port of the default `--grpc.listen-address`.
const GRPC_PORT: &str = "9095";

#[derive(Args, Debug, Clone)]
#[command(mut_arg("control_plane", |flag| flag.required(true)))]
#[command(mut_arg("node_id", |flag| flag.required(true)))]
#[command(mut_arg("zone", |flag| flag.required_unless_present("zone_of_node")))]
pub(crate) struct NodeFlags {
    #[command(flatten)]
    pub(crate) web: WebFlags,
    #[command(flatten)]
    pub(crate) cluster: ClusterFlags,
    #[command(flatten)]
    pub(crate) storage: StorageFlags,
    #[command(flatten)]
    pub(crate) tenants: TenantFlags,
    #[command(flatten)]
    pub(crate) log: LogFlags,
}

#[derive(Args, Debug, Clone)]
pub(crate) struct ClusterFlags {
    /// Address for gRPC between nodes. Defaults to port 9095: on all interfaces with TLS or --grpc.insecure, otherwise
    /// on loopback.
    #[arg(long = "grpc.listen-address", value_name = "HOST:PORT", value_parser = super::listen_address::listen_address)]
    pub(crate) grpc_listen_address: Option<String>,
    /// Address at which other nodes reach this one. Defaults to the listen address, with the hostname if it listens on
    /// all interfaces.
    #[arg(long = "grpc.advertise-address", value_name = "HOST:PORT")]
    pub(crate) grpc_advertise_address: Option<String>,
    /// Listen beyond loopback without TLS: anyone who can reach the port can change the cluster.
    #[arg(long = "grpc.insecure")]
    pub(crate) grpc_insecure: bool,
    /// File that configures mTLS between nodes, in Prometheus' web configuration format. The certificate is also the
    /// node's client certificate.
    #[arg(long = "grpc.config.file", value_name = "FILE")]
    pub(crate) grpc_config_file: Option<PathBuf>,
    /// Addresses of the initial rulers, the same for all nodes.
    #[arg(long = "cluster.control-plane", value_name = "HOST:PORT,…", value_delimiter = ',')]
    pub(crate) control_plane: Vec<String>,
    /// Cluster name. Nodes with a different cluster name are rejected.
    #[arg(long = "cluster.name", value_name = "NAME", default_value = "narthex")]
    pub(crate) cluster_name: String,
    /// The node's name, unique in the cluster.
    #[arg(long = "cluster.node-id", value_name = "NAME", value_parser = node_id)]
    pub(crate) node_id: Option<NodeId>,
    /// Failure domain of this node, such as its availability zone. Replicas are placed in different zones.
    #[arg(long = "cluster.zone", value_name = "NAME", value_parser = zone)]
    pub(crate) zone: Option<Zone>,
    /// Name of the pod's Kubernetes node, whose label topology.kubernetes.io/zone is used instead of --cluster.zone.
    #[arg(long = "cluster.zone-of-node", value_name = "NAME", conflicts_with = "zone")]
    pub(crate) zone_of_node: Option<String>,
}

impl ClusterFlags {
    /// The node's name. `recorded` is the name that the cluster map has for the node's data directory. It wins over the
    /// host name, which may have changed since: under a new name, the node would give up its samples.
    pub(crate) fn name(&self, recorded: Option<&NodeId>) -> anyhow::Result<NodeId> {
        let host = server::host_name();
        let name = self.node_id.as_ref().or(recorded).cloned().or_else(|| NodeId::new(&host));
        name.with_context(|| format!("the host's name {host:?} is no name for a node: give --cluster.node-id"))
    }

    /// Without `--cluster.zone`, a node keeps its zone in the cluster map `on_disk`, so it restarts without the Kubernetes
    /// API server. A node in no group prefers the zone label, which may have been corrected.
    pub(crate) async fn zone(&self, on_disk: &ClusterMap, name: &NodeId) -> anyhow::Result<Zone> {
        if let Some(zone) = &self.zone {
            return Ok(zone.clone());
        }
        match (on_disk.node(name), &self.zone_of_node) {
            (Some(recorded), Some(node)) if on_disk.group_of(name).is_none() => {
                Ok(membership::corrected_zone(&recorded.zone, read_zone_label(node)).await)
            }
            (Some(recorded), _) => Ok(recorded.zone.clone()),
            (None, Some(node)) => read_zone_label(node).await,
            (None, None) => {
                let host = server::host_name();
                Zone::for_host(&host)
                    .with_context(|| format!("the host's name {host:?} makes no zone: give --cluster.zone"))
            }
        }
    }

    /// TLS for the gRPC listener and for calls to other nodes.
    pub(crate) fn grpc_tls(&self, process: &Process) -> anyhow::Result<(Option<Arc<ServerConfig>>, Dialer)> {
        let Some(file) = &self.grpc_config_file else { return Ok((None, Dialer::default())) };
        let tls = grpc::tls::NodeTls::load(file)?;
        tls.keep_current(process);
        Ok((Some(tls.server()), tls.dialer()))
    }

    /// These flags with the addresses of a node with all roles, which the list of the control plane gives.
    pub(crate) fn with_address_from_list(&self) -> anyhow::Result<ClusterFlags> {
        let mut flags = self.clone();
        if self.grpc_advertise_address.is_some() {
            return Ok(flags);
        }
        if let Some(other) = self.control_plane.iter().find(|address| !self.allows_remote() && !is_loopback(address)) {
            bail!(
                "--cluster.control-plane has {other}, but without TLS this node listens on loopback only: give \
                 --grpc.config.file, or --grpc.insecure if only the cluster's nodes can reach it"
            );
        }
        let listen = self.grpc_listen_address.as_deref();
        let own = own_address::find(&self.control_plane, listen, &server::host_name())?;
        let port = own.or(self.control_plane.first()).and_then(|address| address.rsplit_once(':'));
        let port = port.map_or(GRPC_PORT, |(_, port)| port);
        flags.grpc_listen_address = Some(listen.map_or_else(|| self.default_listen_address(port), str::to_owned));
        flags.grpc_advertise_address = own.cloned();
        Ok(flags)
    }

    fn allows_remote(&self) -> bool {
        self.grpc_config_file.is_some() || self.grpc_insecure
    }

    fn default_listen_address(&self, port: &str) -> String {
        format!("{}:{port}", if self.allows_remote() { "0.0.0.0" } else { "127.0.0.1" })
    }

    /// The address to listen on for gRPC, and the address that other nodes connect to.
    pub(crate) fn grpc_addresses(&self) -> anyhow::Result<(String, Address)> {
        let listen = self.grpc_listen_address.clone().unwrap_or_else(|| self.default_listen_address(GRPC_PORT));
        let listen = if listen.starts_with(':') { format!("0.0.0.0{listen}") } else { listen };
        if !self.allows_remote() && !is_loopback(&listen) {
            bail!(
                "--grpc.listen-address={listen} is not a loopback address: give TLS by --grpc.config.file, or \
                 --grpc.insecure if only the cluster's nodes can reach it"
            );
        }
        let advertised = match &self.grpc_advertise_address {
            Some(address) => with_brackets(address),
            None => server::reachable_address(&listen),
        };
        let address = Address::new(&advertised).with_context(|| format!("{advertised} is no address"))?;
        Ok((listen, address))
    }
}

async fn read_zone_label(node: &str) -> anyhow::Result<Zone> {
    let name = zone_of_node(node, &environment::discovery()).await?;
    Zone::new(&name).with_context(|| format!("zone {name:?} of the Kubernetes node {node:?}: give --cluster.zone"))
}

pub(crate) fn node_id(text: &str) -> Result<NodeId, String> {
    NodeId::new(text).ok_or_else(|| "a name of at most 128 letters, digits, '.', '_' and '-' is needed".to_owned())
}

fn zone(text: &str) -> Result<Zone, String> {
    Zone::new(text).ok_or_else(|| "a name of at most 128 letters, digits, '.', '_' and '-' is needed".to_owned())
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use crate::command_line::{Command, CommandLine};

    /// Compares the result of `grpc_addresses`: the listen and advertised address, or a part of the error.
    fn check(flags: &[&str], expected: Result<(&str, &str), &str>) {
        let base = ["narthex", "ruler", "--cluster.control-plane=a:1,b:2", "--cluster.node-id=r", "--cluster.zone=z"];
        let line = CommandLine::try_parse_from(base.iter().chain(flags)).unwrap();
        let Command::Ruler(ruler) = line.command else { panic!("not a ruler") };
        assert_eq!(ruler.node.cluster.control_plane, ["a:1", "b:2"]);
        match (ruler.node.cluster.grpc_addresses(), expected) {
            (Ok((listen, address)), Ok(expected)) => assert_eq!((listen.as_str(), address.as_str()), expected),
            (Err(error), Err(expected)) => assert!(error.to_string().contains(expected), "{error}"),
            (found, expected) => panic!("{found:?}, not {expected:?}"),
        }
    }

    #[test]
    fn without_tls_grpc_stays_on_loopback() {
        check(&[], Ok(("127.0.0.1:9095", "127.0.0.1:9095")));
        check(&["--grpc.listen-address=localhost:7"], Ok(("localhost:7", "localhost:7")));
        check(&["--grpc.listen-address=[::1]:7"], Ok(("[::1]:7", "[::1]:7")));
        check(&["--grpc.listen-address=10.0.0.1:7"], Err("is not a loopback address"));
        check(&["--grpc.listen-address=:7"], Err("is not a loopback address"));
        check(&["--grpc.listen-address=10.0.0.1:7", "--grpc.insecure"], Ok(("10.0.0.1:7", "10.0.0.1:7")));
        let advertised = ["--grpc.insecure", "--grpc.listen-address=:7", "--grpc.advertise-address=ruler-0:7"];
        check(&advertised, Ok(("0.0.0.0:7", "ruler-0:7")));
        check(&["--grpc.advertise-address=fd00::1:9095"], Ok(("127.0.0.1:9095", "[fd00::1]:9095")));
        check(&["--grpc.config.file=x", "--grpc.advertise-address=r:9095"], Ok(("0.0.0.0:9095", "r:9095")));
    }

    #[test]
    fn a_node_with_all_roles_listens_on_the_port_of_the_list() {
        let addresses = |flags: &str| {
            let line = CommandLine::try_parse_from(format!("narthex all {flags}").split(' ')).unwrap();
            let Command::All(all) = line.command else { panic!("not `all`") };
            let found = all.cluster.with_address_from_list().and_then(|flags| flags.grpc_addresses());
            found.map_or_else(|e| e.to_string(), |(listen, address)| format!("{listen} {address}"))
        };
        let host = server::host_name();
        assert_eq!(
            addresses(&format!("--grpc.insecure --cluster.control-plane=a:6,{host}:7")),
            format!("0.0.0.0:7 {host}:7")
        );
        assert_eq!(
            addresses("--cluster.control-plane=127.0.0.1:6 --grpc.listen-address=127.0.0.1:8"),
            "127.0.0.1:8 127.0.0.1:8"
        );
        assert!(
            addresses("--cluster.control-plane=a:6").contains("has a:6, but without TLS this node listens on loopback")
        );
    }

    #[test]
    fn a_node_has_a_name_and_a_zone() {
        for bad in [["--cluster.node-id=a b", "--cluster.zone=z"], ["--cluster.node-id=a", "--cluster.zone="]] {
            let line = ["narthex", "ruler", "--cluster.control-plane=a:1"].into_iter().chain(bad);
            assert!(CommandLine::try_parse_from(line).is_err());
        }
        assert!(CommandLine::try_parse_from(["narthex", "ruler", "--cluster.node-id=a", "--cluster.zone=z"]).is_err());
        let base = ["narthex", "ruler", "--cluster.control-plane=a:1", "--cluster.node-id=a"];
        let is_accepted = |flags: &[&str]| CommandLine::try_parse_from(base.iter().chain(flags)).is_ok();
        assert!(!is_accepted(&[]) && is_accepted(&["--cluster.zone-of-node=n"]));
        assert!(!is_accepted(&["--cluster.zone=z", "--cluster.zone-of-node=n"]));
    }
}
