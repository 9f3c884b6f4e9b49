//! The description of a node of a cluster, and its command line.

use std::path::PathBuf;

#[derive(Clone, Debug)]
pub struct Node {
    /// The sub-command.
    pub role: &'static str,
    pub id: String,
    pub zone: String,
    /// host:port.
    pub http: String,
    pub grpc: String,
    /// The address at which others reach the gRPC port, such as that of a proxy.
    pub advertised: Option<String>,
    pub data: PathBuf,
    /// Only roles that use the bucket get this file.
    pub bucket_file: PathBuf,
    /// Only roles that [need it](Node::needs_config) get this file.
    pub config_file: PathBuf,
    /// Additional flags.
    pub flags: Vec<String>,
}

impl Node {
    /// The command line after the binary. `control_plane` has the gRPC addresses from which the node gets the cluster
    /// map.
    pub fn arguments(&self, control_plane: &[String]) -> Vec<String> {
        let mut arguments = vec![
            self.role.to_owned(),
            control_plane_flag(control_plane),
            format!("--cluster.node-id={}", self.id),
            format!("--cluster.zone={}", self.zone),
            format!("--web.listen-address={}", self.http),
            format!("--grpc.listen-address={}", self.grpc),
            format!("--storage.path={}", self.data.display()),
        ];
        if let Some(address) = &self.advertised {
            arguments.push(format!("--grpc.advertise-address={address}"));
        }
        if matches!(self.role, "all" | "ingester" | "store" | "compactor") {
            arguments.push(format!("--objstore.config-file={}", self.bucket_file.display()));
        }
        if self.needs_config() {
            arguments.push(format!("--config.file={}", self.config_file.display()));
        }
        arguments.extend_from_slice(&self.flags);
        arguments
    }

    /// A ruler needs no configuration. It evaluates rules if its flags name one.
    pub fn needs_config(&self) -> bool {
        !matches!(self.role, "ruler" | "store" | "compactor")
    }
}

/// For nodes and for `narthex admin`.
pub fn control_plane_flag(addresses: &[String]) -> String {
    format!("--cluster.control-plane={}", addresses.join(","))
}

/// The zone that a node with all roles has by default on a machine of its name.
pub fn zone_of_host(name: &str) -> String {
    format!("host.{name}")
}

/// The zone of the node `ROLE-number`, if the nodes of a role are placed in `z1`, `z2` and `z3` in turn.
pub fn zone_in_turn(number: usize) -> String {
    format!("z{}", (number - 1) % 3 + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(role: &'static str, files: &str) {
        let node = Node {
            role,
            id: "n".to_owned(),
            zone: zone_in_turn(4),
            http: "h:1".to_owned(),
            grpc: "h:2".to_owned(),
            advertised: Some("h:3".to_owned()),
            data: "d".into(),
            bucket_file: "b".into(),
            config_file: "c".into(),
            flags: vec!["--last".to_owned()],
        };
        let expected = format!(
            "{role} --cluster.control-plane=r:1,r:2 --cluster.node-id=n --cluster.zone=z1 --web.listen-address=h:1 \
             --grpc.listen-address=h:2 --storage.path=d --grpc.advertise-address=h:3 {files}--last"
        );
        assert_eq!(node.arguments(&["r:1".to_owned(), "r:2".to_owned()]).join(" "), expected);
    }

    #[test]
    fn each_role_gets_its_addresses_and_the_files_that_it_reads() {
        check("ruler", "");
        check("ingester", "--objstore.config-file=b --config.file=c ");
        check("store", "--objstore.config-file=b ");
        check("querier", "--config.file=c ");
    }
}
