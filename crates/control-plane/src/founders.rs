//! What an all-in-one node checks before it founds a cluster or requests to become a voter.
//!
//! All-in-one nodes all get the same command line, so any difference is a mistake. With lists that differ, two sets of
//! nodes could each found a cluster.

use std::collections::BTreeSet;
use std::error::Error;
use std::time::Duration;

use proto::v1::control_plane_client::ControlPlaneClient;
use proto::v1::{StatusReply, StatusRequest};
use proto::{Dialer, SMALL_BYTES_MAX};
use raft::RaftPeer;

/// Time for one node to reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum FoundingDecision {
    /// All listed nodes are empty, and agree.
    Found,
    /// The cluster exists, and this node is listed or has the name of a voter.
    RequestVote,
    /// The cluster exists, and this node is an additional one that is not listed.
    NotListed,
}

/// The status of each listed node, or why there is none.
pub(crate) async fn fetch_statuses(
    dialer: &Dialer,
    cluster: &str,
    listed: &[String],
) -> Vec<Result<StatusReply, String>> {
    let mut replies = Vec::new();
    for address in listed {
        replies.push(status_at_both_addresses(dialer, cluster, address).await);
    }
    replies
}

/// Fetches a node's status at its listed address, and checks its advertised address too, because nodes in a cluster
/// call each other there.
async fn status_at_both_addresses(dialer: &Dialer, cluster: &str, listed: &str) -> Result<StatusReply, String> {
    let reply = status(dialer, cluster, listed).await?;
    let Some(voter) = reply.voter.as_ref().filter(|voter| voter.address != listed) else { return Ok(reply) };
    let fault = match status(dialer, cluster, &voter.address).await {
        Ok(second) if second.voter == reply.voter => return Ok(reply),
        Ok(_) => "another node responds".to_owned(),
        Err(reason) => reason,
    };
    Err(format!("{} has --grpc.advertise-address={}: {fault}", voter.name, voter.address))
}

async fn status(dialer: &Dialer, cluster: &str, address: &str) -> Result<StatusReply, String> {
    let channel = dialer.dial(address, REPLY_TIMEOUT).map_err(|e| e.to_string())?;
    let mut client = ControlPlaneClient::new(channel).max_decoding_message_size(SMALL_BYTES_MAX);
    let reply = tokio::time::timeout(REPLY_TIMEOUT, client.status(StatusRequest { cluster: cluster.to_owned() })).await;
    let reply = reply.map_err(|_| "no reply in time".to_owned())?;
    reply.map(tonic::Response::into_inner).map_err(|status| {
        // The innermost cause says what is wrong with a certificate.
        let cause = std::iter::successors(status.source(), |error| (*error).source()).last();
        cause.map_or_else(|| status.message().to_owned(), ToString::to_string)
    })
}

