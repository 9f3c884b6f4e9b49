//! Groups and their generations.
//!
//! A group keeps the generations since the last one whose members were all filled, because quorums reach back that far.
//! Two successive generations differ in one member. Either the earlier one is all filled, or the member that leaves is
//! the unfilled one (assertion 3 of the replication protocol). So at most one member is unfilled, and always at the
//! same place in the list.
//!
//! A group whose members are all filled may have a learner: a spare that copies the samples before it replaces a
//! member. It is in no generation, so it counts in no quorum. Setting or removing it only raises the number of the
//! generation.
//!
//! If a majority of the members is permanently lost, an operator lets the group continue from one survivor. Then the
//! oldest generation that counts has this member only.

use std::fmt;

use crate::{NodeId, Replica};

/// Number of a group. Groups are numbered from 0 in the order of their creation, and are never removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct GroupId(pub u32);

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// Number of a generation within its group, from 1. Replicas and writers compare generations by it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct GenerationNumber(pub u64);

impl GenerationNumber {
    pub const FIRST: GenerationNumber = GenerationNumber(1);
}

impl fmt::Display for GenerationNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Member {
    pub replica: Replica,
    /// Whether the member has reported that it holds every sample acknowledged at earlier generations.
    pub filled: bool,
}

/// A replica that copies the samples of a group, to take the place of a member afterwards.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Learner {
    pub replica: Replica,
    /// The member that it will replace.
    pub leaving: Replica,
}

/// The numbered member list of a group.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Generation {
    pub number: GenerationNumber,
    /// The position of a member is its rank when a range is closed.
    pub members: Vec<Member>,
}

impl Generation {
    /// Whether all members are filled. Then quorums need not look further back.
    pub fn all_filled(&self) -> bool {
        self.members.iter().all(|m| m.filled)
    }

    pub fn position(&self, replica: &Replica) -> Option<usize> {
        self.members.iter().position(|m| m.replica == *replica)
    }
}

/// Why a group cannot be changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// The proposer did not know the newest generation.
    #[error("proposed at generation {seen}, but the newest is {newest}")]
    Stale { seen: GenerationNumber, newest: GenerationNumber },
    /// The replica is not in the newest generation.
    #[error("{0} is not a member")]
    NoMember(Replica),
    /// A filled member cannot leave while another member is unfilled.
    #[error("{leaving} cannot be replaced while {unfilled} is not filled")]
    NotFilled {
        /// The filled member that should leave.
        leaving: Replica,
        /// The member that must be filled or replaced first.
        unfilled: Replica,
    },
    /// A group has a learner only while all members are filled.
    #[error("{0} is not filled yet")]
    Filling(Replica),
    /// The replica, or another one on the same node, is in a generation that still counts.
    #[error("{0} is in a generation that still counts")]
    AlreadyMember(Replica),
    /// A group cannot continue from a member that has not copied everything.
    #[error("{0} has never held all samples of the group")]
    NeverFilled(Replica),
    /// The unfilled member was replaced too often without being filled.
    #[error("{generations} generations without all members filled: wait until the new member is filled")]
    TooManyGenerations { generations: usize },
}

/// The unit of replication: the replicas that together hold some of the partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    id: GroupId,
    /// Oldest first, never empty. The first is the last one that was all filled.
    generations: Vec<Generation>,
    /// Part of [`crate::Feature::Learners`].
    learner: Option<Learner>,
}

impl Group {
    pub const MEMBERS_MAX: usize = 3;

    /// Generations that can count at once. This limits how often an unfilled member can be replaced in a row.
    pub const GENERATIONS_MAX: usize = 8;

    /// The members of a new group are filled, because it holds nothing yet.
    pub(crate) fn new(id: GroupId, members: impl IntoIterator<Item = Replica>) -> Group {
        let members = members.into_iter().map(|replica| Member { replica, filled: true }).collect();
        Group { id, generations: vec![Generation { number: GenerationNumber::FIRST, members }], learner: None }
    }

    /// Builds a decoded group without checks. The caller runs [`Group::check`].
    pub(crate) fn from_parts(id: GroupId, generations: Vec<Generation>) -> Group {
        Group { id, generations, learner: None }
    }

    /// Adds the learner to a decoded group.
    pub(crate) fn restore_learner(&mut self, learner: Learner) {
        self.learner = Some(learner);
    }

    pub fn id(&self) -> GroupId {
        self.id
    }

    /// The generations that count, oldest first. The first is the last one that was all filled.
    pub fn generations(&self) -> &[Generation] {
        &self.generations
    }

    pub fn newest(&self) -> &Generation {
        self.generations.last().expect("a group always has a generation")
    }

    pub fn learner(&self) -> Option<&Learner> {
        self.learner.as_ref()
    }

    pub fn is_learner(&self, replica: &Replica) -> bool {
        self.learner.as_ref().is_some_and(|learner| learner.replica == *replica)
    }

