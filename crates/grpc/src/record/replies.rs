//! Responses of members, stores and scrapers.

use cluster::codec::Encoder;
use cluster::{DecodeError, Replica};
use model::{Exemplar, ExemplarSeries, Labels, Metadata, MetricType};
use replication::alone::Voucher;
use replication::quorum::ReplicaFlags;
use replication::replica::{ListReply, NotNow, PushReply, ReadReply, SealReply, SnapshotHead};
use replication::{BatchKey, GroupEntry, PositionContent};
use role_api::{ChangesReply, ChangesRequest, IndexEntry, ManifestReply, SnapshotReply};
use storage::{ForeignBlocks, ForeignCause, HeadChanges, ImportedBlock, SelectError, WalMark};

use super::{RecordSource, WireRecord, impossible};

/// The response to a push.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PushResponse {
    /// The reply of the member.
    Replied(PushReply),
    /// The receiver does not know the named entry. Nothing was done.
    SendEntry,
    /// The receiver has not found the series of a compact batch. Nothing was done.
    SendFullIds,
}

/// The reply of a replica that also responds on behalf of other replicas, with their replies.
pub(crate) type ReadReplies = (ReadReply, Vec<(Replica, ReadReply)>);

/// Declares the layout of an enum: a byte for the variant, then its fields.
macro_rules! variants {
    ($type:ty, $field:literal, { $($code:literal => $($variant:ident)::+ $({ $($part:ident),* })? $(( $($item:ident),* ))?),* $(,)? }) => {
        impl WireRecord for $type {
            const BYTES_MIN: usize = 1;

            fn put(&self, out: &mut Encoder) {
                match self {
                    $($($variant)::+ $({ $($part),* })? $(( $($item),* ))? => {
                        out.u8($code);
                        $($($part.put(out);)*)?
                        $($($item.put(out);)*)?
                    })*
                }
            }

            fn get(from: &mut RecordSource<'_>) -> Result<$type, DecodeError> {
                Ok(match from.decoder.u8()? {
                    $($code => $($variant)::+ $({ $($part: WireRecord::get(from)?),* })? $(( $({ let $item = WireRecord::get(from)?; $item }),* ))?,)*
                    found => return Err(impossible($field, found)),
                })
            }
        }
    };
}

variants!(PushResponse, "a response to a push", {
    0 => PushResponse::Replied(reply),
    1 => PushResponse::SendEntry,
    // Only to a compact batch, which needs the feature `compact-formats`.
    2 => PushResponse::SendFullIds,
});

variants!(PushReply, "a reply to a push", {
    0 => PushReply::Ok(generation),
    1 => PushReply::Stale(entry),
    2 => PushReply::NotNow(why),
    3 => PushReply::Sealed(before),
    4 => PushReply::Need(ids),
    5 => PushReply::Full { limit_bytes },
    6 => PushReply::Rejected(why),
    // Only if the feature `series-limits` is enabled.
    7 => PushReply::Limited { ids, why },
});

variants!(NotNow, "a reason", {
    0 => NotNow::NoMember,
    1 => NotNow::Unfilled,
    2 => NotNow::Unavailable,
    // Only if the feature `partition-moves` is enabled.
    3 => NotNow::Moved,
    4 => NotNow::SubstituteFull,
});

variants!(SealReply, "a reply to a seal", {
    0 => SealReply::Sealed { flags, position },
    1 => SealReply::Stale(entry),
    2 => SealReply::Early,
});

variants!(ReadReply, "a reply to a read", {
    0 => ReadReply::Held { flags, dropped, watermark },
    1 => ReadReply::Stale(entry),
});

variants!(ListReply, "a reply to a list", { 0 => ListReply::Listed { to, items }, 1 => ListReply::Truncated });

variants!(PositionContent, "a listed position", { 0 => PositionContent::Batch { key, bounds }, 1 => PositionContent::Merged { of, position } });

variants!(Result<SnapshotHead, GroupEntry>, "a reply to a member that copies", { 0 => Ok(head), 1 => Err(newer) });

variants!(SelectError, "an error of a select", {
    0 => SelectError::TooManySeries { limit },
    1 => SelectError::Unreadable { what, reason },
    2 => SelectError::Unavailable(what),
    3 => SelectError::Limit(text),
});

