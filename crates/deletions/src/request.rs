//! Turns a request to delete series into an entry of the cluster map.

use std::time::Duration;

use cluster::{ClusterMap, Deletion};
use model::{Matcher, TenantId, TimeRange, TimestampMs};
use storage::{ImportedBlocks, Missing};
use tenants::Tenants;

/// How long a request waits for the list of imported blocks.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum estimate for the patterns of a new deletion. Any thread may have to compile them, which takes 10 ms.
const PATTERN_BYTES_MAX: usize = 2 << 20;

/// A request to delete the samples of some series in a range.
pub struct DeletionRequest {
    pub tenant: TenantId,
    pub matchers: Vec<Matcher>,
    pub range: TimeRange,
}

#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    #[error(transparent)]
    SelectorTooLong(#[from] SelectorTooLong),
    #[error(transparent)]
    ShareExceeded(#[from] ShareExceeded),
    #[error("the regular expressions of a deletion may take {} MiB: repeat less", PATTERN_BYTES_MAX >> 20)]
    PatternsTooLarge,
    #[error("{0}: wait for the compaction of earlier deletions")]
    Memory(#[from] limits::Exceeded),
}

impl DeletionRequest {
    /// The memory that the deletion takes on each node that has it.
    pub(crate) fn memory(&self) -> Result<usize, RequestError> {
        // The same selector was parsed for the request, so only a limit can reject it.
        let stored = promql::parse_stored_selector(&short_selector(&self.matchers)?);
        let bytes = stored.ok().map(|matchers| crate::memory_of(&matchers));
        bytes.filter(|bytes| *bytes <= PATTERN_BYTES_MAX).ok_or(RequestError::PatternsTooLarge)
    }

    /// Returns the entry for the cluster map, or `None` if the range lies in the future.
    pub async fn prepare(
        self,
        map: &ClusterMap,
        tenants: &Tenants,
        blocks: &dyn ImportedBlocks,
        now: TimestampMs,
    ) -> Result<Option<Deletion>, RequestError> {
        let Some(mut deletion) = new_deletion(self.tenant, &self.matchers, self.range, now)? else { return Ok(None) };
        if tenants.are_enabled() {
            check_share(map.deletions(), &deletion)?;
        }
        cover_imports(&mut deletion, blocks).await;
        Ok(Some(deletion))
    }
}

/// The selector of a deletion does not fit into the cluster map.
#[derive(Debug, thiserror::Error)]
#[error("the selector has {bytes} bytes, at most {} are possible", Deletion::SELECTOR_BYTES_MAX)]
pub struct SelectorTooLong {
    bytes: usize,
}

/// A tenant has used up its share of the deletions that can be in force.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("a tenant may have {max} {what} that wait for compaction: try again later")]
pub struct ShareExceeded {
    what: &'static str,
    max: usize,
}

/// Checks that `new` leaves capacity for the deletions of other tenants.
fn check_share<'a>(in_force: impl Iterator<Item = &'a Deletion>, new: &'a Deletion) -> Result<(), ShareExceeded> {
    let (own, others): (Vec<_>, Vec<_>) = in_force.chain([new]).partition(|deletion| deletion.tenant == new.tenant);
    let check = |what, all_max: usize, size: fn(&Deletion) -> usize| {
        let sum = |deletions: &[&Deletion]| deletions.iter().copied().map(size).sum();
        let max = limits::share(all_max.saturating_sub(sum(&others)), limits::SHARE_FACTOR);
        if sum(&own) > max { Err(ShareExceeded { what, max }) } else { Ok(()) }
    };
    check("deletions", Deletion::DATED_MAX, |_| 1)?;
    check("bytes of selectors of deletions", Deletion::DATED_BYTES_MAX, |deletion| deletion.selector.len())
}

/// Creates the deletion. Its range ends now at the latest, because later samples are not deleted. `None` if the range
/// is then empty.
fn new_deletion(
    tenant: TenantId,
    matchers: &[Matcher],
    range: TimeRange,
    now: TimestampMs,
) -> Result<Option<Deletion>, SelectorTooLong> {
    let selector = short_selector(matchers)?;
    let range = TimeRange::new(range.mint, range.maxt.min(TimestampMs(now.0 + 1)));
    let deletion = Deletion { id: rand::random(), tenant, selector, range, requested: Some(now) };
    Ok((range.mint < range.maxt).then_some(deletion))
}

fn short_selector(matchers: &[Matcher]) -> Result<String, SelectorTooLong> {
    let selector = crate::selector(matchers);
    if selector.len() > Deletion::SELECTOR_BYTES_MAX {
        return Err(SelectorTooLong { bytes: selector.len() });
    }
    Ok(selector)
}

/// Makes a deletion apply to all blocks that are known now, also if they were imported by a clock that was ahead.
async fn cover_imports(deletion: &mut Deletion, blocks: &dyn ImportedBlocks) {
    let listing = blocks.list(&deletion.tenant, deletion.range, &Missing::new());
    let listed = tokio::time::timeout(LIST_TIMEOUT, listing).await.unwrap_or_default();
    let cover = |requested| listed.iter().map(|block| block.imported).fold(requested, TimestampMs::max);
    deletion.requested = deletion.requested.map(cover);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_gets_three_quarters_of_the_deletions() {
        let deletion = |tenant, bytes| {
            let tenant = TenantId::new(tenant).unwrap();
            let range = TimeRange::new(TimestampMs(0), TimestampMs(1));
            Deletion { id: 0, tenant, selector: "m".repeat(bytes), range, requested: Some(TimestampMs(1)) }
        };
        for (count, bytes, max) in [(3072, 1, 3072), (96, 4096, 384 << 10)] {
            let in_force = vec![deletion("a", bytes); count];
            assert_eq!(check_share(in_force[1..].iter(), &deletion("a", bytes)), Ok(()));
            assert_eq!(check_share(in_force.iter(), &deletion("a", 1)).map_err(|e| e.max), Err(max));
            assert_eq!(check_share(in_force.iter(), &deletion("b", bytes)), Ok(()));
        }
    }

    #[test]
    fn a_deletion_ends_now() {
        let range = |mint, maxt| TimeRange::new(TimestampMs(mint), TimestampMs(maxt));
        let matchers = [Matcher::equal("a", "b")];
        let made = |range, matchers: &[Matcher]| new_deletion(TenantId::anonymous(), matchers, range, TimestampMs(100));
        let deletion = made(range(5, i64::MAX), &matchers).unwrap().unwrap();
        assert_eq!((deletion.selector.as_str(), deletion.range), ("{a=\"b\"}", range(5, 101)));
        assert_eq!(made(range(101, 200), &matchers).unwrap(), None);
        let long = [Matcher::equal("a", &"b".repeat(5000))];
        assert!(made(range(5, 6), &long).unwrap_err().to_string().contains("5006 bytes"));
    }
}