    /// The replica that copies the samples: the learner, or the member that is not filled.
    pub fn joining(&self) -> Option<&Replica> {
        let unfilled = || self.newest().members.iter().find(|m| !m.filled).map(|m| &m.replica);
        self.learner.as_ref().map(|learner| &learner.replica).or_else(unfilled)
    }

    /// Whether a replica of this node is in a generation that counts, or is the learner.
    pub fn involves(&self, node: &NodeId) -> bool {
        let members = self.generations.iter().flat_map(|g| &g.members).map(|m| &m.replica);
        members.chain(self.learner.iter().map(|learner| &learner.replica)).any(|replica| replica.node == *node)
    }

    /// Checks that the group may get this learner, in place of the one that it has.
    pub(crate) fn check_learner(&self, seen: GenerationNumber, learner: &Learner) -> Result<(), ChangeError> {
        self.successor(seen, &learner.leaving, &learner.replica)?;
        if let Some(unfilled) = self.newest().members.iter().find(|m| !m.filled) {
            return Err(ChangeError::Filling(unfilled.replica.clone()));
        }
        if learner.replica.node == learner.leaving.node {
            return Err(ChangeError::AlreadyMember(learner.replica.clone()));
        }
        Ok(())
    }

    /// Sets a learner that [`Group::check_learner`] has accepted, or removes it. Returns whether the group has changed.
    /// The generation gets the next number, so that replicas adopt the entry and older proposals are rejected.
    pub(crate) fn set_learner(&mut self, learner: Option<Learner>) -> bool {
        if self.learner == learner {
            return false;
        }
        self.learner = learner;
        self.renumber(1);
        debug_assert_eq!(self.check(), Ok(()));
        true
    }

    /// The generation after the newest, in which `joining` replaces `leaving`. `seen` is the newest generation that the
    /// proposer knew.
    pub(crate) fn successor(
        &self,
        seen: GenerationNumber,
        leaving: &Replica,
        joining: &Replica,
    ) -> Result<Generation, ChangeError> {
        let newest = self.newest_as_seen(seen)?;
        let place = newest.position(leaving).ok_or_else(|| ChangeError::NoMember(leaving.clone()))?;
        if let Some(unfilled) = newest.members.iter().find(|m| !m.filled && m.replica != *leaving) {
            return Err(ChangeError::NotFilled { leaving: leaving.clone(), unfilled: unfilled.replica.clone() });
        }
        // A node may replace itself with a new data directory. A directory that has left can only come back when the
        // generations in which it was a member no longer count. Otherwise its reports of being filled would be
        // ambiguous.
        let counts = self.generations.iter().flat_map(|g| &g.members).any(|m| m.replica == *joining);
        let beside = newest.members.iter().any(|m| m.replica.node == joining.node && m.replica != *leaving);
        if counts || beside {
            return Err(ChangeError::AlreadyMember(joining.clone()));
        }
        if self.generations.len() >= Group::GENERATIONS_MAX {
            return Err(ChangeError::TooManyGenerations { generations: self.generations.len() });
        }
        let mut members = newest.members.clone();
        members[place] = Member { replica: joining.clone(), filled: false };
        Ok(Generation { number: GenerationNumber(newest.number.0 + 1), members })
    }

    /// Starts a generation that [`Group::successor`] has returned. The learner is a member of it, or a spare again.
    pub(crate) fn begin(&mut self, generation: Generation) {
        self.learner = None;
        self.generations.push(generation);
        debug_assert_eq!(self.check(), Ok(()));
    }

    /// The group as it continues from `survivor` alone. `joining` takes the place of `leaving`, and is filled by the
    /// survivor. The third member stays, so that its data is used if it comes back. It can be replaced afterwards.
    pub(crate) fn recovered(
        &self,
        seen: GenerationNumber,
        survivor: &Replica,
        leaving: &Replica,
        joining: &Replica,
    ) -> Result<Group, ChangeError> {
        let newest = self.newest_as_seen(seen)?;
        let (place, known) = self.latest_record(survivor).ok_or_else(|| ChangeError::NoMember(survivor.clone()))?;
        if !known.filled {
            return Err(ChangeError::NeverFilled(survivor.clone()));
        }
        let mut members = newest.members.clone();
        // A member that was being replaced gets its place back.
        members[place] = known.clone();
        let left = members.iter().position(|m| m.replica == *leaving && m.replica != *survivor);
        let left = left.ok_or_else(|| ChangeError::NoMember(leaving.clone()))?;
        members[left] = Member { replica: joining.clone(), filled: false };
        if let Some(unfilled) = members.iter().find(|m| !m.filled && m.replica != *joining) {
            return Err(ChangeError::NotFilled { leaving: leaving.clone(), unfilled: unfilled.replica.clone() });
        }
        if members.iter().filter(|m| m.replica.node == joining.node).count() > 1 {
            return Err(ChangeError::AlreadyMember(joining.clone()));
        }
        let alone = Generation { number: GenerationNumber(newest.number.0 + 1), members: vec![known.clone()] };
        let next = Generation { number: GenerationNumber(newest.number.0 + 2), members };
        Ok(Group { id: self.id, generations: vec![alone, next], learner: None })
    }

