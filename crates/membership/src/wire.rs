//! Converts between messages and checked values, for nodes and for the control plane.

use cluster::{
    Address, BinaryVersion, ClusterCommand, Features, Incarnation, JoiningNode, NodeBinary, NodeId, Replica, Role,
    Roles, Zone,
};
use proto::v1;
use tonic::Status;

/// Rejects requests for another cluster.
pub fn check_cluster(own: &str, requested: &str) -> Result<(), Status> {
    if own == requested {
        return Ok(());
    }
    tracing::warn!(asked = requested, own, "a node of another cluster was rejected");
    Err(Status::permission_denied(format!("this is cluster {own:?}, not {requested:?}")))
}

/// The node that sent a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestSender {
    /// The node with its data directory.
    pub replica: Replica,
    pub address: Address,
    pub binary: NodeBinary,
}

fn invalid(what: &str) -> Status {
    Status::invalid_argument(format!("{what} is missing or invalid"))
}

pub fn sender(node: Option<v1::Node>) -> Result<RequestSender, Status> {
    let node = node.ok_or_else(|| invalid("the node"))?;
    let id = NodeId::new(&node.name).ok_or_else(|| invalid("the node id"))?;
    let address = Address::new(&node.address).ok_or_else(|| invalid("the node's address"))?;
    let replica = Replica { node: id, incarnation: Incarnation(node.incarnation) };
    Ok(RequestSender { replica, address, binary: binary(node.program) })
}

/// Decodes the description of a node's or voter's binary.
pub fn binary(message: Option<v1::Program>) -> NodeBinary {
    let decode = |message: v1::Program| NodeBinary {
        version: BinaryVersion::new(&message.version),
        reads: Features::from_bits(message.features),
    };
    message.map(decode).unwrap_or_default()
}

pub fn binary_message(binary: &NodeBinary) -> v1::Program {
    let version = binary.version.as_ref().map(|version| version.as_str().to_owned()).unwrap_or_default();
    v1::Program { version, features: binary.reads.bits() }
}

pub fn node_message(sender: &RequestSender) -> v1::Node {
    v1::Node {
        name: sender.replica.node.as_str().to_owned(),
        incarnation: sender.replica.incarnation.0,
        address: sender.address.as_str().to_owned(),
        program: Some(binary_message(&sender.binary)),
    }
}

/// Decodes a request to join. The caller has checked the cluster's name.
pub fn joining(request: v1::JoinRequest) -> Result<JoiningNode, Status> {
    let RequestSender { replica, address, binary } = sender(request.node)?;
    let zone = Zone::new(&request.zone).ok_or_else(|| invalid("the zone"))?;
    let roles = request.roles.iter().map(|name| Role::from_name(name).ok_or_else(|| invalid("a role")));
    let roles = Roles::from_roles(roles.collect::<Result<Vec<_>, _>>()?).ok_or_else(|| invalid("the list of roles"))?;
    Ok(JoiningNode { node: replica.node, roles, zone, address, incarnation: replica.incarnation, binary })
}

pub fn join_request(cluster: &str, joining: &JoiningNode) -> v1::JoinRequest {
    let replica = Replica { node: joining.node.clone(), incarnation: joining.incarnation };
    v1::JoinRequest {
        cluster: cluster.to_owned(),
        node: Some(node_message(&RequestSender {
            replica,
            address: joining.address.clone(),
            binary: joining.binary.clone(),
        })),
        zone: joining.zone.as_str().to_owned(),
        roles: joining.roles.iter().map(|role| role.as_str().to_owned()).collect(),
        ingester: None,
        held_map: None,
        is_repeated: false,
    }
}

/// Decodes the command of a report. A node may only report about itself.
pub fn decode_report(node: &Replica, bytes: &[u8]) -> Result<ClusterCommand, Status> {
    let command = ClusterCommand::decode(bytes)
        .map_err(|e| Status::invalid_argument(format!("cannot decode the command: {e}")))?;
    match &command {
        ClusterCommand::ReportFilled { replica, .. } if replica == node => Ok(command),
        ClusterCommand::RecordHole(_) | ClusterCommand::DeleteSeries(_) | ClusterCommand::ForgetDeletions { .. } => {
            Ok(command)
        }
        ClusterCommand::RecordTakeover(_) => Ok(command),
        // Users of a ruler's API change rules.
        ClusterCommand::SetRuleGroup(_) | ClusterCommand::DeleteRuleGroups { .. } => Ok(command),
        ClusterCommand::ReportRuleGroups { ruler, .. } | ClusterCommand::CommitRuleGroups { ruler, .. }
            if ruler == node =>
        {
            Ok(command)
        }
        _ => Err(Status::permission_denied(format!("{node} may not report: {command}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_to_join_reads_back() {
        let requested = JoiningNode {
            node: NodeId::new("a").unwrap(),
            roles: Roles::one(Role::Ingester).with(Role::Ruler),
            zone: Zone::new("z").unwrap(),
            address: Address::new("h:1").unwrap(),
            incarnation: Incarnation(7),
            binary: NodeBinary::this(),
        };
        let request = join_request("c", &requested);
        assert_eq!(joining(request.clone()).unwrap(), requested);
        let mut released = request.clone();
        released.node.as_mut().unwrap().program = None;
        assert_eq!(joining(released).unwrap(), JoiningNode { binary: NodeBinary::default(), ..requested });
        for corruption in [
            |r: &mut v1::JoinRequest| r.node = None,
            |r: &mut v1::JoinRequest| r.zone = String::new(),
            |r: &mut v1::JoinRequest| r.roles.clear(),
            |r: &mut v1::JoinRequest| r.roles.push("king".into()),
            |r: &mut v1::JoinRequest| r.node.as_mut().unwrap().name = "a b".into(),
            |r: &mut v1::JoinRequest| r.node.as_mut().unwrap().address = String::new(),
        ] {
            let mut bad = request.clone();
            corruption(&mut bad);
            assert_eq!(joining(bad.clone()).unwrap_err().code(), tonic::Code::InvalidArgument, "{bad:?}");
        }
    }

    #[test]
    fn a_node_reports_only_about_itself() {
        let own = Replica { node: NodeId::new("a").unwrap(), incarnation: Incarnation(1) };
        let other = Replica { incarnation: Incarnation(2), ..own.clone() };
        let filled = |replica: &Replica| ClusterCommand::ReportFilled {
            group: cluster::GroupId(0),
            seen: cluster::GenerationNumber(1),
            replica: replica.clone(),
        };
        assert!(decode_report(&own, &filled(&own).encode()).is_ok());
        assert_eq!(decode_report(&own, &filled(&other).encode()).unwrap_err().code(), tonic::Code::PermissionDenied);
        let evaluated = |ruler: &Replica| ClusterCommand::CommitRuleGroups {
            ruler: ruler.clone(),
            sequence: 1,
            tenant: model::TenantId::anonymous(),
            commits: Vec::new(),
        };
        assert!(decode_report(&own, &evaluated(&own).encode()).is_ok());
        assert_eq!(decode_report(&own, &evaluated(&other).encode()).unwrap_err().code(), tonic::Code::PermissionDenied);
        assert_eq!(decode_report(&own, b"\x01nonsense").unwrap_err().code(), tonic::Code::InvalidArgument);
    }
}
