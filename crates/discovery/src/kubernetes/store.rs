//! The cache of the known objects of one kind.

use std::collections::HashMap;
use std::sync::Arc;

use super::objects::Object;

/// Objects by `namespace/name`, or by name if they have no namespace. Clones share the objects.
#[derive(Clone, Debug, Default)]
pub(crate) struct Objects {
    by_key: HashMap<Arc<str>, StoredObject>,
    /// The revision of the last change.
    revision: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct StoredObject {
    /// Counts changes of the store; never 0.
    pub(crate) revision: u64,
    pub(crate) object: Arc<Object>,
}

/// What happened to an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ObjectChange {
    Added,
    Updated,
    Deleted,
}

/// The key of an object.
pub(crate) fn key(namespace: &str, name: &str) -> String {
    if namespace.is_empty() { name.to_owned() } else { format!("{namespace}/{name}") }
}

impl Objects {
    pub(crate) fn get(&self, key: &str) -> Option<&StoredObject> {
        self.by_key.get(key)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &StoredObject)> {
        self.by_key.iter()
    }

    /// Adds or updates an object. Returns `None` if no relevant field has changed.
    pub(crate) fn insert(&mut self, object: Object) -> Option<ObjectChange> {
        let key = key(&object.metadata.namespace, &object.metadata.name);
        let change = match self.by_key.get(&*key) {
            Some(entry) if *entry.object == object => return None,
            Some(_) => ObjectChange::Updated,
            None => ObjectChange::Added,
        };
        self.revision += 1;
        self.by_key.insert(key.into(), StoredObject { revision: self.revision, object: Arc::new(object) });
        Some(change)
    }

    pub(crate) fn remove(&mut self, object: &Object) -> Option<ObjectChange> {
        let key = key(&object.metadata.namespace, &object.metadata.name);
        self.by_key.remove(&*key).map(|_| ObjectChange::Deleted)
    }

    /// Replaces all known objects with those of a list.
    pub(crate) fn replace(&mut self, list: Vec<Object>) -> Vec<ObjectChange> {
        let listed = list.iter().map(|object| key(&object.metadata.namespace, &object.metadata.name));
        let listed: std::collections::HashSet<String> = listed.collect();
        let before = self.by_key.len();
        self.by_key.retain(|key, _| listed.contains(&**key));
        let deleted = before - self.by_key.len();
        let mut changes = vec![ObjectChange::Deleted; deleted];
        changes.extend(list.into_iter().filter_map(|object| self.insert(object)));
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kubernetes::objects::{Metadata, ObjectBody};

    fn object(name: &str, uid: &str) -> Object {
        let metadata = Metadata { name: name.into(), namespace: "n".into(), uid: uid.into(), ..Metadata::default() };
        Object { metadata, body: ObjectBody::Nothing }
    }

    #[test]
    fn a_list_changes_only_what_differs() {
        let mut objects = Objects::default();
        assert_eq!(objects.replace(vec![object("a", "1"), object("b", "1")]), [ObjectChange::Added; 2]);
        let a = objects.get("n/a").unwrap().revision;
        let b = objects.get("n/b").unwrap().revision;
        assert_eq!(objects.replace(vec![object("b", "2"), object("a", "1")]), [ObjectChange::Updated]);
        assert_eq!(objects.get("n/a").unwrap().revision, a);
        assert!(objects.get("n/b").unwrap().revision > b);
        assert_eq!(objects.replace(vec![object("a", "1")]), [ObjectChange::Deleted]);
        assert_eq!(objects.insert(object("a", "1")), None);
        assert_eq!(objects.remove(&object("a", "1")), Some(ObjectChange::Deleted));
        assert_eq!(objects.remove(&object("a", "1")), None);
        assert_eq!(objects.iter().count(), 0);
    }
}