    /// Raises the numbers of all generations.
    pub(crate) fn renumber(&mut self, by: u64) {
        self.generations.iter_mut().for_each(|generation| generation.number.0 += by);
    }

    /// The place and the record of a replica in the newest generation that has it.
    fn latest_record(&self, replica: &Replica) -> Option<(usize, &Member)> {
        self.generations.iter().rev().find_map(|g| g.position(replica).map(|place| (place, &g.members[place])))
    }

    /// The only member that was left, if the group continues from it and the new member is not filled yet.
    pub fn survivor(&self) -> Option<&Replica> {
        match &self.generations[..] {
            [first, next, ..] if first.members.len() < next.members.len() => Some(&first.members[0].replica),
            _ => None,
        }
    }

    /// The position of an unfilled member, for its report that it is filled. `None` if it is filled already.
    pub(crate) fn unfilled_place(
        &self,
        seen: GenerationNumber,
        replica: &Replica,
    ) -> Result<Option<usize>, ChangeError> {
        let newest = self.newest_as_seen(seen)?;
        let place = newest.position(replica).ok_or_else(|| ChangeError::NoMember(replica.clone()))?;
        Ok((!newest.members[place].filled).then_some(place))
    }

    /// Marks the member at this position of the newest generation as filled. Once all are filled, earlier generations
    /// no longer count.
    pub(crate) fn fill(&mut self, place: usize) {
        let newest = self.generations.last_mut().expect("a group keeps its newest generation");
        newest.members[place].filled = true;
        if newest.all_filled() {
            self.generations.drain(..self.generations.len() - 1);
        }
        debug_assert_eq!(self.check(), Ok(()));
    }

    pub(crate) fn newest_as_seen(&self, seen: GenerationNumber) -> Result<&Generation, ChangeError> {
        let newest = self.newest();
        if newest.number == seen { Ok(newest) } else { Err(ChangeError::Stale { seen, newest: newest.number }) }
    }

    /// Checks the invariants. `Err` names the one that is broken.
    pub(crate) fn check(&self) -> Result<(), &'static str> {
        let rule = |holds: bool, rule: &'static str| if holds { Ok(()) } else { Err(rule) };
        let Some(first) = self.generations.first() else { return Err("a group has a generation") };
        rule(self.generations.len() <= Group::GENERATIONS_MAX, "at most 8 generations count")?;
        rule(first.number >= GenerationNumber::FIRST, "generations are numbered from 1")?;
        rule((1..=Group::MEMBERS_MAX).contains(&first.members.len()), "a group has one to three members")?;
        rule(first.all_filled(), "the oldest generation that counts is all filled")?;
        if let Some(learner) = &self.learner {
            rule(self.generations.len() == 1, "only a group that is all filled has a learner")?;
            rule(first.position(&learner.leaving).is_some(), "a learner replaces a member")?;
            rule(first.members.iter().all(|m| m.replica.node != learner.replica.node), "a learner is no member")?;
        }
        for generation in &self.generations {
            let nodes: std::collections::BTreeSet<_> = generation.members.iter().map(|m| &m.replica.node).collect();
            rule(nodes.len() == generation.members.len(), "a node is a member of a generation once")?;
        }
        for (earlier, later) in self.generations.iter().zip(&self.generations[1..]) {
            rule(earlier.number.0.checked_add(1) == Some(later.number.0), "generations are numbered without a gap")?;
            if earlier.number == first.number && self.survivor().is_some() {
                rule(first.members.len() == 1, "a group continues from one member")?;
                let survivor = later.position(&first.members[0].replica);
                rule(survivor.is_some_and(|place| later.members[place].filled), "the survivor stays a member")?;
                rule(later.members.iter().filter(|m| !m.filled).count() == 1, "one member is filled by the survivor")?;
                continue;
            }
            rule(earlier.members.len() == later.members.len(), "generations of a group have as many members")?;
            let differing: Vec<_> =
                earlier.members.iter().zip(&later.members).filter(|(e, l)| e.replica != l.replica).collect();
            let [(left, joined)] = differing[..] else { return Err("two generations differ in one member") };
            rule(
                earlier.all_filled() || !left.filled,
                "a member leaves an all-filled generation or is the unfilled one",
            )?;
            let unfilled = later.members.iter().filter(|m| !m.filled).count();
            rule(!joined.filled && unfilled == 1, "the newest member alone is unfilled")?;
            let again = self.generations.iter().filter(|g| g.number < later.number);
            rule(again.into_iter().all(|g| g.position(&joined.replica).is_none()), "no replica joins twice")?;
        }
        Ok(())
    }
}
