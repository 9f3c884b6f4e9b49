//! Reads that one replica serves on behalf of a quorum.

use replication::GroupEntry;
use replication::alone::{QuorumRead, Voucher};
use replication::puller::Puller;
use replication::replica::RequestToken;

use crate::check::Checked;
use crate::message::{Endpoint, Message, PendingCall};
use crate::scheduler::Simulation;
use crate::serve::ALL_TIME;

/// Maximum number of a node's reads that wait for vouchers at once. If there are more, the oldest gets its response
/// with the vouchers so far.
const QUORUM_READS_MAX: usize = 3;

/// A read that waits for vouchers, or for the batches that a voucher lists.
#[derive(Debug)]
pub(crate) struct OpenQuorumRead {
    id: u64,
    reader: Endpoint,
    query: u64,
    entry: GroupEntry,
    core: QuorumRead,
    /// A voucher that lists something which this replica does not hold yet.
    voucher: Option<(cluster::Replica, Voucher)>,
}

impl Simulation {
    pub(crate) fn start_quorum_read(
        &mut self,
        index: usize,
        reader: Endpoint,
        query: u64,
        entry: GroupEntry,
    ) -> Checked {
        let id = self.new_id();
        let Some(process) = &mut self.nodes[index].process else { return Ok(()) };
        let mut peers = Puller::peers(&process.replica);
        if !peers.is_empty() {
            let turn = self.random.index(peers.len());
            peers.rotate_left(turn);
        }
        let core = QuorumRead::new(&process.replica, &entry, peers, self.setup.rules);
        process.quorum_reads.push(OpenQuorumRead { id, reader, query, entry, core, voucher: None });
        if process.quorum_reads.len() > QUORUM_READS_MAX {
            let oldest = process.quorum_reads.remove(0);
            self.serve_quorum_read(index, oldest)?;
        }
        self.continue_quorum_read(index, id)
    }

    pub(crate) fn on_voucher(&mut self, index: usize, read: u64, from: cluster::Replica, voucher: Voucher) -> Checked {
        let Some(process) = &mut self.nodes[index].process else { return Ok(()) };
        let Some(open) = process.quorum_reads.iter_mut().find(|open| open.id == read) else { return Ok(()) };
        open.voucher = Some((from, voucher));
        self.continue_quorum_read(index, read)
    }

    /// The WAL has grown, so listed batches may have arrived.
    pub(crate) fn continue_quorum_reads(&mut self, index: usize) -> Checked {
        let Some(process) = &self.nodes[index].process else { return Ok(()) };
        let waiting = process.quorum_reads.iter().filter(|open| open.voucher.is_some()).map(|open| open.id);
        for id in waiting.collect::<Vec<_>>() {
            self.continue_quorum_read(index, id)?;
        }
        Ok(())
    }

    fn continue_quorum_read(&mut self, index: usize, id: u64) -> Checked {
        let here = Endpoint::Process(index, self.nodes[index].epoch);
        let Some(process) = &mut self.nodes[index].process else { return Ok(()) };
        let Some(at) = process.quorum_reads.iter().position(|open| open.id == id) else { return Ok(()) };
        let open = &mut process.quorum_reads[at];
        if let Some((from, voucher)) = &open.voucher {
            if !open.core.on_voucher(&mut process.replica, from, voucher) {
                return Ok(());
            }
            open.voucher = None;
        }
        if let Some(peer) = open.core.unfinished_peer().cloned().or_else(|| open.core.next_peer()) {
            let after = open.core.begin_request(&mut process.replica, &peer);
            let message = Message::Vouch { read: id, entry: open.entry.clone(), after };
            self.send(here, Endpoint::Replica(peer), message);
            return Ok(());
        }
        let open = process.quorum_reads.remove(at);
        self.serve_quorum_read(index, open)
    }

    fn serve_quorum_read(&mut self, index: usize, open: OpenQuorumRead) -> Checked {
        let Some(process) = &mut self.nodes[index].process else { return Ok(()) };
        let token = RequestToken(self.calls.len() as u64);
        let (until, vouched) = open.core.finish();
        let effects = process.replica.read(token, &open.entry, ALL_TIME.0, ALL_TIME.1, until);
        self.calls.push((open.reader, PendingCall::Read { query: open.query, vouched }));
        self.carry_out(index, effects, None)
    }
}
