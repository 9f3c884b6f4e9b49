//! Encodes HA pairs for the map, and their changes for the Raft log.

use model::{TenantId, TimeRange, TimestampMs};

use super::{HaPair, HaPairs, PairChange, PairKey, PairName, PairStep, PastOwner};
use crate::codec::{DecodeError, Decoder, Encoder};
use crate::{COMMAND_BYTES_MAX, MapVersion};

const _: () = assert!(HaPairs::CHANGES_MAX * (TenantId::BYTES_MAX + 2 * PairName::BYTES_MAX + 32) < COMMAND_BYTES_MAX);

impl HaPairs {
    pub(crate) fn encode(&self, e: &mut Encoder) {
        e.count(self.pairs.len());
        for (key, pair) in &self.pairs {
            put_key(e, key);
            e.text(pair.owner.as_str());
            e.i64(pair.since.0);
            e.i64(pair.added.0);
            e.bool(pair.paused.is_some());
            if let Some(version) = &pair.paused {
                e.u64(version.0);
            }
            e.bool(pair.in_sync.is_some());
            pair.in_sync.iter().for_each(|name_hash| e.u64(*name_hash));
            e.count(pair.past.len());
            for past in &pair.past {
                e.u64(past.name_hash);
                e.i64(past.range.mint.0);
                e.i64(past.range.maxt.0);
            }
        }
    }

    pub(crate) fn decode(d: &mut Decoder<'_>) -> Result<HaPairs, DecodeError> {
        let mut pairs = HaPairs::default();
        for _ in 0..d.count(30)? {
            let key = get_key(d)?;
            if pairs.pairs.last_key_value().is_some_and(|(last, _)| *last >= key) {
                return Err(DecodeError::Rule { rule: "pairs are in ascending order" });
            }
            let owner = get_name(d)?;
            let since = get_time(d)?;
            let added = get_time(d)?;
            let paused = if d.bool("paused")? { Some(MapVersion(d.u64()?)) } else { None };
            let in_sync = if d.bool("in sync")? { Some(d.u64()?) } else { None };
            let past = (0..d.count(24)?).map(|_| {
                Ok(PastOwner { name_hash: d.u64()?, range: TimeRange { mint: get_time(d)?, maxt: get_time(d)? } })
            });
            let past = past.collect::<Result<_, DecodeError>>()?;
            pairs.insert(key, HaPair { owner, since, added, paused, past, in_sync });
        }
        Ok(pairs)
    }
}

pub(crate) fn put_changes(e: &mut Encoder, changes: &[PairChange]) {
    e.count(changes.len());
    for PairChange { key, step } in changes {
        put_key(e, key);
        match step {
            PairStep::Add { owner, at } => {
                e.u8(0);
                e.text(owner.as_str());
                e.i64(at.0);
            }
            PairStep::Pause => e.u8(1),
            PairStep::Resume { paused } => {
                e.u8(2);
                e.u64(paused.0);
            }
            PairStep::Replace { paused, until, owner, since } => {
                e.u8(3);
                e.u64(paused.0);
                e.i64(until.0);
                e.text(owner.as_str());
                e.i64(since.0);
            }
            PairStep::Forget => e.u8(4),
            PairStep::InSync { standby } => {
                e.u8(5);
                e.text(standby.as_str());
            }
            PairStep::OutOfSync => e.u8(6),
        }
    }
}

pub(crate) fn get_changes(d: &mut Decoder<'_>) -> Result<Vec<PairChange>, DecodeError> {
    let count = d.count(7)?;
    if count > HaPairs::CHANGES_MAX {
        return Err(DecodeError::Value { field: "number of changes of pairs", found: count as u64 });
    }
    (0..count).map(|_| Ok(PairChange { key: get_key(d)?, step: get_step(d)? })).collect()
}

fn get_step(d: &mut Decoder<'_>) -> Result<PairStep, DecodeError> {
    Ok(match d.u8()? {
        0 => PairStep::Add { owner: get_name(d)?, at: get_time(d)? },
        1 => PairStep::Pause,
        2 => PairStep::Resume { paused: MapVersion(d.u64()?) },
        3 => PairStep::Replace {
            paused: MapVersion(d.u64()?),
            until: get_time(d)?,
            owner: get_name(d)?,
            since: get_time(d)?,
        },
        4 => PairStep::Forget,
        5 => PairStep::InSync { standby: get_name(d)? },
        6 => PairStep::OutOfSync,
        found => return Err(DecodeError::Value { field: "change of a pair", found: u64::from(found) }),
    })
}

fn put_key(e: &mut Encoder, key: &PairKey) {
    e.text(key.tenant.as_str());
    e.text(key.cluster.as_str());
}

fn get_key(d: &mut Decoder<'_>) -> Result<PairKey, DecodeError> {
    let tenant = TenantId::new(d.text("tenant")?).ok_or(DecodeError::Text { field: "tenant" })?;
    Ok(PairKey { tenant, cluster: get_name(d)? })
}

fn get_name(d: &mut Decoder<'_>) -> Result<PairName, DecodeError> {
    PairName::new(d.text("name in a pair")?).ok_or(DecodeError::Text { field: "name in a pair" })
}

fn get_time(d: &mut Decoder<'_>) -> Result<TimestampMs, DecodeError> {
    Ok(TimestampMs(d.i64()?))
}