variants!(ForeignCause, "a kind of foreign blocks", {
    0 => ForeignCause::ExternalLabels,
    1 => ForeignCause::Tenant,
    2 => ForeignCause::Folder,
    3 => ForeignCause::Downsampled,
});

variants!(MetricType, "a metric type", {
    0 => MetricType::Unknown,
    1 => MetricType::Counter,
    2 => MetricType::Gauge,
    3 => MetricType::Histogram,
    4 => MetricType::GaugeHistogram,
    5 => MetricType::Summary,
    6 => MetricType::Info,
    7 => MetricType::StateSet,
});

/// Declares the layout of a struct: its fields in order.
macro_rules! parts {
    ($type:ident, $bytes_min:expr, $($part:ident),+ $(; $in_fields:ident)?) => {
        impl WireRecord for $type {
            const BYTES_MIN: usize = $bytes_min;

            fn put(&self, out: &mut Encoder) {
                $(self.$part.put(out);)+
            }

            fn get(from: &mut RecordSource<'_>) -> Result<$type, DecodeError> {
                Ok($type { $($part: WireRecord::get(from)?),+ $(, $in_fields: None)? })
            }
        }
    };
}

parts!(ReplicaFlags, 9, generation, filled);
parts!(SnapshotHead, 52, of, flags, position, covers, sealed_before, dropped, watermark);
parts!(SnapshotReply, 5, reply, tenants);
parts!(WalMark, 24, replica, run, position);
parts!(HeadChanges, 33, mark, held_from, appended_from);
parts!(ChangesRequest, 25, tenant, range, since; cut);
parts!(ChangesReply, 38, reply, vouched, head);
parts!(BatchKey, 16, writer, seq);
parts!(Metadata, 9, metric_type, help, unit);
parts!(ExemplarSeries, 8, labels, exemplars);
parts!(ManifestReply, 13, start, blocks, hole);
parts!(IndexEntry, 34, block, origin, range, unreadable);
parts!(ImportedBlock, 28, block, imported, spared_by);
parts!(ForeignBlocks, 35, cause, range, block, path);

impl WireRecord for Exemplar {
    const BYTES_MIN: usize = 13;

    fn put(&self, out: &mut Encoder) {
        self.labels.put(out);
        out.u64(self.value.to_bits());
        self.timestamp.put(out);
    }

    fn get(from: &mut RecordSource<'_>) -> Result<Exemplar, DecodeError> {
        let labels: Labels = WireRecord::get(from)?;
        let bits = from.decoder.u64()?;
        Ok(Exemplar { labels, value: f64::from_bits(bits), timestamp: WireRecord::get(from)? })
    }
}

/// Maximum number of exemplars per item. Further ones follow in items with the same labels.
const EXEMPLARS_PER_ITEM: usize = 512;

/// Splits series with many exemplars into items that fit into a message.
pub(crate) fn split_large(all: Vec<ExemplarSeries>) -> Vec<ExemplarSeries> {
    if all.iter().all(|series| series.exemplars.len() <= EXEMPLARS_PER_ITEM) {
        return all;
    }
    let pieces = all.into_iter().filter(|series| !series.exemplars.is_empty()).flat_map(|series| {
        let ExemplarSeries { labels, exemplars } = series;
        let pieces: Vec<_> = exemplars.chunks(EXEMPLARS_PER_ITEM).map(<[Exemplar]>::to_vec).collect();
        pieces.into_iter().map(move |exemplars| ExemplarSeries { labels: labels.clone(), exemplars })
    });
    pieces.collect()
}

/// The inverse of [`split_large`].
pub(crate) fn merge_neighbours(pieces: Vec<ExemplarSeries>) -> Vec<ExemplarSeries> {
    let mut all: Vec<ExemplarSeries> = Vec::with_capacity(pieces.len());
    for piece in pieces {
        match all.last_mut().filter(|last| last.labels == piece.labels) {
            Some(last) => last.exemplars.extend(piece.exemplars),
            None => all.push(piece),
        }
    }
    all
}

/// The page travels in `ReplyFields`.
impl WireRecord for Voucher {
    const BYTES_MIN: usize = 2;

    fn put(&self, out: &mut Encoder) {
        self.reply.put(out);
        self.holds.put(out);
    }

    fn get(from: &mut RecordSource<'_>) -> Result<Voucher, DecodeError> {
        Ok(Voucher { reply: WireRecord::get(from)?, holds: WireRecord::get(from)?, page: None })
    }
}
