//! Finds twins: a series that only the source has, and one of the same time that only the server has, where one has all
//! labels of the other.

use std::collections::{BTreeSet, HashMap};

use model::{DurationMs, Labels, TimeRange};
use storage::Chunk;

use super::compare::compare;
use super::{Error, IntakeBatch, span};

/// Maximum number of sets of label names that are tried for a metric. Most metrics have one.
const SHAPES_MAX: usize = 64;

pub(super) struct Twin {
    pub(super) offered: Labels,
    pub(super) stored: Labels,
}

impl Twin {
    /// The flags that give the offered series the labels of the stored one.
    pub(super) fn flags(&self) -> String {
        let added = self.stored.iter().filter(|label| self.offered.get(label.name).is_none());
        let removed = self.offered.iter().filter(|label| self.stored.get(label.name).is_none());
        let added = added.map(|label| format!("--label={}={:?}", label.name, label.value));
        Vec::from_iter(added.chain(removed.map(|label| format!("--label={}=", label.name)))).join(" ")
    }
}

/// Returns at most `count_max`. The user has added the labels `chosen` to keep origins apart, so a stored series without
/// them is a twin only if it has the same samples.
pub(super) fn find(
    offered: &IntakeBatch,
    stored: &IntakeBatch,
    chosen: &Labels,
    count_max: usize,
) -> Result<Vec<Twin>, Error> {
    let mut twins = Vec::new();
    let mut check = |twin: Twin| {
        if twins.len() == count_max {
            return Ok(());
        }
        let own = offered.chunks(&twin.offered)?;
        let other = stored.chunks(&twin.stored)?;
        let is_twin = if chosen.iter().any(|label| twin.stored.get(label.name).is_none()) {
            let counts = compare(own, &[], &other, offered.range)?.counts;
            counts.held > 0 && counts.other_value == 0
        } else {
            time_of(&own).zip(time_of(&other)).is_some_and(|(own, other)| own.overlaps(&other))
        };
        if is_twin {
            twins.push(twin);
        }
        Ok(())
    };
    if !stored.blocks.is_empty() {
        pairs(offered, stored, &mut |offered, stored| check(Twin { offered, stored }))?;
        pairs(stored, offered, &mut |stored, offered| check(Twin { offered, stored }))?;
    }
    Ok(twins)
}

/// Calls `each` with a series that only `fewer` has, and one with further labels that only `more` has.
fn pairs(
    fewer: &IntakeBatch,
    more: &IntakeBatch,
    each: &mut dyn FnMut(Labels, Labels) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut shapes: HashMap<String, BTreeSet<Vec<String>>> = HashMap::new();
    fewer.each_series(&mut |labels| {
        if !more.has(&labels) {
            let of_metric = shapes.entry(labels.metric_name().unwrap_or_default().to_owned()).or_default();
            if of_metric.len() < SHAPES_MAX {
                of_metric.insert(labels.iter().map(|label| label.name.to_owned()).collect());
            }
        }
        Ok(())
    })?;
    more.each_series(&mut |labels| {
        let of_metric = shapes.get(labels.metric_name().unwrap_or_default()).filter(|_| !fewer.has(&labels));
        for names in of_metric.into_iter().flatten().filter(|names| names.len() < labels.len()) {
            let shorter = labels.only(names);
            if shorter.len() == names.len() && fewer.has(&shorter) && !more.has(&shorter) {
                each(shorter, labels.clone())?;
            }
        }
        Ok(())
    })
}

fn time_of(chunks: &[Chunk]) -> Option<TimeRange> {
    span(chunks.iter().map(|chunk| TimeRange::new(chunk.mint, chunk.maxt + DurationMs(1))))
}
