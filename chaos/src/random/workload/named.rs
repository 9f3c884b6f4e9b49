//! The clients of named tenants. They write and read series that the default tenant has, too, and that it deletes in
//! parts.

use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Result;
use harness::{Random, now_ms};
use rig::write::{self, Series};

use super::{EVERYTHING_MS, Fronts, RETRY_PAUSE, Shared, TIMEOUT, encode, old_times, read_with};
use crate::random::check::tenants::LIMITED;
use crate::random::history::{End, Read, Recorder, RejectedWrite, Stream, Write};
use crate::random::refresh::{PANELS, refresh_with};
use crate::random::tenants::{SERIES_MAX, Tenant, WITH_LEDGER};

const STREAMS: [Stream; 2] = [Stream::Old, Stream::Doomed];
const STEP: Duration = Duration::from_secs(2);
const READ_PAUSE: Duration = Duration::from_secs(1);
/// The limited tenant sends too many series after each so many writes.
const WRITES_PER_FLOOD: u64 = 4;

impl Shared {
    pub(super) fn write_as(&self, mut random: Random, tenant: Tenant) {
        let began_ms = self.recorder.lock().began_ms;
        self.write_ledger(&mut random, tenant, Stream::Old, old_times(began_ms));
        let mut writes = 0;
        while self.pause(STEP) {
            // The default tenant has samples at some of these times.
            self.write_ledger(&mut random, tenant, Stream::Doomed, vec![now_ms() / 1000 * 1000 - 750]);
            if tenant.name == LIMITED && writes % WRITES_PER_FLOOD == 0 {
                self.post_as(&mut random, tenant, &flood());
            }
            writes += 1;
        }
    }

    pub(super) fn read_as_tenants(&self, mut random: Random) {
        while self.pause(READ_PAUSE) {
            let tenant = random.pick(&WITH_LEDGER);
            let stream = random.pick(&STREAMS);
            let querier = &self.fronts.queriers[random.index(self.fronts.queriers.len())];
            let read = read_as(tenant, querier, stream, TIMEOUT);
            self.recorder.lock().tenant(tenant.name).reads.extend(read);
        }
    }

    pub(super) fn refresh_as_tenants(&self, mut random: Random) {
        let panels = Vec::from_iter(PANELS.into_iter().filter(|(stream, _)| STREAMS.contains(stream)));
        while self.pause(READ_PAUSE / 2) {
            let tenant = random.pick(&WITH_LEDGER);
            let (querier, address) = &self.fronts.queriers[random.index(self.fronts.queriers.len())];
            let refreshed = refresh_with(&|| tenant.client(address, TIMEOUT), querier, random.pick(&panels));
            self.recorder.lock().tenant(tenant.name).refreshes.extend(refreshed);
        }
    }

    /// Repeats a request until it gets 2xx or 4xx, and returns that status. It records a 4xx.
    pub(super) fn post_as(&self, random: &mut Random, tenant: Tenant, body: &[u8]) -> Option<u16> {
        while !self.is_aborted.load(Ordering::SeqCst) {
            let address = &self.fronts.writers[random.index(self.fronts.writers.len())];
            match tenant.client(address, TIMEOUT).request("POST", "/api/v1/push", &write::HEADERS, body) {
                Ok(response) if response.status / 100 == 2 => return Some(response.status),
                Ok(response) if response.status / 100 == 4 && response.status != 429 => {
                    let tenant = tenant.name.to_owned();
                    let status = response.status;
                    let message = response.excerpt();
                    self.recorder.lock().refusals.push(RejectedWrite { tenant, status, message });
                    return Some(status);
                }
                _ => std::thread::sleep(RETRY_PAUSE),
            }
        }
        None
    }

    fn write_ledger(&self, random: &mut Random, tenant: Tenant, stream: Stream, times_ms: Vec<i64>) {
        let write = Write { stream, times_ms, sent_ms: now_ms(), acknowledged_ms: None };
        let body = encode(stream.metric(), write.samples().map(|id| (id, id.value() + tenant.offset)));
        self.recorder.lock().tenant(tenant.name).writes.push(write);
        let is_acknowledged = self.post_as(random, tenant, &body).is_some_and(|status| status / 100 == 2);
        if let Some(write) = self.recorder.lock().tenant(tenant.name).writes.last_mut() {
            write.acknowledged_ms = is_acknowledged.then(now_ms);
        }
    }
}

/// Records the last reads of each tenant from each querier.
pub(in crate::random) fn read_all(fronts: &Fronts, timeout: Duration, recorder: &Recorder, calm_ms: i64) -> Result<()> {
    for tenant in WITH_LEDGER {
        let requested = fronts.queriers.iter().flat_map(|querier| STREAMS.map(|stream| (querier, stream)));
        let reads = requested.map(|(querier, stream)| read_as(tenant, querier, stream, timeout));
        let reads = reads.collect::<Result<Vec<_>>>()?;
        let mut history = recorder.lock();
        let history = history.tenant(tenant.name);
        history.reads.extend(reads.iter().cloned());
        history.end = Some(End { calm_ms, reads, ..End::default() });
    }
    Ok(())
}

fn read_as(tenant: Tenant, querier: &(String, String), stream: Stream, timeout: Duration) -> Result<Read> {
    let mut read = read_with(tenant.client(&querier.1, timeout), &querier.0, stream, EVERYTHING_MS)?;
    read.samples.iter_mut().for_each(|(_, value)| *value -= tenant.offset);
    Ok(read)
}

fn flood() -> Vec<u8> {
    let series = |n: usize| Series::new("chaos_flood", &[("n", &n.to_string())]).with_sample(now_ms(), 1.0);
    write::body(&Vec::from_iter((0..3 * SERIES_MAX).map(series)))
}
