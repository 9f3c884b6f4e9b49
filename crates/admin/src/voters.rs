//! Shows and changes the voters of the control plane.

use std::time::Instant;

use membership::CallError;
use proto::v1::{AdmitVoterRequest, RemoveVoterRequest, StatusReply, Voter};
use raft::VoterId;

use crate::{AdminClient, Error, Safety};

impl AdminClient {
    pub async fn print_voters(&self) -> Result<(), Error> {
        print(&self.status().await?)
    }

    /// Adds the ruler at `address` as a voter.
    pub async fn add_voter(&self, address: &str) -> Result<(), Error> {
        print(&self.admit_voter(address).await?)
    }

    /// Returns the status of the leader that has the new voter.
    pub(crate) async fn admit_voter(&self, address: &str) -> Result<StatusReply, Error> {
        let status = self.ruler_status(address).await;
        let status = status.map_err(|e| Error::Rpc(address.to_owned(), e.into()))?;
        let voter = status.voter.ok_or_else(|| Error::NoRuler(address.to_owned()))?;
        let id = voter.id;
        let binary = status.program;
        let cluster = self.cluster.clone();
        let request = AdmitVoterRequest { cluster, voter: Some(voter), by_operator: true, program: binary };
        let admitted = self.request(|mut client| {
            let request = request.clone();
            async move { client.admit_voter(request).await }
        });
        admitted.await??;
        self.status_when(|voters| voters.iter().any(|voter| voter.id == id)).await
    }

    /// Removes the voter with this name or id.
    pub async fn remove_voter(&self, voter: &str, safety: Safety) -> Result<(), Error> {
        let status = self.status().await?;
        let id = find(&status.voters, voter)?;
        let remaining: Vec<&Voter> = status.voters.iter().filter(|voter| voter.id != id).collect();
        if safety == Safety::Check {
            self.check_majority_responds(&remaining).await?;
        }
        let request = RemoveVoterRequest { cluster: self.cluster.clone(), id };
        let started = Instant::now();
        let is_gone = |voters: &[Voter]| voters.iter().all(|voter| voter.id != id);
        loop {
            let response = self.caller.call(|mut client| {
                let request = request.clone();
                async move { client.remove_voter(request).await }
            });
            match response.await {
                Ok(_) => break,
                Err(rejected @ CallError::Rejected(_)) => return Err(rejected.into()),
                // The removal can succeed although the response was lost, for instance if the removed voter was the
                // leader.
                Err(CallError::Unavailable(last)) => {
                    if is_gone(&self.status().await?.voters) {
                        break;
                    }
                    self.wait_to_retry(started, last).await?;
                }
            }
        }
        print(&self.status_when(is_gone).await?)
    }

    /// Waits until the leader reports voters that satisfy `is_done`.
    async fn status_when(&self, is_done: impl Fn(&[Voter]) -> bool) -> Result<StatusReply, Error> {
        let started = Instant::now();
        loop {
            let status = self.status().await?;
            if is_done(&status.voters) {
                return Ok(status);
            }
            self.wait_to_retry(started, None).await?;
        }
    }

    /// Fails unless a majority of the remaining voters responds, because they could not elect a leader otherwise.
    async fn check_majority_responds(&self, remaining: &[&Voter]) -> Result<(), Error> {
        let mut silent = Vec::new();
        for voter in remaining {
            if let Err(status) = self.ruler_status(&voter.address).await {
                silent.push(format!("{} at {} ({})", voter.name, voter.address, status.message()));
            }
        }
        if (remaining.len() - silent.len()) * 2 <= remaining.len() {
            return Err(Error::NoMajority { remaining: remaining.len(), silent: silent.join(", ") });
        }
        Ok(())
    }
}

/// The id of the voter with this name or id.
fn find(voters: &[Voter], name_or_id: &str) -> Result<u64, Error> {
    let matches = |voter: &&Voter| voter.name == name_or_id || VoterId(voter.id).to_string() == name_or_id;
    let ids: Vec<u64> = voters.iter().filter(matches).map(|voter| voter.id).collect();
    match ids[..] {
        [id] => Ok(id),
        [] => Err(Error::NoVoter { name: name_or_id.to_owned(), voters: names(voters) }),
        _ => Err(Error::SeveralVoters { name: name_or_id.to_owned(), count: ids.len() }),
    }
}

fn names(voters: &[Voter]) -> String {
    voters.iter().map(|voter| voter.name.as_str()).collect::<Vec<_>>().join(", ")
}

/// Prints a line for each voter: id, name, address, and `leader` if it is the leader.
fn print(status: &StatusReply) -> Result<(), Error> {
    let mut voters: Vec<&Voter> = status.voters.iter().collect();
    voters.sort_by(|a, b| (&a.name, a.id).cmp(&(&b.name, b.id)));
    for voter in voters {
        let leader = if status.leader.as_ref().is_some_and(|leader| leader.id == voter.id) { " leader" } else { "" };
        crate::print(&format!("{} {} {}{leader}", VoterId(voter.id), voter.name, voter.address))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_voter_is_found_by_its_name_or_its_id() {
        let voter = |id, name: &str| Voter { id, name: name.to_owned(), address: "a:1".to_owned() };
        let voters = [voter(1, "r-1"), voter(2, "r-2"), voter(3, "r-2")];
        assert_eq!(find(&voters, "r-1").unwrap(), 1);
        assert_eq!(find(&voters, "0000000000000003").unwrap(), 3);
        assert_eq!(find(&voters, "r-2").unwrap_err().to_string(), "r-2 is not one voter but 2: give the id");
        let error = find(&voters, "3").unwrap_err().to_string();
        assert_eq!(error, "there is no voter 3; there are: r-1, r-2, r-2");
    }
}
