//! Loads the groups that users store over the API, within their budget, and once for each text.

use std::collections::HashMap;

use cluster::StoredRules;
use config::rule_files::yaml_of_stored;
use config::scheme::NameValidation;
use limits::{Budget, Exceeded, Reservation, shortened};
use model::DurationMs;
use parking_lot::Mutex;
use rules::{GroupDefinition, LoadOptions, load_failing_group, load_group};
use tenants::TenantsFile;
use tracing::error;

use crate::problems::named;
use crate::rule_files::messages;
use crate::runner::GroupKey;

/// The shortest interval that a tenant may give a stored group. Each evaluation costs queries, a write and a commit.
const STORED_INTERVAL_MIN: DurationMs = DurationMs::secs(1);

/// A failing group is listed with all its rules if they fit into the budget or this size. Otherwise with the first.
const LISTED_BYTES_MAX: usize = 32 << 10;

#[derive(Default)]
pub(crate) struct StoredGroups {
    pub(crate) budget: Budget,
    /// The cache of loaded groups. It is taken out of the mutex while groups are loaded.
    loaded: Mutex<HashMap<GroupKey, LoadedGroup>>,
}

struct LoadedGroup {
    text: String,
    settings: LoadSettings,
    /// `None` if the text is not a group.
    definition: Option<GroupDefinition>,
    /// The memory that the group needs, if it fails because that much was not free.
    wanted_bytes: Option<usize>,
    _reservation: Reservation,
}

/// What a loaded group depends on, besides its text and flags.
#[derive(Clone, Copy, PartialEq, Eq)]
struct LoadSettings {
    names: NameValidation,
    interval: DurationMs,
    has_tenants: bool,
}

impl StoredGroups {
    pub(crate) fn new(budget: Budget) -> StoredGroups {
        StoredGroups { budget, loaded: Mutex::default() }
    }

    /// Returns the groups with these keys, in their order. Groups that run keep their memory, so new ones fail first.
    pub(crate) fn load(
        &self,
        keys: Vec<GroupKey>,
        stored: &StoredRules,
        options: &LoadOptions,
        tenants: &TenantsFile,
    ) -> Vec<GroupDefinition> {
        let settings = LoadSettings { names: options.names, interval: options.interval, has_tenants: tenants.enabled };
        let text_of = |(tenant, namespace, name): &GroupKey| stored.group(tenant, namespace, name).unwrap_or_default();
        let mut before = std::mem::take(&mut *self.loaded.lock());
        let mut loaded: HashMap<_, _> = keys.iter().filter_map(|key| before.remove_entry(key)).collect();
        drop(before);
        loaded.retain(|key, group| group.text == text_of(key) && group.settings == settings);
        let mut definitions = Vec::new();
        for key in keys {
            let budget = self.budget.for_tenant(&key.0);
            let stays = |group: &LoadedGroup| group.wanted_bytes.is_none_or(|bytes| reserve(&budget, bytes).is_err());
            let group = loaded.remove(&key).filter(stays).unwrap_or_else(|| {
                let options = LoadOptions { tenant: key.0.clone(), ..options.clone() };
                LoadedGroup::new(&key, text_of(&key), &options, settings, &budget)
            });
            if let Some(definition) = group.definition.clone() {
                definitions.push(GroupDefinition { external_labels: options.external_labels.clone(), ..definition });
            }
            loaded.insert(key, group);
        }
        *self.loaded.lock() = loaded;
        definitions
    }
}

impl LoadedGroup {
    /// Loads a stored group. Limits and features may have changed since it was stored.
    fn new(key: &GroupKey, text: &str, options: &LoadOptions, settings: LoadSettings, budget: &Budget) -> LoadedGroup {
        let (tenant, namespace, name) = key;
        let loaded = |definition, wanted_bytes, reservation| LoadedGroup {
            text: text.to_owned(),
            settings,
            definition,
            wanted_bytes,
            _reservation: reservation,
        };
        let mut wanted_bytes = None;
        let yaml = yaml_of_stored(text);
        let failure = match load_group(namespace, yaml, options) {
            Err(errors) => shortened(&messages(&errors).join("; ")).into_owned(),
            // The interval of the configuration is the operator's choice.
            Ok((group, _))
                if settings.has_tenants
                    && group.interval < STORED_INTERVAL_MIN
                    && group.interval != options.interval =>
            {
                too_frequent(group.interval)
            }
            Ok((group, _)) => match reserve(budget, group.memory()) {
                Ok(reservation) => return loaded(Some(group), None, reservation),
                Err(exceeded) => {
                    wanted_bytes = Some(group.memory());
                    format!("{exceeded}: delete or simplify rule groups, above all their regular expressions")
                }
            },
        };
        error!(
            tenant = named(tenant),
            namespace,
            group = name,
            errors = failure,
            "a stored rule group is not evaluated"
        );
        let mut failing = load_failing_group(namespace, yaml, options, failure).ok();
        let mut reservation = budget.reservation();
        if let Some(group) = &mut failing {
            if group.memory() > LISTED_BYTES_MAX && reserve(budget, group.memory()).is_err() {
                group.rules.truncate(1);
                group.rules.shrink_to_fit();
            }
            reservation.force(group.memory());
        }
        loaded(failing, wanted_bytes, reservation)
    }
}

/// Reserves the memory of a group. Only the budget's own limit and the tenant's share can reject it, because the
/// current memory use of other purposes says little.
fn reserve(budget: &Budget, bytes: usize) -> Result<Reservation, Exceeded> {
    let mut reservation = budget.reservation();
    reservation.resize_urgently(bytes)?;
    Ok(reservation)
}

/// Fails with the reason if tenants are on, and a group of the rules API may not have this interval.
pub fn check_stored_interval(interval: DurationMs, tenants: &TenantsFile) -> Result<(), String> {
    if tenants.enabled && interval < STORED_INTERVAL_MIN { Err(too_frequent(interval)) } else { Ok(()) }
}

fn too_frequent(interval: DurationMs) -> String {
    format!("the interval of the rule group is {interval}, and must be at least {STORED_INTERVAL_MIN}")
}
