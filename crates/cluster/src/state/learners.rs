//! Changes of learners and of drained nodes.

use super::{CommandRejection, MapEvent, ReplicatedState};
use crate::{GenerationNumber, GroupId, Learner, NodeId};

impl ReplicatedState {
    pub(super) fn set_learner(
        &mut self,
        id: GroupId,
        seen: GenerationNumber,
        learner: Option<&Learner>,
    ) -> Result<Option<MapEvent>, CommandRejection> {
        if self.map.is_drained(id) {
            return Err(CommandRejection::Drained(id));
        }
        let group = self.map.group(id).ok_or(CommandRejection::UnknownGroup(id))?;
        let reject = |change| CommandRejection::Group { group: id, change };
        let newest = group.newest_as_seen(seen).map_err(reject)?;
        if let Some(learner) = learner {
            group.check_learner(seen, learner).map_err(reject)?;
            let node = &learner.replica.node;
            if let Some(other) = self.map.group_of(node).filter(|other| other.id() != id) {
                return Err(CommandRejection::IsMember { node: node.clone(), group: other.id() });
            }
            let staying = newest.members.iter().map(|m| &m.replica).filter(|r| **r != learner.leaving);
            self.check_eligible(&learner.replica, staying)?;
        }
        Ok(self.group_mut(id).set_learner(learner.cloned()).then_some(MapEvent::LearnerSet(id)))
    }

    pub(super) fn drain_node(&mut self, node: &NodeId) -> Result<Option<MapEvent>, CommandRejection> {
        self.map.node(node).ok_or_else(|| CommandRejection::UnknownNode(node.clone()))?;
        Ok(self.map.drained_nodes.insert(node.clone()).then(|| MapEvent::NodeDrained(node.clone(), true)))
    }

    pub(super) fn cancel_node_drain(&mut self, node: &NodeId) -> Result<Option<MapEvent>, CommandRejection> {
        self.map.node(node).ok_or_else(|| CommandRejection::UnknownNode(node.clone()))?;
        if !self.map.is_node_drained(node) {
            return Ok(None);
        }
        if let Some(group) = self.map.group_of(node) {
            let id = group.id();
            match group.learner() {
                Some(learner) if learner.leaving.node == *node => drop(self.group_mut(id).set_learner(None)),
                None if group.newest().members.iter().all(|m| m.replica.node != *node) => {
                    return Err(CommandRejection::HandedOver { node: node.clone(), group: id });
                }
                Some(_) | None => {}
            }
        }
        self.map.drained_nodes.remove(node);
        Ok(Some(MapEvent::NodeDrained(node.clone(), false)))
    }
}
