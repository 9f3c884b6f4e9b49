//! Rule groups that users create over the API. The control plane stores them.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::{Command, Outcome, StoredRules};
use config::rule_files::{RuleChecks, UnknownKeys, parse_rule_group, print_namespaces};
use config::scheme::NameValidation;
use futures::FutureExt;
use futures::future::BoxFuture;
use membership::{CallError, Reporter};
use raft::{Node, ProposeError};
use rules::{LoadOptions, load_group};
use tokio::sync::watch;

/// Why groups were not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum StoreError {
    /// The group is invalid, or a limit is reached.
    #[error("{0}")]
    Refused(String),
    /// The control plane cannot store anything. A later attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
}

/// Applies a command.
pub(crate) type Propose = Box<dyn Fn(Command) -> BoxFuture<'static, Result<(), StoreError>> + Send + Sync>;

/// Stores groups in the control plane.
pub(crate) struct RuleStore {
    pub(crate) stored: watch::Receiver<Arc<StoredRules>>,
    pub(crate) propose: Propose,
    /// How the current configuration reads rules.
    pub(crate) options: Box<dyn Fn() -> LoadOptions + Send + Sync>,
}

/// Reads what was checked when it was stored.
const CHECKED: RuleChecks<'static> = RuleChecks {
    names: NameValidation::Utf8,
    unknown_keys: UnknownKeys::Ignore,
    expression: &|_| Ok(()),
    template: &|_, _| Ok(()),
};

/// Applies commands to the only voter.
pub(crate) fn propose_to(node: Arc<Node>) -> Propose {
    Box::new(move |command| {
        let node = node.clone();
        async move {
            match node.propose(command).await {
                Ok(Outcome::Refused(why)) => Err(StoreError::Refused(why.to_string())),
                Ok(_) => Ok(()),
                Err(e @ ProposeError::TooLarge { .. }) => Err(StoreError::Refused(e.to_string())),
                Err(e) => Err(StoreError::Unavailable(e.to_string())),
            }
        }
        .boxed()
    })
}

/// Sends commands to the leader of a cluster.
pub(crate) fn propose_by(reporter: Reporter) -> Propose {
    Box::new(move |command| {
        let reporter = reporter.clone();
        async move {
            reporter.report_rules(&command).await.map(drop).map_err(|error| match error {
                CallError::Refused(status) => StoreError::Refused(status.message().to_owned()),
                CallError::Unavailable(last) => {
                    let reason = last.map(|status| format!(": {}", status.message())).unwrap_or_default();
                    StoreError::Unavailable(format!("no ruler leads the cluster{reason}"))
                }
            })
        }
        .boxed()
    })
}

impl RuleStore {
    fn stored(&self) -> Arc<StoredRules> {
        self.stored.borrow().clone()
    }

    /// All groups by namespace, or those of one namespace, as YAML.
    pub(crate) fn list(&self, namespace: Option<&str>) -> String {
        let mut namespaces: BTreeMap<String, Vec<config::RuleGroup>> = BTreeMap::new();
        for (of, _, definition) in self.stored().groups().filter(|(of, ..)| namespace.is_none_or(|n| n == *of)) {
            if let Ok(group) = parse_rule_group(of, definition, &CHECKED) {
                namespaces.entry(of.to_owned()).or_default().push(group);
            }
        }
        print_namespaces(&namespaces)
    }

    /// A group as YAML.
    pub(crate) fn group(&self, namespace: &str, name: &str) -> Option<String> {
        self.stored().group(namespace, name).map(str::to_owned)
    }

    /// Stores a group, which replaces one with the same name.
    pub(crate) async fn set(&self, namespace: String, group: String) -> Result<(), StoreError> {
        let refused = |problem: String| Err(StoreError::Refused(problem));
        let (name, definition) = match load_group(&namespace, &group, &(self.options)()) {
            Ok((group, definition)) => (group.name, definition),
            Err(errors) => {
                let mut errors: Vec<String> = errors.iter().map(ToString::to_string).collect();
                errors.dedup();
                return refused(errors.join(", "));
            }
        };
        for (what, text, max) in [
            ("namespace", &namespace, StoredRules::NAME_BYTES_MAX),
            ("name", &name, StoredRules::NAME_BYTES_MAX),
            ("definition", &definition, StoredRules::GROUP_BYTES_MAX),
        ] {
            if text.len() > max {
                return refused(format!("the {what} of the rule group is longer than {max} bytes"));
            }
        }
        (self.propose)(Command::SetRuleGroup { namespace, name, definition }).await
    }

    /// Deletes a group, or all groups of a namespace. Returns false if there is none.
    pub(crate) async fn delete(&self, namespace: String, name: Option<String>) -> Result<bool, StoreError> {
        let stored = self.stored();
        let is_meant = |of: &str, own: &str| of == namespace && name.as_ref().is_none_or(|name| name == own);
        if !stored.groups().any(|(of, own, _)| is_meant(of, own)) {
            return Ok(false);
        }
        (self.propose)(Command::DeleteRuleGroups { namespace, name }).await.map(|()| true)
    }
}
