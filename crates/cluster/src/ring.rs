//! Consistent hashing. Each owner has many points on a ring of 64 bits. A hash belongs to the owner of the first point
//! at or after it.
//!
//! The crate `hashring` keeps the points in order and finds the next one. It is used in a restricted way. It gets all
//! points at once, in the order of their owners, so that equal points have the same owner everywhere. The ring never
//! changes afterwards. Points are computed here with XXH3, over bytes that do not depend on a compiler or a platform.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, Hash, Hasher};

use hashring::HashRing;
use xxhash_rust::xxh3::xxh3_64;

use crate::{ClusterMap, GroupId, NodeId, NodeState, Role};

/// Points of each scraper. With this number, the shares of up to ten scrapers differ from equal by 0.8 % (one standard
/// deviation). So no share is off by 5 %, whatever the names are. Building a ring of ten takes 10 to 20 ms.
pub const SCRAPER_POINTS: u32 = 16_384;

/// Points of each group. Partitions are placed once, and evenly in any case, so few points are enough.
const GROUP_POINTS: u32 = 64;

/// Something that can own points. Its bytes must never change, or targets would move to other scrapers.
pub trait PointOwner: Clone + Ord {
    /// Bytes that identify the owner.
    fn ring_bytes(&self) -> Vec<u8>;
}

impl PointOwner for NodeId {
    fn ring_bytes(&self) -> Vec<u8> {
        self.as_str().as_bytes().to_vec()
    }
}

impl PointOwner for GroupId {
    fn ring_bytes(&self) -> Vec<u8> {
        self.0.to_le_bytes().to_vec()
    }
}

#[derive(Clone, Debug)]
pub struct Ring<T> {
    /// Sorted.
    owners: Vec<T>,
    points: HashRing<Point, NoHash>,
}

#[derive(Clone, Copy, Debug)]
struct Point {
    at: u64,
    /// Index in `owners`.
    owner: usize,
}

impl Hash for Point {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.at);
    }
}

#[derive(Clone, Copy, Debug)]
struct NoHash;

struct NoHasher(u64);

impl BuildHasher for NoHash {
    type Hasher = NoHasher;

    fn build_hasher(&self) -> NoHasher {
        NoHasher(0)
    }
}

impl Hasher for NoHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write_u64(&mut self, v: u64) {
        self.0 = v;
    }

    fn write(&mut self, _: &[u8]) {
        unreachable!("points and hashes are u64, whose Hash calls write_u64");
    }
}

/// The position of an owner's n-th point. The number is part of the hashed text and not the seed: for names of up to
/// three bytes, XXH3 only adds the seed to a constant, so many owners would have the same points.
fn point(bytes: &[u8], n: u32) -> u64 {
    let mut text = Vec::with_capacity(bytes.len() + 4);
    text.extend_from_slice(bytes);
    text.extend_from_slice(&n.to_le_bytes());
    xxh3_64(&text)
}

impl<T: PointOwner> Ring<T> {
    /// A ring with `points_each` points for each owner. An owner that is listed twice counts once.
    pub fn new(owners: impl IntoIterator<Item = T>, points_each: u32) -> Ring<T> {
        let owners: Vec<T> = owners.into_iter().collect::<BTreeSet<T>>().into_iter().collect();
        let mut points = HashRing::with_hasher(NoHash);
        let of =
            |(owner, bytes): (usize, Vec<u8>)| (0..points_each).map(move |n| Point { at: point(&bytes, n), owner });
        points.batch_add(owners.iter().map(T::ring_bytes).enumerate().flat_map(of).collect());
        Ring { owners, points }
    }

    /// The owner of this hash. `None` if the ring is empty.
    pub fn owner(&self, hash: u64) -> Option<&T> {
        self.points.get(&hash).map(|point| &self.owners[point.owner])
    }

    /// All owners, in the order in which they would take over this hash.
    pub fn walk(&self, hash: u64) -> impl Iterator<Item = &T> {
        let mut at = hash;
        let mut seen = BTreeSet::new();
        let mut steps = 0..self.points.len();
        std::iter::from_fn(move || {
            while seen.len() < self.owners.len() && steps.next().is_some() {
                let point = self.points.get(&at)?;
                at = point.at.wrapping_add(1);
                if seen.insert(point.owner) {
                    return Some(&self.owners[point.owner]);
                }
            }
            None
        })
    }

    /// The owners, sorted.
    pub fn owners(&self) -> &[T] {
        &self.owners
    }
}

/// The scrapers that are up, sorted. These are the owners on [`scraper_ring`], so a change of this list is a change of
/// the ring.
pub fn live_scrapers(map: &ClusterMap) -> impl Iterator<Item = &NodeId> {
    let live = map.nodes().filter(|(_, node)| node.state == NodeState::Up && node.roles.contains(Role::Scraper));
    live.map(|(id, _)| id)
}

/// The ring of all scrapers that are up. A target is scraped by the owner of its hash.
pub fn scraper_ring(map: &ClusterMap) -> Ring<NodeId> {
    Ring::new(live_scrapers(map).cloned(), SCRAPER_POINTS)
}

/// The ring that suggests a group for each partition.
pub(crate) fn group_ring(map: &ClusterMap) -> Ring<GroupId> {
    Ring::new(map.groups().iter().map(crate::Group::id).filter(|id| !map.drains.contains_key(id)), GROUP_POINTS)
}

/// The position of a partition on [`group_ring`].
pub(crate) fn partition_hash(partition: u32) -> u64 {
    xxh3_64(&partition.to_le_bytes())
}

#[cfg(test)]
mod tests;
