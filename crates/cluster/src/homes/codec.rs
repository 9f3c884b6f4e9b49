//! Encodes homes and their steps. A group takes one byte in a list, and one bit in a set.

use std::collections::BTreeMap;

use model::TimestampMs;

use super::{Home, HomeStep, Homes};
use crate::codec::{DecodeError, Decoder, Encoder};
use crate::map_codec::get_named_tenant;
use crate::{ClusterMap, GroupId, MapVersion};

const _: () = assert!(ClusterMap::GROUPS_MAX <= 256);

impl Homes {
    pub(crate) fn encode(&self, e: &mut Encoder) {
        e.u64(self.version.0);
        e.u64(self.widened.0);
        put_time(e, self.listed_before);
        e.count(self.by_tenant.len());
        for (tenant, home) in &self.by_tenant {
            e.text(tenant.as_str());
            put_groups(e, &home.groups);
            e.bool(home.next.is_some());
            if let Some(next) = &home.next {
                put_groups(e, next);
            }
            put_time(e, home.since);
            for half in 0..2 {
                e.u128(
                    home.former
                        .iter()
                        .filter(|group| group.0 / 128 == half)
                        .map(|group| 1_u128 << (group.0 % 128))
                        .sum(),
                );
            }
        }
    }

    pub(crate) fn decode(d: &mut Decoder<'_>) -> Result<Homes, DecodeError> {
        let version = MapVersion(d.u64()?);
        let widened = MapVersion(d.u64()?);
        let listed_before = get_time(d)?;
        let mut by_tenant = BTreeMap::new();
        for _ in 0..d.count(41)? {
            let tenant = get_named_tenant(d)?;
            if by_tenant.last_key_value().is_some_and(|(last, _)| *last >= tenant) {
                return Err(DecodeError::Rule { rule: "homes are in ascending order" });
            }
            let groups = get_groups(d)?;
            let next = d.bool("next home")?.then(|| get_groups(d)).transpose()?;
            let since = get_time(d)?;
            let halves = [d.u128()?, d.u128()?];
            let former =
                (0..256_u32).filter(|n| (halves[*n as usize / 128] >> (n % 128)) & 1 == 1).map(GroupId).collect();
            by_tenant.insert(tenant, Home { groups, next, since, former });
        }
        Ok(Homes { by_tenant, version, widened, listed_before })
    }
}

impl HomeStep {
    pub(crate) fn encode(&self, e: &mut Encoder) {
        match self {
            HomeStep::Announce(changes) => {
                e.u8(0);
                e.count(changes.len());
                for (tenant, groups) in changes {
                    e.text(tenant.as_str());
                    put_groups(e, groups);
                }
            }
            HomeStep::Begin(since) => {
                e.u8(1);
                e.i64(since.0);
            }
            HomeStep::Settle => e.u8(2),
            HomeStep::Forget { group, tenants, closed_before } => {
                e.u8(3);
                e.u32(group.0);
                e.count(tenants.len());
                tenants.iter().for_each(|tenant| e.text(tenant.as_str()));
                e.i64(closed_before.0);
            }
        }
    }

    pub(crate) fn decode(d: &mut Decoder<'_>) -> Result<HomeStep, DecodeError> {
        Ok(match d.u8()? {
            0 => {
                let changes = (0..d.count(7)?).map(|_| Ok((get_named_tenant(d)?, get_groups(d)?)));
                HomeStep::Announce(changes.collect::<Result<_, DecodeError>>()?)
            }
            1 => HomeStep::Begin(TimestampMs(d.i64()?)),
            2 => HomeStep::Settle,
            3 => HomeStep::Forget {
                group: GroupId(d.u32()?),
                tenants: (0..d.count(3)?).map(|_| get_named_tenant(d)).collect::<Result<_, _>>()?,
                closed_before: TimestampMs(d.i64()?),
            },
            found => return Err(DecodeError::Unknown { field: "step of homes", found: u64::from(found) }),
        })
    }
}

fn put_groups(e: &mut Encoder, groups: &[GroupId]) {
    e.count(groups.len());
    groups.iter().for_each(|group| e.u8(u8::try_from(group.0).expect("groups are at most 256")));
}

fn get_groups(d: &mut Decoder<'_>) -> Result<Vec<GroupId>, DecodeError> {
    (0..d.count(1)?).map(|_| Ok(GroupId(d.u8()?.into()))).collect()
}

fn put_time(e: &mut Encoder, time: Option<TimestampMs>) {
    e.bool(time.is_some());
    if let Some(time) = time {
        e.i64(time.0);
    }
}

fn get_time(d: &mut Decoder<'_>) -> Result<Option<TimestampMs>, DecodeError> {
    d.bool("time")?.then(|| d.i64().map(TimestampMs)).transpose()
}