/// `replies` are in the order of `listed`. The error says what the node `own` waits for.
pub(crate) fn decide(
    own: &RaftPeer,
    listed: &[String],
    founders_min: usize,
    replies: &[Result<StatusReply, String>],
) -> Result<FoundingDecision, String> {
    let this = format!("this node, {} at {},", own.name, own.address);
    let responded = || listed.iter().zip(replies).filter_map(|(address, reply)| Some((address, reply.as_ref().ok()?)));
    let is_own = |reply: &StatusReply| reply.voter.as_ref().is_some_and(|voter| voter.id == own.id.0);
    if responded().any(|(_, reply)| reply.initialized) {
        let has_name = responded().flat_map(|(_, reply)| &reply.voters).any(|voter| voter.name == own.name);
        let is_listed = listed.contains(&own.address) || responded().any(|(_, reply)| is_own(reply));
        return Ok(if has_name || is_listed { FoundingDecision::RequestVote } else { FoundingDecision::NotListed });
    }
    for (address, reply) in responded().filter(|(_, reply)| !is_own(reply)) {
        let name = reply.voter.as_ref().map_or("", |voter| &voter.name);
        if name == own.name {
            return Err(format!(
                "{this} has the same name as the node at {address}: give each its own --cluster.node-id"
            ));
        }
        if BTreeSet::from_iter(&reply.listed) != BTreeSet::from_iter(listed) {
            return Err(format!(
                "{this} has --cluster.control-plane={}, but {name} at {address} has {}: give all nodes the same list",
                listed.join(","),
                reply.listed.join(",")
            ));
        }
    }
    if listed.len() < founders_min {
        return Err(format!(
            "{this} founds no cluster with --cluster.control-plane={}: list at least {founders_min} nodes, as many as \
             --cluster.replication-factor",
            listed.join(",")
        ));
    }
    let failures = listed.iter().zip(replies).filter_map(|(address, reply)| Some((address, reply.as_ref().err()?)));
    let failures = Vec::from_iter(failures.map(|(address, reason)| format!("{address} ({reason})")));
    if !failures.is_empty() {
        return Err(format!(
            "{this} waits for a response from {}: start all nodes, with copies of one --grpc.config.file and its \
             certificate. If a node runs, check its --grpc.listen-address and --grpc.advertise-address",
            failures.join(" and ")
        ));
    }
    if !responded().any(|(_, reply)| is_own(reply)) {
        return Err(format!("{this} waits until the nodes of --cluster.control-plane have founded the cluster"));
    }
    Ok(FoundingDecision::Found)
}

#[cfg(test)]
mod tests {
    use proto::v1::Voter;
    use raft::VoterId;

    use super::*;

    fn list(names: &str) -> Vec<String> {
        names.chars().map(|name| format!("{name}:1")).collect()
    }

    fn peer(name: char) -> RaftPeer {
        RaftPeer { id: VoterId(name.into()), name: name.to_string(), address: format!("{name}:1") }
    }

    fn empty(name: char, listed: &str) -> StatusReply {
        StatusReply { voter: Some(peer(name).into()), listed: list(listed), ..StatusReply::default() }
    }

    /// The node `own` has the list `abc`, in which `a` and `c` are empty and agree.
    fn check(own: char, of_b: Result<StatusReply, &str>, expected: Result<FoundingDecision, &str>) {
        let replies = [Ok(empty('a', "abc")), of_b.map_err(str::to_owned), Ok(empty('c', "cba"))];
        match (decide(&peer(own), &list("abc"), 3, &replies), expected) {
            (Err(found), Err(expected)) => assert!(found.contains(expected), "{found}"),
            (found, expected) => assert_eq!(found, expected.map_err(str::to_owned)),
        }
    }

    #[test]
    fn nodes_found_a_cluster_only_if_all_answer_and_agree() {
        let namesake = Voter { name: "a".into(), ..peer('b').into() };
        check('a', Ok(empty('b', "abc")), Ok(FoundingDecision::Found));
        check(
            'a',
            Ok(empty('b', "ab")),
            Err("a at a:1, has --cluster.control-plane=a:1,b:1,c:1, but b at b:1 has a:1,b:1:"),
        );
        check(
            'a',
            Ok(StatusReply { voter: Some(namesake), ..empty('b', "abc") }),
            Err("a at a:1, has the same name as the node at b:1"),
        );
        check('a', Err("refused"), Err("a at a:1, waits for a response from b:1 (refused)"));
        check('a', Err("refused"), Err("--grpc.advertise-address"));
        check('d', Ok(empty('b', "abc")), Err("waits until the nodes of"));
        assert!(decide(&peer('a'), &list("a"), 3, &[Ok(empty('a', "a"))]).unwrap_err().contains("list at least 3"));
    }

    #[test]
    fn only_listed_nodes_and_namesakes_of_voters_ask_a_running_cluster_for_a_vote() {
        let running = StatusReply { initialized: true, voters: vec![peer('e').into()], ..empty('b', "bef") };
        check('a', Ok(running.clone()), Ok(FoundingDecision::RequestVote));
        check('e', Ok(running.clone()), Ok(FoundingDecision::RequestVote));
        check('d', Ok(running), Ok(FoundingDecision::NotListed));
    }
}
